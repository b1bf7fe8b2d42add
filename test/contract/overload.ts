import { setTimeout as sleep } from "node:timers/promises";
import { expect } from "chai";
import pLimit from "p-limit";
import { TIME_HEADER } from "../../common/api/http.ts";
import type { Driver, Reply } from "../support/clients/driver.ts";
import { ScriptedServer } from "../support/clients/scripted-server.ts";
import type { Over, Transport } from "./transports.ts";

/** Runs the section "overload" of cases.yaml, which explains these fields. */
export interface OverloadCase {
  readonly name: string;
  readonly over?: Over;
  readonly window?: number;
  readonly times: number;
  readonly everyMs?: number;
  readonly atOnce?: number;
  readonly deadlineMs?: number;
  readonly withinMs: number;
  readonly atLeast?: number;
  readonly atMostAbandoned?: number;
  readonly sharedEvery?: number;
  readonly before?: readonly { times: number; takesMs?: number; deadlineMs?: number }[];
}

const SERVICE_MS = 500;

export async function runOverloadCase(
  driver: Driver,
  testCase: OverloadCase,
  { stream }: Transport,
): Promise<void> {
  const {
    name,
    times,
    everyMs = 0,
    atOnce = Infinity,
    deadlineMs,
    withinMs,
    sharedEvery,
    before = [],
  } = testCase;
  let abandoned = 0;
  const sharedPuts: { index: number; atMs: number }[] = [];
  const server = await ScriptedServer.start(({ method, target, body, socket, call }) => {
    if (method !== "PUT") return { status: 200, headers: { [TIME_HEADER]: String(Date.now()) } };
    const [index, takesMs] = String(body).split(" ").map(Number);
    // Only the first attempt shows when a call has left the queue.
    if (target.includes("/shared?") && !sharedPuts.some((each) => each.index === index))
      sharedPuts.push({ index: index!, atMs: performance.now() });
    return sleep(takesMs ?? SERVICE_MS).then(() => {
      if (socket.destroyed || call?.isCanceled) abandoned += 1;
      return { status: 204, headers: { "X-Dynamo-Context": "written", ETag: '"2"' } };
    });
  });
  if (testCase.window !== undefined) server.streams.grant(testCase.window);
  const client = { client: name, endpoints: [server.endpoint], timeoutMs: 60_000, stream };
  const put = async (i: number): Promise<Reply & { tookMs: number }> => {
    const startedMs = performance.now();
    const reply = await driver.run({
      ...client,
      call: "put",
      bucket: "b",
      key: sharedEvery !== undefined && i % sharedEvery === 0 ? "shared" : `key-${i}`,
      value: String(i),
      deadlineMs,
    });
    return { ...reply, tookMs: performance.now() - startedMs };
  };
  try {
    // The first call loads the client's code.
    await driver.run({ ...client, call: "put", bucket: "b", key: "first", value: "v" });
    const others: Promise<Reply>[] = [];
    for (const group of before) {
      const value = `0 ${group.takesMs ?? SERVICE_MS}`;
      const command = { ...client, call: "put", bucket: "b", value, deadlineMs: group.deadlineMs } as const;
      for (let i = 0; i < group.times; i++)
        others.push(driver.run({ ...command, key: `other-${others.length}` }));
      await sleep(50);
    }
    const limit = pLimit(atOnce);
    const replies = await Promise.all(
      Array.from({ length: times }, (_, i) => sleep(i * everyMs).then(() => limit(put, i))),
    );
    await Promise.all(others);
    // Calls that leave the queue at almost the same time race on their connections.
    const overtaken = sharedPuts.filter(({ index, atMs }) =>
      sharedPuts.some((other) => other.index > index && other.atMs < atMs - SERVICE_MS / 2),
    );
    expect(overtaken, "puts that a later one has overtaken").to.deep.equal([]);
    if (sharedEvery !== undefined) expect(sharedPuts.length, "puts of the shared key").to.be.above(1);
    const served = replies.filter(({ error }) => error === undefined);
    if (deadlineMs === undefined) expect(served.length, "calls served").to.equal(times);
    const timely = served.filter(({ tookMs }) => tookMs < withinMs);
    expect(timely.length, "calls served in time").to.be.at.least(testCase.atLeast ?? times);
    expect(abandoned, "requests abandoned").to.be.at.most(testCase.atMostAbandoned ?? 0);
  } finally {
    await driver.run({ ...client, call: "close" });
    await server.stop();
  }
}
