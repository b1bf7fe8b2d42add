import type {
  ClientKeyOperation,
  ConditionalWriteResult,
} from "../../../node/core/coordinator/conditional-write.ts";
import { partitionOf, positionOf, redisBucket } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { reconnect } from "./settle.ts";

const TIMEOUT_MS = 2_000;
const MAX_PHASE_MS = 120_000;
const WINDOW_MS = 60;
const RACES = 4;
const RACERS = 3;
const utf8 = new TextEncoder();
const BUCKET = utf8.encode(redisBucket(0));

/**
 * The conditional write phase. Clients first increment one counter on a healthy cluster, where every
 * acknowledged increment must count exactly once. They then race to create new keys while links fail, and at
 * most one may succeed for each key.
 */
export async function checkConditionalWrites(cluster: Cluster): Promise<void> {
  const { loop, random } = cluster;
  const rng = random.fork("decide");
  let isDone = false;
  void run(cluster, rng).finally(() => (isDone = true));
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isDone);
}

async function run(cluster: Cluster, rng: SeededRandom): Promise<void> {
  await checkIncrements(cluster, rng.fork("count"));
  for (let race = 0; race < RACES; race++)
    await checkCreateRace(cluster, `lock-${race}`, rng.fork("race", race));
  cluster.network.heal();
}

async function checkIncrements(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const results = await Promise.all(
    Array.from({ length: 4 + rng.below(6) }, async (_, i) => {
      const clientRng = rng.fork("client", i);
      await sleep(cluster, clientRng.between(0, WINDOW_MS));
      return sendConditionalWrite(cluster, `count.${i}`, "counter", { kind: "add", amount: "1" }, clientRng);
    }),
  );
  // Without a response, it is unknown whether the increment was applied.
  if (results.some((result) => result?.kind !== "applied")) return;
  const counts = results.map(
    (result) => result?.kind === "applied" && String(result.outcomes[0]!.after?.value),
  );
  if (new Set(counts).size < results.length)
    cluster.reportViolation("increment_lost", "two increments returned the same count");
  const last = await sendConditionalWrite(
    cluster,
    "count.last",
    "counter",
    { kind: "add", amount: "0" },
    rng.fork("last"),
  );
  if (last?.kind !== "applied") return;
  cluster.marks.hit("counter incremented concurrently");
  const total = new TextDecoder().decode(last.outcomes[0]!.after?.value);
  if (total !== String(results.length))
    cluster.reportViolation("increment_lost", `the counter is ${total} after ${results.length} increments`);
}

async function checkCreateRace(cluster: Cluster, key: string, rng: SeededRandom): Promise<void> {
  const nodes = cluster.hosts.map(({ id }) => id);
  for (let links = rng.below(2 * nodes.length); links > 0; links--) {
    const [from, to] = [rng.pick(nodes), rng.pick(nodes)];
    if (from !== to) cluster.network.block(from, to);
  }
  cluster.loop.after(rng.between(0, TIMEOUT_MS), () => cluster.network.heal());
  const results = await Promise.all(
    Array.from({ length: RACERS }, async (_, i) => {
      const clientRng = rng.fork("client", i);
      await sleep(cluster, clientRng.between(0, WINDOW_MS));
      return sendConditionalWrite(cluster, `${key}.${i}`, key, put(`holder ${i}`, "ifAbsent"), clientRng);
    }),
  );
  const winners = results.filter(
    (result) => result?.kind === "applied" && result.outcomes[0]!.isApplied,
  ).length;
  if (winners > 0) cluster.marks.hit("key created during link failures");
  if (winners > 1) cluster.reportViolation("key_created_twice", `${winners} clients created ${key}`);
  cluster.network.heal();
}

/**
 * The conditional delete phase, on a healthy cluster. Of concurrent deletes, only one may find the value. A
 * delete and a concurrent touch must also succeed while the key's first owner is paused, and must not run again
 * when it resumes.
 */
export async function checkConditionalDeletes(cluster: Cluster): Promise<void> {
  const { loop, random } = cluster;
  const rng = random.fork("conditional deletes");
  await reconnect(cluster);
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isHealthy(cluster));
  if (!isHealthy(cluster)) return;
  let isDone = false;
  void checkDeleteRace(cluster, rng.fork("race"))
    .then(() => checkDeleteFailover(cluster, rng.fork("failover")))
    .finally(() => (isDone = true));
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isDone);
}

