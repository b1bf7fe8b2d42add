import { expect } from "chai";
import fc from "fast-check";
import { nextExchangeDelayMs } from "../../../../../../node/core/repair/anti-entropy/scheduler.ts";

const statuses = fc.constantFrom(
  "in_sync" as const,
  "repaired" as const,
  "failed" as const,
  "deferred" as const,
);

describe("the delay between exchanges", () => {
  it("is one interval ±10% if the replicas are in sync", () => {
    const next = (jitter: number) =>
      nextExchangeDelayMs({ status: "in_sync", streak: 9 }, { intervalMs: 60_000, jitter });
    expect([next(0), next(0.5), Math.round(next(0.999))]).to.deep.equal([54_000, 60_000, 65_988]);
  });

  it("starts short after a repair or a failure, backs off, and never exceeds 1.5 intervals", () => {
    const delayAfter = (status: "repaired" | "failed", streak: number) =>
      nextExchangeDelayMs({ status, streak }, { intervalMs: 60_000, jitter: 0.5 });
    expect([1, 2, 3, 9].map((n) => delayAfter("failed", n))).to.deep.equal([1_000, 2_000, 4_000, 60_000]);
    expect([1, 2, 3, 9].map((n) => delayAfter("repaired", n))).to.deep.equal([2_000, 4_000, 8_000, 60_000]);
    const jitters = fc.double({ min: 0, max: 0.999, noNaN: true });
    fc.assert(
      fc.property(
        statuses,
        fc.nat(),
        fc.integer({ min: 100, max: 86_400_000 }),
        jitters,
        (status, n, intervalMs, jitter) => {
          const waitMs = nextExchangeDelayMs({ status, streak: n + 1 }, { intervalMs, jitter });
          expect(waitMs).to.be.within(0, 1.5 * intervalMs);
        },
      ),
    );
  });
});
