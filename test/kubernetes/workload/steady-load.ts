/**
 * A load generator that runs in a pod and uses the client library at a fixed rate until it receives SIGTERM.
 * It then reads every key once more and prints a LoadReport as its last line.
 *
 * Invariant: each key has a single writer, which waits for each put. A key must therefore always hold its
 * last acknowledged count, or a later count whose ack was lost.
 *
 * It finds the cluster through a service binding. Environment: LOAD_KEYS (default 64) and LOAD_PER_SECOND
 * (default 20 puts and as many gets). LOAD_PLANNED=true adds plain HTTP clients that never retry.
 */
import { once } from "node:events";
import { readFileSync } from "node:fs";
import type { IncomingMessage } from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { DynamoClient } from "../../../client/client.ts";
import type { Entry } from "../../../client/entry.ts";

export interface LoadReport {
  readonly puts: number;
  readonly gets: number;
  /** The requests of the clients that never retry, by kind of connection. */
  readonly unretried: { readonly new: number; readonly keptAlive: number };
  /** The number of calls that failed after any retries. `failures` has the first twenty messages. */
  readonly failed: number;
  readonly failures: readonly string[];
  /** The keys whose last acknowledged count was missing, during the run or at the end. */
  readonly lost: readonly string[];
  readonly slowestMs: number;
}

const MAX_REPORTED_FAILURES = 20;
const BUCKET = "steady-load";

const keys = Number(process.env["LOAD_KEYS"] ?? "64");
const perSecond = Number(process.env["LOAD_PER_SECOND"] ?? "20");
const client = DynamoClient.fromBinding();
const acknowledged = new Map<string, number>();
const busy = new Set<string>();
const failures: string[] = [];
const lost: string[] = [];
let puts = 0;
let gets = 0;
let failed = 0;
let slowestMs = 0;
let stopped = false;

/** Returns the highest count among the siblings, or -1 if there are none. */
function countIn({ siblings }: Entry): number {
  return Math.max(-1, ...siblings.map((sibling) => Number(sibling.text())));
}

async function increment(key: string): Promise<void> {
  if (busy.has(key)) return;
  busy.add(key);
  const startedMs = performance.now();
  let operation = "get";
  try {
    const expected = acknowledged.get(key) ?? -1;
    const entry = await client.get(BUCKET, key);
    gets += 1;
    const found = countIn(entry);
    if (found < expected) lost.push(`${key}: read ${found} after ${expected} was acknowledged`);
    operation = "put";
    const next = Math.max(found, expected) + 1;
    await client.put(entry, String(next));
    puts += 1;
    acknowledged.set(key, next);
  } catch (error) {
    recordFailure(`${operation} ${key}`, error);
  } finally {
    slowestMs = Math.max(slowestMs, performance.now() - startedMs);
    busy.delete(key);
  }
}

function recordFailure(request: string, error: unknown): void {
  failed += 1;
  const at = new Date().toISOString().slice(11, 23);
  if (failures.length < MAX_REPORTED_FAILURES) failures.push(`${at} ${request}: ${String(error)}`);
}

const binding = (name: string): string => readFileSync(`/bindings/cluster/${name}`, "utf8");
const unretried = { new: 0, keptAlive: 0 };
/** Enough connections that every node has some. */
const agents = Array.from({ length: 15 }, () => new https.Agent({ keepAlive: true }));

async function sendOnce(kind: keyof typeof unretried): Promise<void> {
  const count = unretried[kind]++;
  const method = count % 2 === 0 ? "PUT" : "GET";
  const key = `${kind}-${Math.floor(count / 2)}`;
  const name = `${method} ${key}`;
  const options = {
    method,
    agent: kind === "keptAlive" && agents[count % agents.length]!,
    ca: binding("ca.crt"),
    auth: `${binding("username")}:${binding("password")}`,
    signal: AbortSignal.timeout(30_000),
  };
  busy.add(name);
  try {
    const request = https.request(`${binding("uri")}/v1/kv/unretried/${key}`, options);
    const [response] = (await once(request.end(method === "PUT" ? "value" : undefined), "response")) as [
      IncomingMessage,
    ];
    const body = await text(response);
    // A get may overtake its put.
    if (response.statusCode! > 300 && !(method === "GET" && response.statusCode === 404))
      throw new Error(body);
  } catch (error) {
    recordFailure(name, error);
  }
  busy.delete(name);
}

async function finish(): Promise<void> {
  while (busy.size > 0) await new Promise((resolve) => setTimeout(resolve, 20));
  for (const [key, expected] of acknowledged) {
    const found = await client.get(BUCKET, key).then(countIn, (error: unknown) => {
      failures.push(`final get ${key}: ${String(error)}`);
      return -1;
    });
    if (found < expected) lost.push(`${key}: final value ${found} after ${expected} was acknowledged`);
  }
  const report: LoadReport = {
    puts,
    gets,
    unretried,
    failed,
    failures,
    lost,
    slowestMs: Math.round(slowestMs),
  };
  process.stdout.write(`${JSON.stringify(report)}\n`);
  client.close();
}

let tick = 0;
const timer = setInterval(() => {
  if (!stopped) void increment(`key-${tick++ % keys}`);
  // The first put shows that this host routes the Service.
  if (process.env["LOAD_PLANNED"] === "true" && puts > 0) void sendOnce(tick % 3 === 0 ? "new" : "keptAlive");
}, 1_000 / perSecond);
const progress = setInterval(() => process.stdout.write(`${JSON.stringify({ puts, failed })}\n`), 1_000);
process.once("SIGTERM", () => {
  stopped = true;
  clearInterval(timer);
  clearInterval(progress);
  void finish();
});
