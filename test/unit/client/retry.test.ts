import { expect } from "chai";
import { DynamoError } from "../../../client/errors.ts";
import { CallQueue } from "../../../client/retry.ts";

/** A call that stays pending until the test finishes it. */
function heldCall(name: string, log: string[]): { call: () => Promise<void>; end: () => void } {
  let end = (): void => undefined;
  const ended = new Promise<void>((resolve) => (end = resolve));
  return {
    call: () => {
      log.push(name);
      return ended;
    },
    end,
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

describe("CallQueue", () => {
  it("lets the others wait in order, and passes over who has given up", async () => {
    const queue = new CallQueue({ parallel: 2, waitMs: 10_000 });
    const begun: string[] = [];
    const calls = ["a", "b", "c", "d", "e"].map((name) => heldCall(name, begun));
    const leaver = new AbortController();
    const runs = calls.map(({ call }, i) => codeOf(queue.run(call, i === 2 ? leaver.signal : undefined)));
    expect(begun).to.deep.equal(["a", "b"]);
    leaver.abort();
    expect(await runs[2]).to.equal("aborted");
    calls[1]!.end();
    await runs[1];
    expect(begun).to.deep.equal(["a", "b", "d"]);
    for (const { end } of calls) end();
    expect(await Promise.all(runs)).to.deep.equal(["ok", "ok", "aborted", "ok", "ok"]);
    expect(
      await codeOf(queue.run(() => Promise.reject(new DynamoError("", { code: "x" })), undefined)),
    ).to.equal("x");
    expect(await codeOf(queue.run(() => Promise.resolve(), undefined))).to.equal("ok");
  });

  it("says that it is busy, and names no node, if a call has waited too long", async () => {
    const queue = new CallQueue({ parallel: 1, waitMs: 20 });
    const first = heldCall("first", []);
    const run = queue.run(first.call, undefined);
    const late = queue.run(() => Promise.resolve(), undefined);
    const error = (await late.catch((reason: unknown) => reason)) as DynamoError;
    expect(error).to.include({
      code: "client_busy",
      maybeApplied: false,
      retriable: true,
      endpoint: undefined,
    });
    first.end();
    await run;
  });
});
