import { expect } from "chai";
import type { LogLine } from "../../../../common/log.ts";
import type { NodeId } from "../../../../node/core/node-id.ts";
import type { Caller, Op, Request, Result } from "../../../../node/core/requests/operations.ts";
import { toStoredName } from "../../../../node/core/version/item-name.ts";
import { RequestMonitor } from "../../../../node/server/request-monitor.ts";
import { userNamed } from "../../../support/virtual/world/execute.ts";
import { FakeClock } from "../../fake-clock.ts";

describe("request monitor", () => {
  const clock = new FakeClock();
  const OVERLOADED = { kind: "failed", code: "overloaded", message: "retry" } as const;
  let lines: LogLine[];
  let monitor: RequestMonitor;

  beforeEach(() => {
    clock.freeze();
    lines = [];
    const log = (line: LogLine): number => lines.push(line);
    monitor = new RequestMonitor({
      log,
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
  ): void {
    const { operation: op = "get", user = "a" } = fields;
    const request = { op, ...("name" in fields ? fields.name : name("k")) } as unknown as Request;
    const outcome = { result: result as Result, trace: undefined, queuedMs: 0, durationMs };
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
