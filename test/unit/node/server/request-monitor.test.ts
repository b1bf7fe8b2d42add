import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import type { NodeId } from "../../../../node/core/node-id.ts";
import type { Caller, Op, Request, Result } from "../../../../node/core/requests/operations.ts";
import { toStoredName } from "../../../../node/core/version/item-name.ts";
import { nodeTimers } from "../../../../node/adapters/runtime.ts";
import { Delays } from "../../../../node/server/delays.ts";
import { RequestMonitor } from "../../../../node/server/request-monitor.ts";
import { userNamed } from "../../../support/virtual/world/execute.ts";
import { FakeClock } from "../../fake-clock.ts";

describe("request monitor", () => {
  const clock = new FakeClock();
  const OVERLOADED = { kind: "failed", code: "overloaded", message: "retry" } as const;
  let lines: LogLine[];
  let monitor: RequestMonitor;
  /** Since when an operation has waited for the disk. */
  let diskSinceMs: { read?: number; write?: number };

  beforeEach(() => {
    clock.freeze();
    lines = [];
    const log = (line: LogLine): number => lines.push(line);
    diskSinceMs = {};
    const ageMs = (sinceMs = performance.now()) => performance.now() - sinceMs;
    const disk = {
      oldestReadAgeMs: () => ageMs(diskSinceMs.read),
      oldestWriteAgeMs: () => ageMs(diskSinceMs.write),
    };
    monitor = new RequestMonitor({
      log,
      delays: new Delays({ clock: { monotonicMs: () => performance.now() }, timers: nodeTimers, disk }),
      names: () => ({ of: (id) => id }),
      self: "self" as NodeId,
      slowRequestMs: 250,
      locate: () => undefined,
    });
  });

  const name = (key: string, sort?: string) =>
    toStoredName({
      bucket: Buffer.from("b"),
      key: Buffer.from(key),
      sort: sort === undefined ? sort : Buffer.from(sort),
    });

  function finish(
    fields: Partial<Caller & { operation: Op; user: string; name: object | undefined }>,
    result: object = { kind: "read", siblings: [] },
    durationMs = 1,
    times: object = {},
  ): void {
    const { operation: op = "get", user = "a" } = fields;
    const request = { op, ...("name" in fields ? fields.name : name("k")) } as unknown as Request;
    const arrivedMs = performance.now() - durationMs;
    const outcome = {
      result: result as Result,
      trace: undefined,
      arrivedMs,
      queuedMs: 0,
      durationMs,
      ...times,
    };
    monitor.finished(request, { principal: userNamed(user), bytes: 0, ...fields }, outcome);
  }

  it("logs slow requests and the cluster's failures, but not scans or a client's errors", () => {
    finish({ requestId: "fast" }, undefined, 250);
    finish({ requestId: "slow" }, undefined, 251);
    finish({ requestId: "scan", operation: "scan", name: undefined }, undefined, 10_000);
    finish({ requestId: "412" }, { kind: "failed", code: "precondition_failed" });
    finish({ requestId: "503" }, OVERLOADED);
    expect(lines.map(({ event, requestId }) => [event, requestId])).to.deep.equal([
      ["request_slow", "slow"],
      ["request_failed", "503"],
    ]);
  });

  /** Each call has its peer, and how long ago it was sent and answered. */
  function traced(calls: [string, number, number?][], coordinator?: string) {
    const nowMs = performance.now();
    const toCall = ([peer, sent, answered]: (typeof calls)[number]) => ({
      peer,
      sentMs: nowMs - sent,
      answeredMs: answered === undefined ? undefined : nowMs - answered,
    });
    return { trace: { coordinator, calls: calls.map((call) => toCall(call)) } };
  }

  const blame = () => lines.map(({ waitedFor, cause, unresponsive }) => [waitedFor, cause, unresponsive]);

  it("blames the peer that it has waited for longest, and not one that was asked last", () => {
    const calls: Parameters<typeof traced>[0] = [
      ["a", 400, 100],
      ["a", 350, 10],
      ["b", 400, 395],
      ["b", 8],
    ];
    finish({}, undefined, 400, traced(calls));
    finish({}, undefined, 400, traced([["b", 400]], "b"));
    expect(lines[0]).to.deep.include({
      message: "get in bucket b by a took 400 ms, 390 of them waiting for a",
      replicaMs: { a: 390, b: 13 },
    });
    expect(blame()).to.deep.equal([
      ["a", "replica", []],
      ["b", "coordinator", ["b"]],
    ]);
  });

  it("blames its queue, the disk that the request needs, or nobody", async () => {
    diskSinceMs.write = performance.now();
    await clock.advance(400);
    finish({}, undefined, 400, { ...traced([]), queuedMs: 300 });
    finish({ operation: "put" }, undefined, 400, traced([["a", 400, 390]]));
    finish({}, undefined, 400, traced([["a", 400, 390]]));
    diskSinceMs = { read: performance.now() };
    await clock.advance(300);
    finish({}, undefined, 300, traced([]));
    expect(blame()).to.deep.equal([
      ["self", "queue", []],
      ["self", "disk", []],
      [undefined, undefined, []],
      ["self", "disk", []],
    ]);
  });

  it("blames its own stall instead of the peers and the disk, even before a timer has run", async () => {
    diskSinceMs.write = performance.now();
    clock.skip(1_000);
    finish(
      { operation: "put" },
      OVERLOADED,
      1_000,
      traced([
        ["a", 1_000],
        ["b", 1_000, 0],
      ]),
    );
    await clock.advance(100);
    finish({ operation: "put" }, OVERLOADED, 1_100, traced([["a", 1_100]]));
    expect(blame()).to.deep.equal([
      ["self", "stall", []],
      ["self", "stall", []],
    ]);
  });

  it("logs a fast request only if it may have waited in its socket for a stall", async () => {
    clock.skip(1_600);
    finish({ requestId: "waited" }, undefined, 0);
    await clock.advance(300);
    finish({ requestId: "later" });
    finish({ requestId: "accepted", isNewConnection: true });
    expect(lines.map(({ requestId }) => requestId)).to.deep.equal(["waited", "accepted"]);
    expect(lines[0]).to.include({
      requestId: "waited",
      stalledMs: 1_500,
      durationMs: 1_500,
      waitedFor: "self",
    });
  });

  it("lists up to 1,000 trace IDs of the omitted lines", async () => {
    const ids = Array.from({ length: 1_100 }, (_, i) => String(i + 1).padStart(32, "0"));
    for (const id of ids) finish({ headers: { traceparent: `00-${id}-00f067aa0ba902b7-01` } }, OVERLOADED);
    await clock.advance(1_000);
    expect(lines.flatMap(({ traceId, traceIds }) => traceId ?? traceIds ?? [])).to.deep.equal(
      ids.slice(0, 1_005),
    );
  });

  it("takes the trace ID only from a valid traceparent", async () => {
    const [traceId, spanId] = ["4bf92f3577b34da6a3ce929d0e0e4736", "00f067aa0ba902b7"];
    for (const [traceparent, expected] of [
      [`00-${traceId}-${spanId}-01`, traceId],
      [`01-${traceId}-${spanId}-01-later`, traceId],
      [`00-${traceId}-${spanId}-01-later`, undefined],
      [`ff-${traceId}-${spanId}-01`, undefined],
      [`00-${"0".repeat(32)}-${spanId}-01`, undefined],
      [`00-${traceId}-${"0".repeat(16)}-01`, undefined],
      [`00-${traceId.toUpperCase()}-${spanId}-01`, undefined],
    ]) {
      finish({ user: traceparent!, headers: { traceparent } }, OVERLOADED);
      expect(lines.at(-1), traceparent).to.include({ user: traceparent, traceId: expected });
    }
  });

  it("logs at most ten lines a second, keeps some for other users, and counts the rest", async () => {
    for (let i = 0; i < 100; i++) finish({ user: "noisy" }, OVERLOADED);
    for (let i = 0; i < 10; i++) finish({ user: `user-${i}` }, OVERLOADED);
    await clock.advance(1_000);
    expect(lines.map(({ user, requests }) => user ?? requests)).to.deep.equal([
      ...Array<string>(5).fill("noisy"),
      ...[0, 1, 2, 3].map((i) => `user-${i}`),
      101,
    ]);
    finish({}, OVERLOADED);
    expect(lines).to.have.length(11);
  });

  it("finds a key with 0.2 % of the requests among 100,000, and counts its items for it", async () => {
    const counted = monitor.count(1);
    for (let i = 0; i < 100_000; i++) {
      finish({ name: name(`cold-${i}`) });
      if (i % 1_000 !== 999) continue;
      finish({ name: name("hot/key") }, { kind: "read", siblings: [{ value: new Uint8Array(7) }] });
      finish({ name: name("hot/key", String(i)), operation: "put", bytes: 3, user: "" }, OVERLOADED);
    }
    await clock.advance(1_000);
    const { total, keys, buckets, users } = (await counted)!;
    expect(total).to.deep.equal({ reads: 100_100, writes: 100, bytes: 1_000, failures: 100 });
    expect(keys[0]).to.deep.equal(["b/hot%2Fkey", { reads: 100, writes: 100, bytes: 1_000, failures: 100 }]);
    expect(buckets).to.deep.equal([["b", total]]);
    expect(users.map(([user]) => user)).to.deep.equal(["a", ""]);
  });
});
