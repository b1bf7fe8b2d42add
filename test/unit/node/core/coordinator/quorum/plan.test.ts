import { expect } from "chai";
import { MAX_TTL_SECONDS as TTL_SECONDS_MAX_OF_CLIENTS } from "../../../../../../common/api/http.ts";
import { resolveTimeToLive } from "../../../../../../node/core/coordinator/quorum/plan.ts";
import type { RequestedTimeToLive, TimeToLive } from "../../../../../../node/core/coordinator/types.ts";
import { MAX_TTL_SECONDS } from "../../../../../../node/core/ring/document.ts";
import { type Expiry, MAX_TIME_MS } from "../../../../../../node/core/version/lifetime.ts";
import { makeMembers, makeRing } from "../../../../../support/virtual/ring-fixtures.ts";
import { CoordinatorHarness, NOW_MS } from "../../../../../support/virtual/coordinator-harness.ts";

describe("a quorum above N", () => {
  it("is refused by a small cluster that is not for tests", async () => {
    const ring = makeRing({ members: makeMembers(5), replicas: 2 });
    const harness = new CoordinatorHarness({ at: 0, ring });
    expect(await harness.put("v", { w: 3 })).to.include({ code: "invalid_quorum" });
  });
});

describe("TTL resolution", () => {
  const sessions = { name: "sessions", ttlSeconds: 60, maxAgeSeconds: 600 };
  const short = { name: "short", ttlSeconds: 60 };
  const times = (expiresAtMs: number, renewableUntilMs: number): Expiry => ({
    expiresAtMs,
    renewableUntilMs,
  });
  const cases: readonly (readonly [
    RequestedTimeToLive,
    typeof short | undefined,
    TimeToLive | Expiry | undefined | "rejected",
  ])[] = [
    [{}, undefined, undefined],
    [{ ttlMs: 5_000 }, undefined, { ttlMs: 5_000, maxAgeMs: 0 }],
    [{ ttlMs: 5_000, maxAgeMs: 9_000 }, undefined, { ttlMs: 5_000, maxAgeMs: 9_000 }],
    [{ maxAgeMs: 9_000 }, undefined, "rejected"],
    [{ ttlMs: 0, maxAgeMs: 9_000 }, sessions, "rejected"],
    [{ ttlMs: 9_001, maxAgeMs: 9_000 }, sessions, "rejected"],
    [{}, sessions, { ttlMs: 60_000, maxAgeMs: 600_000 }],
    [{}, short, { ttlMs: 60_000, maxAgeMs: 0 }],
    [{ ttlMs: 0 }, sessions, undefined],
    [{ ttlMs: 5_000 }, sessions, { ttlMs: 5_000, maxAgeMs: 600_000 }],
    [{ ttlMs: 900_000 }, sessions, { ttlMs: 900_000, maxAgeMs: 900_000 }],
    [{ maxAgeMs: 90_000 }, sessions, { ttlMs: 60_000, maxAgeMs: 90_000 }],
    [{ maxAgeMs: 59_000 }, sessions, { ttlMs: 59_000, maxAgeMs: 59_000 }],
    [{ maxAgeMs: 0 }, sessions, "rejected"],
    [{ ttlMs: 0, maxAgeMs: 0 }, sessions, "rejected"],
    [{ expiresAtMs: 5_000 }, short, times(5_000, 0)],
    [{ expiresAtMs: 5_000 }, sessions, times(5_000, 601_000)],
    [{ expiresAtMs: 900_000 }, sessions, times(900_000, 900_000)],
    [{ expiresAtMs: 5_000, maxAgeMs: 2_000 }, sessions, times(3_000, 3_000)],
    [times(5_000, 5_000), sessions, times(5_000, 5_000)],
    [times(5_000, 900_000), sessions, times(5_000, 900_000)],
    [times(9_000, 5_000), sessions, times(5_000, 5_000)],
    [{ ttlMs: 2_000, renewableUntilMs: 5_000 }, sessions, times(3_000, 5_000)],
    [{ ttlMs: 9_000, renewableUntilMs: 5_000 }, sessions, times(5_000, 5_000)],
    [{ ttlMs: 9_000, maxAgeMs: 90_000, renewableUntilMs: 5_000 }, undefined, times(5_000, 5_000)],
    [{ ttlMs: 9_000, renewableUntilMs: 5_000 }, short, times(5_000, 5_000)],
    [times(5_000, MAX_TIME_MS), sessions, times(5_000, 0)],
    [times(MAX_TIME_MS, MAX_TIME_MS), sessions, undefined],
  ];
  for (const [requested, settings, expected] of cases)
    it(`is ${JSON.stringify(expected) ?? "unlimited"} for ${JSON.stringify(requested)} with bucket settings: ${settings?.name ?? "none"}`, () => {
      const result = resolveTimeToLive(requested, settings, 0, () => 1_000);
      if (expected === "rejected") expect(result).to.include({ code: "invalid_ttl", maybeApplied: false });
      else expect(result).to.deep.equal(expected);
    });

  it("uses the bucket settings in the receiving node's ring, for puts and renewals", async () => {
    const ring = makeRing({ members: makeMembers(5) });
    const harness = new CoordinatorHarness({ at: 0, ring });
    const expiryOfPut = async (): Promise<number | undefined> => {
      const put = harness.put("v");
      for (const sent of await harness.sent()) await harness.ack(sent);
      const result = await put;
      return result.kind === "written" ? result.expiresAtMs : NaN;
    };
    expect(await harness.renew()).to.include({ code: "invalid_ttl" });
    expect(await expiryOfPut()).to.equal(undefined);
    harness.install({
      ...ring,
      epoch: 2,
      buckets: [
        { name: "others", ttlSeconds: 5 },
        { name: "carts", ttlSeconds: 60 },
      ],
    });
    expect(await expiryOfPut()).to.equal(NOW_MS + 60_000);
    harness.install({ ...ring, epoch: 3, buckets: [{ name: "carts", ttlSeconds: 90 }] });
    expect(await expiryOfPut()).to.equal(NOW_MS + 90_000);
    void harness.renew();
    expect(await harness.sent(), "the renewal reads the record").to.not.deep.equal([]);
  });

  it("has the same maximum TTL for clients and for bucket settings", () => {
    expect(MAX_TTL_SECONDS).to.equal(TTL_SECONDS_MAX_OF_CLIENTS);
  });
});
