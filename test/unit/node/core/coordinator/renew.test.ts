import { expect } from "chai";
import { decodeRecord } from "../../../../../node/core/version/codec.ts";
import { makeMembers } from "../../../../support/virtual/ring-fixtures.ts";
import {
  CoordinatorHarness,
  NOW_MS,
  type SentRequest,
  replicaRead,
  SESSION,
} from "../../../../support/virtual/coordinator-harness.ts";

const TTL_MS = 1_800_000;
const MAX_MS = 12 * 3_600_000;

/** A session that expires in `remainingMs`. */
function session(remainingMs: number, renewableMs = MAX_MS) {
  const expiry = { expiresAtMs: NOW_MS + remainingMs, renewableUntilMs: NOW_MS + renewableMs };
  return { text: "session", expiry };
}

function replicatedTtls({ request }: SentRequest): number[] {
  if (request.kind !== "replicate") return [];
  return decodeRecord(request.body.record).siblings.map(({ lifetime }) => lifetime.expiresAtMs - NOW_MS);
}

describe("renew", () => {
  it("extends the expiry on W owners by a sixteenth more than requested", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead(session(60_000), want);
    const result = harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead(session(60_000), "digest"));
    const replicated = await harness.sent();
    expect(replicated.map(replicatedTtls)).to.deep.equal([[(TTL_MS / 16) * 17], [(TTL_MS / 16) * 17]]);
    await harness.ack(replicated[0]!);
    expect(await result).to.deep.equal({ kind: "renewed", expiresAtMs: NOW_MS + (TTL_MS / 16) * 17 });
  });

  it("writes nothing if W owners already have enough TTL remaining", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead(session(TTL_MS + 1), want);
    const result = harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead(session(TTL_MS + 1), "digest"));
    expect(await result).to.deep.equal({ kind: "renewed", expiresAtMs: NOW_MS + TTL_MS + 1 });
    expect(await harness.sent()).to.deep.equal([]);
  });

  it("renews the merged record, because another owner may have a later expiry", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    harness.localRead = async ({ want }) => replicaRead(session(60_000), want);
    void harness.renew(TTL_MS);
    const [digest] = await harness.sent();
    await harness.respondToRead(digest!, replicaRead(session(2 * TTL_MS), "digest"));
    const [record] = await harness.sent();
    await harness.respondToRead(record!, replicaRead(session(2 * TTL_MS), "record"));
    const ttlsByRequest = (await harness.sent()).map(replicatedTtls).filter(({ length }) => length > 0);
    expect(ttlsByRequest).to.not.deep.equal([]);
    for (const ttls of ttlsByRequest) expect(ttls).to.deep.equal([2 * TTL_MS]);
  });

  it("extends the expiry only up to the put's maximum age, and returns the resulting expiry", async () => {
    const harness = new CoordinatorHarness({ at: 0, members: makeMembers(5) });
    for (const [stored, expected] of [
      [session(60_000, 90_000), { kind: "renewed", expiresAtMs: NOW_MS + 90_000 }],
      [session(60_000, 60_000), { code: "not_renewable", maybeApplied: false }],
      [session(0, 60_000), { code: "key_not_found", maybeApplied: false }],
      [
        { text: "", tombstone: true },
        { code: "key_not_found", maybeApplied: false },
      ],
      [{ text: "for ever" }, { kind: "renewed", expiresAtMs: undefined }],
    ] as const) {
      harness.localRead = async ({ want }) => replicaRead(stored, want);
      const renewal = harness.renew(TTL_MS);
      const [digest] = await harness.sent();
      await harness.respondToRead(digest!, replicaRead(stored, "digest"));
      for (const sent of await harness.sent()) await harness.ack(sent);
      expect(await renewal).to.include(expected);
    }
  });

  it("writes nothing in a last-write-wins bucket if only a hidden sibling could be extended", async () => {
    const harness = new CoordinatorHarness({ at: 0, name: SESSION, members: makeMembers(5) });
    const hidden = { ...session(60_000), name: SESSION, actor: "00000000000000cc" };
    const visible = { ...session(60_000, 60_000), name: SESSION, text: "newer", modifiedMs: 2 };
    harness.localRead = async ({ want }) => replicaRead(hidden, want);
    const renewal = harness.renew(TTL_MS);
    for (const want of ["digest", "record"] as const)
      await harness.respondToRead((await harness.sent())[0]!, replicaRead(visible, want));
    for (const sent of await harness.sent()) await harness.ack(sent);
    expect(await renewal).to.include({ code: "not_renewable" });
  });

  it("is forwarded to an owner, and fails over if that owner disconnects", async () => {
    const harness = new CoordinatorHarness({ at: 3, members: makeMembers(5) });
    void harness.renew(TTL_MS);
    const [first] = await harness.sent();
    expect(first).to.deep.include({ to: harness.node(0) });
    expect(first!.request.kind).to.equal("forward");
    harness.rpc.disconnected(harness.node(0));
    const [second] = await harness.sent();
    expect(second).to.deep.include({ to: harness.node(1) });
  });
});
