/**
 * Runs in a pod with a service binding until the file /tmp/stop exists, and then prints a KeepAliveReport. Each client
 * keeps one connection to the Service and sends a request every two seconds, without retries. Plain HTTP clients put new
 * keys into the bucket `spread`, whose change feed must report them all, and instances of the client library get a key.
 */
import { once } from "node:events";
import { existsSync, readFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { DynamoClient } from "../../../client/client.ts";

export interface KeepAliveReport {
  readonly requests: number;
  readonly failures: readonly string[];
  readonly missedChanges: number;
}

/** Of each kind. With far fewer, a pod could get less than half of its share by chance. */
const CLIENTS = 80;
const INTERVAL_MS = 2_000;

const binding = (name: string): string => readFileSync(`/bindings/cluster/${name}`, "utf8");
const failures: string[] = [];
const [written, reported] = [new Set<unknown>(), new Set<unknown>()];
let requests = 0;

async function repeat(index: number, send: () => Promise<unknown>): Promise<void> {
  await sleep((index * INTERVAL_MS) / CLIENTS);
  while (!existsSync("/tmp/stop")) {
    requests += 1;
    await send().catch((error: unknown) => failures.push(`${new Date().toISOString()} ${String(error)}`));
    await sleep(INTERVAL_MS);
  }
}

async function put(agent: https.Agent): Promise<void> {
  const key = `key-${requests}`;
  const request = https.request(`${binding("uri")}/v1/kv/spread/${key}`, {
    method: "PUT",
    agent,
    auth: `${binding("username")}:${binding("password")}`,
    signal: AbortSignal.timeout(30_000),
  });
  const [response] = (await once(request.end("value"), "response")) as [IncomingMessage];
  const body = await text(response);
  if (response.statusCode !== 204) throw new Error(body);
  written.add(key);
}

const consumer = DynamoClient.fromBinding();
const following = (async () => {
  for await (const { records } of consumer.changes("spread", { values: false }))
    for (const { key } of records) reported.add(key);
})().catch((error: unknown) => failures.push(`feed: ${String(error)}`));

await Promise.all(
  Array.from({ length: CLIENTS }, async (_, i) => {
    const agent = new https.Agent({ keepAlive: true, ca: binding("ca.crt") });
    const client = DynamoClient.fromBinding({ retries: 0, timeoutMs: 30_000 });
    await Promise.all([repeat(i, () => put(agent)), repeat(i, () => client.get("other", "key"))]);
  }),
);
const countMissed = (): number => [...written].filter((key) => !reported.has(key)).length;
for (let waitedMs = 0; countMissed() > 0 && waitedMs < 30_000; waitedMs += 100) await sleep(100);
consumer.close();
await following;
const report: KeepAliveReport = { requests, failures: failures.slice(0, 20), missedChanges: countMissed() };
process.stdout.write(JSON.stringify(report), () => process.exit());
