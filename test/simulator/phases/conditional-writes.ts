import type { ClientKeyOperation } from "../../../node/core/coordinator/key-operations.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import { partitionOf, positionOf, redisBucket } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import type { SeededRandom } from "../world/seeded-random.ts";
import { simulatedHash } from "../world/simulated-hash.ts";
import type { SimulatedHost } from "../world/simulated-host.ts";
import { reconnect, removeLimits } from "./settle.ts";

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
  await cluster.complete("the conditional writes", run(cluster, cluster.random.fork("decide")));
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
      await cluster.sleep(clientRng.between(0, WINDOW_MS));
      return sendConditionalWrite(cluster, `count.${i}`, "counter", increment(1n), clientRng);
    }),
  );
  // Without a response, it is unknown whether the increment was applied.
  if (results.some((result) => result?.kind !== "applied")) return;
  const counts = results.map(
    (result) => result?.kind === "applied" && String(result.outcomes[0]!.after?.value),
  );
  if (new Set(counts).size < results.length)
    cluster.reportViolation("increment_lost", "two increments returned the same count");
  const last = await sendConditionalWrite(cluster, "count.last", "counter", increment(0n), rng.fork("last"));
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
      await cluster.sleep(clientRng.between(0, WINDOW_MS));
      return sendConditionalWrite(cluster, `${key}.${i}`, key, put(`holder ${i}`, "ifAbsent"), clientRng);
    }),
  );
  const winners = results.filter(hasCreated).length;
  if (winners > 0) cluster.marks.hit("key created during link failures");
  if (winners > 1) cluster.reportViolation("key_created_twice", `${winners} clients created ${key}`);
  cluster.network.heal();
}

/**
 * The conditional delete phase, on a healthy cluster. Of concurrent deletes, only one may find the value. A
 * delete and a concurrent touch must also succeed while the key's first owner is paused, and must not run again
 * when it resumes.
 */
export function checkConditionalDeletes(cluster: Cluster): Promise<void> {
  const rng = cluster.random.fork("conditional deletes");
  return whenHealthy(cluster, async () => {
    await checkDeleteRace(cluster, rng.fork("race"));
    await checkDeleteFailover(cluster, rng.fork("failover"));
  });
}

async function whenHealthy(cluster: Cluster, check: () => Promise<void>): Promise<void> {
  const { loop } = cluster;
  await removeLimits(cluster);
  await reconnect(cluster);
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isHealthy(cluster));
  if (isHealthy(cluster)) await cluster.complete("the conditional writes", check());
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
  const { ring } = cluster.members[0]!.node!;
  const owners = ownersOf(cluster, "session");
  const { readQuorum, writeQuorum } = cluster.scenario;
  if (owners.length <= Math.max(2, readQuorum, writeQuorum) || ring.current()!.change !== null) return;
  const others = cluster.members.filter(({ id }) => id !== owners[0]);
  const send = (id: string, operation: ClientKeyOperation) =>
    sendConditionalWrite(cluster, `session.${id}`, "session", operation, rng.fork(id), others);
  if ((await send("login", put("old", "always")))?.kind !== "applied") return;
  const pauseMs = rng.between(0.6 * TIMEOUT_MS, 2 * TIMEOUT_MS);
  cluster.hosts.find(({ id }) => id === owners[0])!.pause(pauseMs);
  const resumed = cluster.sleep(pauseMs + TIMEOUT_MS);
  const [deleted, touched] = await Promise.all([
    send("logout", { kind: "delete" }),
    send("touch", { kind: "expire", type: undefined, timeToLive: { ttlMs: MAX_PHASE_MS }, conditions: [] }),
  ]);
  for (const result of [deleted, touched])
    if (result?.kind === "failed")
      cluster.reportViolation(
        "unavailable_with_quorum",
        `a ${result === deleted ? "delete" : "touch"} without its first owner: ${result.message}`,
      );
  const again = await send("second login", put("new", "always"));
  await resumed;
  const read = await send("read", { kind: "read", type: undefined });
  if (deleted?.kind !== "applied" || again?.kind !== "applied" || read?.kind !== "applied") return;
  cluster.marks.hit("delete failed over");
  if (!hasFoundValue(read))
    cluster.reportViolation(
      "later_write_hidden",
      "a delete removed a value that was written after its response",
    );
}

