import { expect } from "chai";
import { MAX_TTL_SECONDS as TTL_SECONDS_MAX_OF_CLIENTS } from "../../../../../common/api/http.ts";
import { timeToLiveOf } from "../../../../../node/core/coordinator/plan.ts";
import type { AskedTimeToLive, TimeToLive } from "../../../../../node/core/coordinator/types.ts";
import { MAX_TTL_SECONDS } from "../../../../../node/core/ring/document.ts";
import { membersOf, ringOf } from "../reconfig/made-ring.ts";
import { CoordinatorHarness, NOW_MS } from "./coordinator-harness.ts";

describe("the time to live of a value", () => {
  const sessions = { name: "sessions", ttlSeconds: 60, maxAgeSeconds: 600 };
  const short = { name: "short", ttlSeconds: 60 };
  const cases: readonly (readonly [
    AskedTimeToLive,
    typeof short | undefined,
    TimeToLive | undefined | "refused",
  ])[] = [
    [{}, undefined, undefined],
    [{ ttlMs: 5_000 }, undefined, { ttlMs: 5_000, maxAgeMs: 5_000 }],
    [{ ttlMs: 5_000, maxAgeMs: 9_000 }, undefined, { ttlMs: 5_000, maxAgeMs: 9_000 }],
    [{ maxAgeMs: 9_000 }, undefined, "refused"],
    [{ ttlMs: 0, maxAgeMs: 9_000 }, sessions, "refused"],
    [{ ttlMs: 9_001, maxAgeMs: 9_000 }, sessions, "refused"],
    [{}, sessions, { ttlMs: 60_000, maxAgeMs: 600_000 }],
    [{}, short, { ttlMs: 60_000, maxAgeMs: 60_000 }],
    [{ ttlMs: 0 }, sessions, undefined],
    [{ ttlMs: 5_000 }, sessions, { ttlMs: 5_000, maxAgeMs: 600_000 }],
    [{ ttlMs: 900_000 }, sessions, { ttlMs: 900_000, maxAgeMs: 900_000 }],
    [{ maxAgeMs: 90_000 }, sessions, { ttlMs: 60_000, maxAgeMs: 90_000 }],
    [{ maxAgeMs: 59_000 }, sessions, { ttlMs: 59_000, maxAgeMs: 59_000 }],
    [{ maxAgeMs: 0 }, sessions, "refused"],
    [{ ttlMs: 0, maxAgeMs: 0 }, sessions, "refused"],
  ];
  for (const [asked, settings, expected] of cases)
    it(`is ${JSON.stringify(expected) ?? "endless"} for ${JSON.stringify(asked)} in ${settings?.name ?? "no"} settings`, () => {
      const found = timeToLiveOf(asked, settings);
      if (expected === "refused") expect(found).to.include({ code: "invalid_ttl", maybeApplied: false });
      else expect(found).to.deep.equal(expected);
    });

  it("is decided by the ring of the node that the client asked, for puts and for renewals", async () => {
    const ring = ringOf({ members: membersOf(5) });
    const harness = new CoordinatorHarness({ at: 0, ring });
    const endOfPut = async (): Promise<number | undefined> => {
      const put = harness.put("v");
      for (const sent of await harness.sent()) await harness.ack(sent);
      const outcome = await put;
      return outcome.kind === "written" ? outcome.expiresAtMs : NaN;
    };
    expect(await harness.renew()).to.include({ code: "invalid_ttl" });
    expect(await endOfPut()).to.equal(undefined);
    harness.install({
      ...ring,
      epoch: 2,
      buckets: [
        { name: "others", ttlSeconds: 5 },
        { name: "carts", ttlSeconds: 60 },
      ],
    });
    expect(await endOfPut()).to.equal(NOW_MS + 60_000);
    harness.install({ ...ring, epoch: 3, buckets: [{ name: "carts", ttlSeconds: 90 }] });
    expect(await endOfPut()).to.equal(NOW_MS + 90_000);
    void harness.renew();
    expect(await harness.sent(), "it reads what is there").to.not.deep.equal([]);
  });

  it("has the same bound for clients and for settings", () => {
    expect(MAX_TTL_SECONDS).to.equal(TTL_SECONDS_MAX_OF_CLIENTS);
  });
});
