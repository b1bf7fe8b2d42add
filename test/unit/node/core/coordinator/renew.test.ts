import { expect } from "chai";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { membersOf, ringOf } from "../reconfig/made-ring.ts";
import { CoordinatorHarness, NOW_MS, type SentRequest, shownCopy } from "./coordinator-harness.ts";

const TTL_MS = 1_800_000;
const MAX_MS = 12 * 3_600_000;

/** A session that expires in `remainingMs`. */
function session(leftMs: number, renewableMs = MAX_MS) {
  const expiry = { expiresAtMs: NOW_MS + leftMs, renewableUntilMs: NOW_MS + renewableMs };
  return { text: "session", expiry };
}

function lifeIn({ request }: SentRequest): number[] {
  if (request.kind !== "replicate") return [];
  return decodeRecord(request.body.record).siblings.map(({ lifetime }) => lifetime.expiresAtMs - NOW_MS);
}

describe("a renewal", () => {
  it("raises the expiry on W owners, a sixteenth further than asked", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy(session(60_000), want);
    const outcome = harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy(session(60_000), "digest"));
    const replicated = await harness.sent();
    expect(replicated.map(lifeIn)).to.deep.equal([[(TTL_MS / 16) * 17], [(TTL_MS / 16) * 17]]);
    await harness.ack(replicated[0]!);
    expect(await outcome).to.deep.equal({ kind: "renewed", expiresAtMs: NOW_MS + (TTL_MS / 16) * 17 });
  });

  it("writes nothing where enough time is left on W owners", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy(session(TTL_MS + 1), want);
    const outcome = harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy(session(TTL_MS + 1), "digest"));
    expect(await outcome).to.deep.equal({ kind: "renewed", expiresAtMs: NOW_MS + TTL_MS + 1 });
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("is built on the merged record: another owner may know a later expiry", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    harness.ownRead = async ({ want }) => shownCopy(session(60_000), want);
    void harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.show(digest!, shownCopy(session(2 * TTL_MS), "digest"));
    const [record] = await harness.sent();
    await harness.show(record!, shownCopy(session(2 * TTL_MS), "record"));
    const lives = (await harness.sent()).map(lifeIn).filter(({ length }) => length > 0);
    expect(lives).to.not.deep.equal([]);
    for (const life of lives) expect(life).to.deep.equal([2 * TTL_MS]);
  });

  it("goes as far as the put allows, and says how far that is", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: membersOf(5) });
    for (const [copy, outcome] of [
      [session(60_000, 90_000), { kind: "renewed", expiresAtMs: NOW_MS + 90_000 }],
      [session(60_000, 60_000), { kind: "renewed", expiresAtMs: NOW_MS + 60_000 }],
      [session(0, 60_000), { code: "key_not_found", maybeApplied: false }],
      [
        { text: "", tombstone: true },
        { code: "key_not_found", maybeApplied: false },
      ],
      [{ text: "for ever" }, { kind: "renewed", expiresAtMs: undefined }],
    ] as const) {
      harness.ownRead = async ({ want }) => shownCopy(copy, want);
      const renewal = harness.renew(TTL_MS);
      const [digest] = await harness.sent();
      await harness.show(digest!, shownCopy(copy, "digest"));
      for (const sent of await harness.sent()) await harness.ack(sent);
      expect(await renewal).to.include(outcome);
    }
  });

  it("writes nothing in a bucket that shows the latest value, if only a hidden one can live longer", async () => {
    const ring = {
      ...ringOf({ members: membersOf(5) }),
      buckets: [{ name: "carts", conflicts: "latest" as const }],
    };
    const harness = new CoordinatorHarness({ at: 0, ring });
    const hidden = { ...session(60_000), actor: "00000000000000cc" };
    const shown = { ...session(60_000, 60_000), text: "newer", modifiedMs: 2 };
    harness.ownRead = async ({ want }) => shownCopy(hidden, want);
    const renewal = harness.renew(TTL_MS);
    for (const want of ["digest", "record"] as const)
      await harness.show((await harness.sent())[0]!, shownCopy(shown, want));
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await renewal).to.deep.equal({ kind: "renewed", expiresAtMs: NOW_MS + 60_000 });
  });

  it("is handed to an owner, and to the next one if that is lost", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: membersOf(5) });
    void harness.renew(TTL_MS);
    const [first] = await harness.sent();
    expect(first).to.deep.include({ to: harness.node(0) });
    expect(first!.request.kind).to.equal("forward");
    harness.rpc.disconnected(harness.node(0));
    const [second] = await harness.sent();
    expect(second).to.deep.include({ to: harness.node(1) });
  });
});
