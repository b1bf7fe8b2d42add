import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import type { Request, Result } from "../../../../node/core/requests/operations.ts";
import { AuditLog } from "../../../../node/server/audit-log.ts";
import { MassDeletes, MAX_COUNTS, MIN_AUDITED_DELETES } from "../../../../node/server/mass-deletes.ts";
import { SeededRandom } from "../../../support/seeded-random.ts";
import { EventLoop } from "../../../support/virtual/world/event-loop.ts";
import { userNamed } from "../../../support/virtual/world/execute.ts";

const WRITTEN: object = { kind: "written" };

describe("audit of mass deletes", () => {
  let loop: EventLoop;
  let lines: LogLine[];
  let audited: MassDeletes;
  let members: number;

  beforeEach(() => {
    [loop, lines] = [new EventLoop(SeededRandom.fromSeed(1)), []];
    members = 1;
    audited = new MassDeletes({
      audit: new AuditLog((line) => lines.push(line)),
      clock: { monotonicMs: () => loop.nowMs },
      timers: loop,
      nowMs: () => 1_000_000 + loop.nowMs,
      memberCount: () => members,
    });
  });

  const wait = (ms: number) => loop.runUntil(loop.nowMs + ms);
  const timeOf = (ms: number) => new Date(1_000_000 + ms).toISOString();

  function remove(
    count: number,
    { user = "ada", bucket = "b", remote = "10.0.0.1", durationMs = 0, result = WRITTEN } = {},
  ): void {
    const request = {
      op: "delete",
      bucket: Buffer.from(bucket),
      key: Buffer.from("k"),
    } as unknown as Request;
    const times = { arrivedMs: loop.nowMs - durationMs, queuedMs: 0, durationMs };
    for (let i = 0; i < count; i++)
      audited.finished(
        request,
        { principal: userNamed(user), bytes: 0, listener: "client", remote },
        { result: result as Result, trace: undefined, ...times },
      );
  }

  it("notices a burst that is spread over the nodes", async () => {
    members = 3;
    remove(33, { bucket: "less" });
    remove(34, { bucket: "share" });
    await wait(1_500);
    expect(lines.map(({ message }) => message)).to.deep.equal([
      "ada from 10.0.0.1 deleted 34 keys in bucket share",
    ]);
  });

  it("writes one entry for a burst, from the arrival of its first delete, and names the busiest address", async () => {
    await wait(100);
    for (let i = 0; i < 20; i++) remove(1, { remote: `10.0.1.${i}` });
    remove(MIN_AUDITED_DELETES, { durationMs: 30 });
    await wait(700);
    remove(1);
    await wait(1_500);
    expect(lines).to.have.length(1);
    expect(lines[0]).to.include({
      event: "keys_deleted",
      message: "ada from 10.0.0.1 deleted 121 keys in bucket b",
      firstDeleteAt: timeOf(70),
      lastDeleteAt: timeOf(800),
    });
    expect(lines[0]!["otherRemotes"]).to.have.length(9);
  });

  it("ignores a few deletes and refused ones, but counts those that may have been applied", async () => {
    remove(MIN_AUDITED_DELETES - 1);
    remove(MIN_AUDITED_DELETES - 1, { user: "bob" });
    remove(1, { bucket: "other" });
    remove(1, { result: { kind: "failed", maybeApplied: false } });
    remove(1, { user: "bob", result: { kind: "failed", maybeApplied: true } });
    await wait(61_000);
    remove(1);
    await wait(61_000);
    expect(lines.map(({ user, deletes }) => [user, deletes])).to.deep.equal([["bob", MIN_AUDITED_DELETES]]);
  });

  it("reports every delete of a long run, although it begins just before a minute ends", async () => {
    remove(1);
    await wait(59_000);
    for (let i = 0; i < 150; i++) {
      remove(2);
      await wait(500);
    }
    await wait(2_000);
    expect(lines.map(({ deletes }) => deletes)).to.have.length(2);
    expect(lines.reduce((sum, { deletes }) => sum + Number(deletes), 0)).to.equal(301);
    expect(lines[0]).to.include({ firstDeleteAt: timeOf(0) });
  });

  it("counts the buckets beyond its limit together, and reports at shutdown", () => {
    for (let i = 0; i < MAX_COUNTS + MIN_AUDITED_DELETES; i++) remove(1, { bucket: `b${i}`, user: "" });
    audited.flush();
    expect(lines.map(({ message }) => message)).to.deep.equal([
      "an anonymous client from 10.0.0.1 deleted 100 keys in several buckets",
    ]);
  });
});