/**
 * The contested counter phase. The first owner of a counter is paused or cut off from the second, so that both
 * execute its increments. Each acknowledged increment must count once, and any other at most once.
 */
export async function checkContestedCounters(cluster: Cluster): Promise<void> {
  await whenHealthy(cluster, () => contestCounter(cluster, cluster.random.fork("contested counter")));
  await checkContestedIntegers(cluster);
}

async function contestCounter(cluster: Cluster, rng: SeededRandom): Promise<void> {
  const owners = ownersOf(cluster, "views").map((owner) => cluster.hosts.find(({ id }) => id === owner)!);
  const [first, second] = owners;
  if (first === undefined || second === undefined || owners.length < 3) return;
  const send = (id: string, operation: ClientKeyOperation, hosts?: SimulatedHost[]) =>
    sendConditionalWrite(cluster, `views.${id}`, "views", operation, rng.fork(id), hosts);
  const isAcknowledged = async (id: string, operation: ClientKeyOperation, hosts?: SimulatedHost[]) =>
    (await send(id, operation, hosts))?.kind === "applied";
  const startsAtOne = rng.below(2) === 0;
  if (startsAtOne && !(await isAcknowledged("set", put("1", "always")))) return;
  const acknowledged = [Promise.resolve(startsAtOne)];

  const bursts = 8;
  const burstMs = TIMEOUT_MS / 2;
  if (rng.below(2) === 0) {
    cluster.network.block(first.id, second.id);
    cluster.network.block(second.id, first.id);
    await cluster.sleep(rng.between(0, 2 * TIMEOUT_MS));
  } else cluster.loop.after(rng.between(0, WINDOW_MS), () => first.pause(rng.between(2, bursts) * burstMs));
  const touch = { kind: "expire", type: undefined, timeToLive: { ttlMs: 0 }, conditions: [] } as const;
  for (let burst = 0; burst < bursts; burst++) {
    for (const host of [first, second]) {
      const digit = acknowledged.length;
      if (rng.below(4) === 0) void send(`touch.${burst}.${host.id}`, touch, [host]);
      else acknowledged.push(isAcknowledged(`add.${digit}`, increment(4n ** BigInt(digit)), [host]));
    }
    await cluster.sleep(burstMs);
  }
  const results = await Promise.all(acknowledged);
  cluster.network.heal();
  await checkTotal(cluster, "views", results, rng.fork("read"));
}

/**
 * Two owners that are cut off from each other both create a key with an integer,
 * which is stored as a counter. At most one create may succeed.
 */
function checkContestedIntegers(cluster: Cluster): Promise<void> {
  return whenHealthy(cluster, async () => {
    for (const [race, contest] of [
      contestRateLimit,
      contestRateLimit,
      contestRateLimit,
      contestLock,
      contestField,
    ].entries()) {
      const key = `integer-${race}`;
      const owners = ownersOf(cluster, key).map((owner) => cluster.hosts.find(({ id }) => id === owner)!);
      if (owners.length < 3) return;
      cluster.network.block(owners[0]!.id, owners[1]!.id);
      cluster.network.block(owners[1]!.id, owners[0]!.id);
      await cluster.sleep(2 * TIMEOUT_MS);
      const created = await contest(cluster, key, owners, cluster.random.fork("contested integers", race));
      const winners = created.filter(hasCreated).length;
      if (winners > 1) cluster.reportViolation("key_created_twice", `${winners} clients created ${key}`);
    }
  });
}

type Results = (ConditionalWriteResult | undefined)[];

