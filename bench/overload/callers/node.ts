import { readFileSync } from "node:fs";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import type { DynamoClient } from "../../../client/client.ts";

/** Puts values through the Node.js client of the checkout in the working directory. See ../callers.ts. */

const library = (await import(`${process.cwd()}/dist/client/client.js`)) as {
  DynamoClient: typeof DynamoClient;
};
const [endpoints, caFile, prefix, deadline] = process.argv.slice(2) as [string, string, string, string];
const deadlineMs = Number(deadline);
const value = new Uint8Array(1_024);

const newClient = (): DynamoClient =>
  new library.DynamoClient({ endpoints: endpoints.split(","), ca: readFileSync(caFile, "utf8") });

async function put(client: DynamoClient, key: string, dueMs: number): Promise<string> {
  const sinceDueUs = (): number => Math.round((performance.now() - dueMs) * 1_000);
  const lagUs = sinceDueUs();
  const succeeded = await client
    .putBlind("bench", key, value, deadlineMs > 0 ? { signal: AbortSignal.timeout(deadlineMs) } : {})
    .then(() => true)
    .catch(() => false);
  return `${lagUs} ${sinceDueUs()} ${succeeded}`;
}

const first = newClient();
for (let round = 0; round < 100; round++)
  await Promise.all(
    Array.from({ length: 40 }, (_, i) => put(first, `${prefix}${round}-${i}`, performance.now())),
  );
first.close();
process.stdout.write("ready\n");

const schedule = (await text(process.stdin)).split(" ").map(Number);
const clients = Array.from({ length: 4 }, newClient);
const results: Promise<string>[] = [];
const startMs = performance.now();
for (const [i, dueUs] of schedule.entries()) {
  const dueMs = startMs + dueUs / 1_000;
  // A program that is behind its schedule must still read its responses.
  if (dueMs > performance.now() || i % 64 === 0) await sleep(Math.max(0, dueMs - performance.now()));
  results.push(put(clients[i % clients.length]!, `${prefix}${i}`, dueMs));
}
process.stdout.write((await Promise.all(results)).join("\n"));
for (const client of clients) client.close();