async function checkDeleteRace(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const send = (id: string, operation: ClientKeyOperation) =>
    sendConditionalWrite(cluster, `token.${id}`, "token", operation, rng.fork(id));
  if ((await send("put", put("token", "always")))?.kind !== "applied") return;
  const results = await Promise.all(
    Array.from({ length: RACERS }, (_, i) => send(`delete.${i}`, { kind: "delete" })),
  );
  const finders = results.filter(hasFoundValue).length;
  if (finders > 1) cluster.reportViolation("key_deleted_twice", `${finders} deletes found the same value`);
}

async function checkDeleteFailover(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const { ring } = members(cluster)[0]!.node!;
  const position = positionOf({ bucket: BUCKET, key: utf8.encode("session") }, simulatedHash);
  const { owners } = ring.routes(partitionOf(position, ring.current()!.parameters.partitions)).read;
  const { readQuorum, writeQuorum } = cluster.scenario;
  if (owners.length <= Math.max(2, readQuorum, writeQuorum) || ring.current()!.change !== null) return;
  const others = members(cluster).filter(({ id }) => id !== owners[0]);
  const send = (id: string, operation: ClientKeyOperation) =>
    sendConditionalWrite(cluster, `session.${id}`, "session", operation, rng.fork(id), others);
  if ((await send("login", put("old", "always")))?.kind !== "applied") return;
  const pauseMs = rng.between(0.6 * TIMEOUT_MS, 2 * TIMEOUT_MS);
  cluster.hosts.find(({ id }) => id === owners[0])!.pause(pauseMs);
  const resumed = sleep(cluster, pauseMs + TIMEOUT_MS);
  const [deleted, touched] = await Promise.all([
    send("logout", { kind: "delete" }),
    send("touch", { kind: "expire", timeToLive: { ttlMs: MAX_PHASE_MS }, conditions: [] }),
  ]);
  for (const result of [deleted, touched])
    if (result?.kind === "failed")
      cluster.reportViolation(
        "unavailable_with_quorum",
        `a ${result === deleted ? "delete" : "touch"} without its first owner: ${result.message}`,
      );
  const again = await send("second login", put("new", "always"));
  await resumed;
  const read = await send("read", { kind: "read" });
  if (deleted?.kind !== "applied" || again?.kind !== "applied" || read?.kind !== "applied") return;
  cluster.marks.hit("delete failed over");
  if (!hasFoundValue(read))
    cluster.reportViolation(
      "later_write_hidden",
      "a delete removed a value that was written after its response",
    );
}

function put(text: string, condition: "always" | "ifAbsent"): ClientKeyOperation {
  return { kind: "put", value: utf8.encode(text), condition, timeToLive: undefined, keepsExpiry: false };
}

function hasFoundValue(result: ConditionalWriteResult | undefined): boolean {
  return result?.kind === "applied" && result.outcomes[0]!.before !== undefined;
}

function members({ hosts }: Cluster): SimulatedHost[] {
  return hosts.filter(({ node }) => node?.ring.isMember() === true);
}

/** Whether every member is running and considers all others up. */
function isHealthy(cluster: Cluster): boolean {
  return members(cluster).every(({ node }) =>
    node!.ring.current()!.members.every(({ id }) => node!.membership.isHealthy(id)),
  );
}

/** Sends a conditional write to a random member. Resolves to undefined if the client got no response. */
async function sendConditionalWrite(
  cluster: Cluster,
  requestId: string,
  key: string,
  operation: ClientKeyOperation,
  rng: SeededRandom,
  hosts = members(cluster),
): Promise<ConditionalWriteResult | undefined> {
  const host = rng.pick(hosts);
  const request = {
    bucket: BUCKET,
    key: utf8.encode(key),
    requestId,
    timeoutMs: TIMEOUT_MS,
  };
  const response = await callNode(
    cluster,
    host,
    {
      label: "change",
      timeoutMs: TIMEOUT_MS,
      clientTimeoutMs: 3 * TIMEOUT_MS,
      invoke: (node) => node.conditionalWrite({ ...request, operations: [operation] }),
    },
    rng.fork("link"),
  );
  return response.kind === "response" ? response.result : undefined;
}

function sleep({ loop }: Cluster, durationMs: number): Promise<void> {
  return new Promise((resolve) => loop.after(durationMs, resolve));
}