/** Clients create a counter and increment it, in one write or in two. Returns the results of the creates. */
async function contestRateLimit(
  cluster: Cluster,
  key: string,
  owners: readonly SimulatedHost[],
  rng: SeededRandom,
): Promise<Results> {
  const clients = 12;
  const windowMs = rng.skewed(1, WINDOW_MS);
  const transactionShare = rng.pick([0, 0.5, 1]);
  // A create that is withdrawn takes its value with it, even if another client has incremented it since.
  const initial = transactionShare === 1 ? 4n ** BigInt(clients) : 0n;
  const created: Results = [];
  const acknowledged = await Promise.all(
    Array.from({ length: clients }, async (_, digit) => {
      const clientRng = rng.fork("client", digit);
      const send = (id: string, operations: ClientKeyOperation[]) =>
        sendConditionalWrite(cluster, `${key}.${digit}.${id}`, key, operations, clientRng.fork(id), [
          owners[digit % 2]!,
        ]);
      const [create, add] = [put(String(initial), "ifAbsent"), increment(4n ** BigInt(digit))];
      await cluster.sleep(clientRng.between(0, windowMs));
      const isTransaction = clientRng.chance(transactionShare);
      const result = await send("create", isTransaction ? [create, add] : [create]);
      created.push(result);
      return (isTransaction ? result : await send("add", [add]))?.kind === "applied";
    }),
  );
  cluster.network.heal();
  const hasInitial = initial > 0n && acknowledged.includes(true);
  await checkTotal(cluster, key, [...acknowledged, hasInitial], rng.fork("read"));
  return created;
}

/** Each owner tries to take a lock with its own number, and then extends it. Unless a create failed, the winner's must remain. */
async function contestLock(
  cluster: Cluster,
  key: string,
  owners: readonly SimulatedHost[],
  rng: SeededRandom,
): Promise<Results> {
  const runMs = rng.skewed(0.1, 5);
  // The second owner is slow, so that the winner can extend the lock between the other's write and second read.
  for (let step = 0; step < 16; step++)
    cluster.loop.after(step * (WINDOW_MS + runMs), () => owners[1]!.pause(WINDOW_MS));
  const created = await Promise.all(
    owners.slice(0, 2).map(async (host, i) => {
      const clientRng = rng.fork("client", i);
      if (i === 0) await cluster.sleep(clientRng.between(0, 4 * WINDOW_MS));
      const send = (id: string, operation: ClientKeyOperation) =>
        sendConditionalWrite(cluster, `${key}.${i}.${id}`, key, operation, clientRng.fork(id), [host]);
      const result = await send("create", put(String(i), "ifAbsent"));
      for (let extension = 0; hasCreated(result) && extension < 16; extension++) {
        await cluster.sleep(clientRng.between(0, WINDOW_MS));
        await send(`extend.${extension}`, {
          kind: "expire",
          type: undefined,
          timeToLive: { ttlMs: MAX_PHASE_MS },
          conditions: [],
        });
      }
      return result;
    }),
  );
  cluster.network.heal();
  const winner = created.findIndex(hasCreated);
  if (winner === -1 || created.some((result) => result?.kind !== "applied")) return created;
  const value = await readText(cluster, key, rng.fork("read"));
  if (value !== undefined && value !== String(winner))
    cluster.reportViolation(
      "key_created_twice",
      `client ${winner} created ${key}, but its value is "${value}"`,
    );
  return created;
}

