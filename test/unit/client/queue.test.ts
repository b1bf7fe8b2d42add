import { expect } from "chai";
import { DynamoError } from "../../../client/errors.ts";
import { CallQueue } from "../../../client/queue.ts";
import { FakeClock } from "../fake-clock.ts";

/** A call that stays pending until the test finishes it. */
function pendingCall(name: string, log: string[]): { call: () => Promise<void>; finish: () => void } {
  let finish = (): void => undefined;
  const finished = new Promise<void>((resolve) => (finish = resolve));
  return {
    call: () => {
      log.push(name);
      return finished;
    },
    finish,
  };
}

async function codeOf(promise: Promise<unknown>): Promise<string> {
  try {
    await promise;
    return "ok";
  } catch (error) {
    return (error as DynamoError).code;
  }
}

/** Takes a method and a path below /v1. */
function request(line: string) {
  const [method, path] = line.split(" ");
  return { method: method as "GET", path: `/v1/${path}` };
}

/** Frees a slot of a standing queue, and returns which call gets it: the "oldest", or `fresh`, which follows `earlier`. */
async function nextTurn(clock: FakeClock, earlier: string, fresh: string, { waitMs = 150, isLate = false }) {
  const queue = new CallQueue({ maxConcurrency: 2, queueTimeoutMs: 4_000 });
  const started: string[] = [];
  const calls = ["a", "b", "c", "oldest", "earlier", "fresh"].map((name) => pendingCall(name, started));
  const lines = ["PUT kv/b/a", "PUT kv/b/b", "PUT kv/b/k", "GET kv/b/oldest", earlier];
  const runs = lines.map((line, i) => queue.run(calls[i]!.call, request(line)));
  const controller = new AbortController();
  setTimeout(() => controller.abort(), isLate ? 140 : 1);
  const canceled = codeOf(
    queue.run(() => Promise.resolve(), { ...request("PUT kv/b/k"), signal: controller.signal }),
  );
  calls[0]!.finish();
  await clock.advance(waitMs);
  expect(await canceled).to.equal("aborted");
  runs.push(queue.run(calls[5]!.call, request(fresh)));
  for (const { finish } of calls) finish();
  await Promise.allSettled(runs);
  return started[3];
}

describe("CallQueue", () => {
  // The order depends on how long each call has waited, so a pause of one real millisecond could change it.
  const clock = new FakeClock();
  beforeEach(() => clock.freeze());

  it("runs queued calls in order and skips those that were aborted", async () => {
    const queue = new CallQueue({ maxConcurrency: 2, queueTimeoutMs: 10_000 });
    const started: string[] = [];
    const calls = ["a", "b", "c", "d", "e"].map((name) => pendingCall(name, started));
    const controller = new AbortController();
    const runs = calls.map(({ call }, i) =>
      codeOf(queue.run(call, i === 2 ? { signal: controller.signal } : {})),
    );
    expect(started).to.deep.equal(["a", "b"]);
    controller.abort();
    expect(await runs[2]).to.equal("aborted");
    calls[1]!.finish();
    await runs[1];
    expect(started).to.deep.equal(["a", "b", "d"]);
    for (const { finish } of calls) finish();
    expect(await Promise.all(runs)).to.deep.equal(["ok", "ok", "aborted", "ok", "ok"]);
    expect(await codeOf(queue.run(() => Promise.reject(new DynamoError("", { code: "x" })), {}))).to.equal(
      "x",
    );
    expect(await codeOf(queue.run(() => Promise.resolve(), {}))).to.equal("ok");
  });

  for (const [name, maxConcurrency, hasTurnBetween] of [
    ["calls that were queued at once", 2, false],
    ["all calls if only one may be in flight", 1, true],
  ] as const)
    it(`keeps the order of ${name}, although the queue stands`, async () => {
      const queue = new CallQueue({ maxConcurrency, queueTimeoutMs: 60_000 });
      const started: string[] = [];
      const names = "abcdefghij".split("");
      const calls = names.map((each) => pendingCall(each, started));
      const runs = calls.slice(0, 5).map(({ call }) => queue.run(call, request("GET kv/b/k")));
      if (hasTurnBetween) calls[0]!.finish();
      await clock.advance(150);
      runs.push(...calls.slice(5).map(({ call }) => queue.run(call, request("GET kv/b/k"))));
      for (const { finish } of calls) finish();
      await Promise.all(runs);
      expect(started).to.deep.equal(names);
    });

  for (const [earlier, fresh, next] of [
    ["PUT kv/b/k", "PUT kv/b/k", "oldest"],
    ["PUT kv/b/k", "DELETE kv/b/k", "oldest"],
    ["POST kv/b/k", "GET kv/b/k", "oldest"],
    ["PATCH kv/b/k", "PUT kv/b/k", "oldest"],
    ["PUT items/b/k/1", "DELETE items/b/k", "oldest"],
    ["DELETE items/b/k", "PUT items/b/k/1", "oldest"],
    ["POST batch", "GET kv/b/k", "oldest"],
    ["PUT kv/b/k", "POST batch", "oldest"],
    ["PUT kv/b/k", "GET kv/b", "oldest"],
    ["PUT kv/b/k2", "PUT kv/b/k", "fresh"],
    ["PUT kv/other/k", "PUT kv/b/k", "fresh"],
    ["GET kv/b/k", "GET kv/b/k", "fresh"],
  ] as const)
    it(`gives the turn to the ${next} call if ${fresh} follows ${earlier}`, async () => {
      expect(await nextTurn(clock, earlier, fresh, {})).to.equal(next);
      expect(await nextTurn(clock, earlier, fresh, { isLate: true }), "if the oldest is late").to.equal(next);
    });

  it("lets no call overtake one that has used up half of its time in the queue", async () => {
    expect(await nextTurn(clock, "PUT kv/b/k2", "PUT kv/b/k", { waitMs: 2_050 })).to.equal("oldest");
  });

  it("rejects with client_busy, without an endpoint, if a call is queued too long", async () => {
    const queue = new CallQueue({ maxConcurrency: 1, queueTimeoutMs: 20 });
    const first = pendingCall("first", []);
    const run = queue.run(first.call, {});
    const late = queue.run(() => Promise.resolve(), {}).catch((reason: unknown) => reason);
    await clock.advance(20);
    expect(await late).to.include({
      code: "client_busy",
      maybeApplied: false,
      retriable: true,
      endpoint: undefined,
    });
    first.finish();
    await run;
  });
});
