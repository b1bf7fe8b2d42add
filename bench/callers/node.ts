import { randomBytes } from "node:crypto";
import { readFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { DynamoClient } from "../../client/client.ts";

/** Sends loads through the Node.js client of the checkout in the working directory. See ../callers.ts. */

type Call = [dueUs: number, sendLagUs: number, latencyUs: number, succeeded: boolean];

const library = (await import(`${process.cwd()}/dist/client/client.js`)) as {
  DynamoClient: typeof DynamoClient;
};
const [endpoints = "", caFile] = process.argv.slice(2);

const newClient = (): DynamoClient =>
  new library.DynamoClient({
    endpoints: endpoints.split(","),
    ...(caFile !== undefined && { ca: readFileSync(caFile, "utf8") }),
  });

const shared = newClient();
let startMs = 0;
const elapsedUs = (): number => Math.round((performance.now() - startMs) * 1_000);

async function time(dueUs: number, call: () => Promise<boolean>): Promise<Call> {
  const lagUs = elapsedUs() - dueUs;
  const succeeded = await call().catch(() => false);
  return [dueUs, lagUs, elapsedUs() - dueUs, succeeded];
}

async function loop([mode, prefix, ...numbers]: readonly string[]): Promise<Call[]> {
  const [keys = 0, valueBytes = 0, inFlight = 0, maxCalls = 0, maxMs = 0] = numbers.map(Number);
  const value = randomBytes(valueBytes);
  const call = async (): Promise<boolean> => {
    const key = `${prefix}-${1 + Math.floor(Math.random() * keys)}`;
    const entry = await (mode === "get" ? shared.get("bench", key) : shared.put("bench", key, value));
    return entry.siblings.length > 0;
  };
  const calls: Call[] = [];
  const work = async (): Promise<void> => {
    while (calls.length < maxCalls && elapsedUs() < 1_000 * maxMs) calls.push(await time(elapsedUs(), call));
  };
  await Promise.all(Array.from({ length: inFlight }, work));
  return calls;
}

async function offer([prefix, ...numbers]: readonly string[]): Promise<Call[]> {
  const [deadlineMs = 0, ...scheduleUs] = numbers.map(Number);
  const value = randomBytes(1_024);
  const clients = Array.from({ length: 4 }, newClient);
  const calls: Promise<Call>[] = [];
  for (const [i, dueUs] of scheduleUs.entries()) {
    // A program that is behind its schedule must still read its responses.
    if (dueUs > elapsedUs() || i % 64 === 0) await sleep(Math.max(0, dueUs - elapsedUs()) / 1_000);
    const options = deadlineMs > 0 ? { signal: AbortSignal.timeout(deadlineMs) } : {};
    const client = clients[i % clients.length]!;
    calls.push(time(dueUs, () => client.putBlind("bench", `${prefix}${i}`, value, options).then(() => true)));
  }
  const results = await Promise.all(calls);
  for (const client of clients) client.close();
  return results;
}

for await (const line of createInterface(process.stdin)) {
  const [command, ...words] = line.split(" ");
  const before = process.cpuUsage();
  startMs = performance.now();
  const calls = await (command === "loop" ? loop(words) : offer(words));
  const { user, system } = process.cpuUsage(before);
  process.stdout.write(`${JSON.stringify([user + system, calls])}\n`);
}
shared.close();