/** Like `contestRateLimit` with `HSETNX` and `HINCRBY` in one write. Both owners may create a field. */
async function contestField(
  cluster: Cluster,
  key: string,
  owners: readonly SimulatedHost[],
  rng: SeededRandom,
): Promise<Results> {
  const send = (id: string, operations: ClientKeyOperation[], hosts?: SimulatedHost[]) =>
    sendConditionalWrite(cluster, `${key}.${id}`, key, operations, rng.fork(id), hosts);
  const field = { type: "hash", timeToLive: undefined } as const;
  const operations: ClientKeyOperation[] = [
    { ...field, kind: "putElements", elements: [{ name: "hits", value: "0" }], isIfAbsent: true },
    { ...field, kind: "incrementField", name: "hits", amount: "1" },
  ];
  const results = await Promise.all(owners.slice(0, 2).map((host) => send(host.id, operations, [host])));
  cluster.network.heal();
  const read = await send("read", [{ kind: "readElements", type: "hash", names: ["hits"] }]);
  if (read?.kind !== "applied" || results.some((result) => result?.kind !== "applied")) return [];
  const total = read.outcomes[0]!.elements.get("hits");
  if (total !== "2") cluster.reportViolation("increment_lost", `a field is ${total} after 2 increments`);
  return [];
}

/** Each write has its own digit of the total in base 4, which shows how often it counted. */
async function checkTotal(
  cluster: Cluster,
  key: string,
  acknowledged: readonly boolean[],
  rng: SeededRandom,
): Promise<void> {
  const value = await readText(cluster, key, rng);
  if (value === undefined) return;
  cluster.marks.hit("counter incremented by two owners");
  const total = BigInt(value);
  for (const [digit, wasAcknowledged] of acknowledged.entries()) {
    const count = Number((total >> BigInt(2 * digit)) & 3n);
    if (count > 1 || (count === 0 && wasAcknowledged))
      cluster.reportViolation(
        "increment_lost",
        `write ${digit} to the counter ${key} counted ${count} times`,
      );
  }
}

/** Returns undefined if the read failed, and an empty string if the key has no value. */
async function readText(cluster: Cluster, key: string, rng: SeededRandom): Promise<string | undefined> {
  const read = await sendConditionalWrite(cluster, `${key}.read`, key, { kind: "read", type: "string" }, rng);
  return read?.kind === "applied" ? new TextDecoder().decode(read.outcomes[0]!.before?.value) : undefined;
}

function ownersOf(cluster: Cluster, key: string): readonly NodeId[] {
  const { ring } = cluster.members[0]!.node!;
  const position = positionOf({ bucket: BUCKET, key: utf8.encode(key) }, simulatedHash);
  return ring.routes(partitionOf(position, ring.current()!.parameters.partitions)).read.owners;
}

function increment(amount: bigint): ClientKeyOperation {
  return { kind: "increment", type: "string", amount: String(amount) };
}

function put(text: string, condition: "always" | "ifAbsent"): ClientKeyOperation {
  return {
    kind: "put",
    type: undefined,
    value: utf8.encode(text),
    condition,
    timeToLive: undefined,
    keepsExpiry: false,
  };
}

function hasCreated(result: ConditionalWriteResult | undefined): boolean {
  return result?.kind === "applied" && result.outcomes[0]!.isApplied;
}

function hasFoundValue(result: ConditionalWriteResult | undefined): boolean {
  return result?.kind === "applied" && result.outcomes[0]!.before !== undefined;
}

/** Whether every member is running and considers all others up. */
function isHealthy(cluster: Cluster): boolean {
  return cluster.members.every(({ node }) =>
    node!.ring.current()!.members.every(({ id }) => node!.membership.isHealthy(id)),
  );
}

/** Sends a conditional write to a random member. Resolves to undefined if the client got no response. */
async function sendConditionalWrite(
  cluster: Cluster,
  requestId: string,
  key: string,
  operations: ClientKeyOperation | ClientKeyOperation[],
  rng: SeededRandom,
  hosts = cluster.members,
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
      invoke: (node) =>
        node.conditionalWrite({
          ...request,
          options: { r: undefined, w: undefined, pr: undefined, pw: undefined, timeoutMs: TIMEOUT_MS },
          operations: [operations].flat(),
        }),
    },
    rng.fork("link"),
  );
  return response.kind === "response" ? response.result : undefined;
}

type ConditionalWriteResult = Awaited<
  ReturnType<NonNullable<Cluster["hosts"][number]["node"]>["conditionalWrite"]>
>;
