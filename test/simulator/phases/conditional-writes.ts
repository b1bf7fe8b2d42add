import type {
  ConditionalOperation,
  ConditionalWriteResult,
} from "../../../node/core/coordinator/conditional-write.ts";
import { redisBucket } from "../../../node/core/ring/ring.ts";
import type { Cluster } from "../cluster.ts";
import { callNode } from "../workload/client-link.ts";
import type { SeededRandom } from "../world/seeded-random.ts";

const TIMEOUT_MS = 2_000;
const MAX_PHASE_MS = 120_000;
const WINDOW_MS = 60;
const RACES = 4;
const RACERS = 3;
const utf8 = new TextEncoder();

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
  if (results.some((result) => result?.kind !== "changed")) return;
  const last = await sendConditionalWrite(
    cluster,
    "count.last",
    "counter",
    { kind: "add", amount: "0" },
    rng.fork("last"),
  );
  if (last?.kind !== "changed") return;
  cluster.marks.hit("counter incremented concurrently");
  const total = new TextDecoder().decode(last.after);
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
      const value = utf8.encode(`holder ${i}`);
      return sendConditionalWrite(
        cluster,
        `${key}.${i}`,
        key,
        { kind: "create", value, timeToLive: undefined },
        clientRng,
      );
    }),
  );
  const winners = results.filter((result) => result?.kind === "changed" && result.isWritten).length;
  if (winners > 0) cluster.marks.hit("key created during link failures");
  if (winners > 1) cluster.reportViolation("key_created_twice", `${winners} clients created ${key}`);
  cluster.network.heal();
}

/** Sends a conditional write to a random member. Resolves to undefined if the client got no response. */
async function sendConditionalWrite(
  cluster: Cluster,
  requestId: string,
  key: string,
  operation: ConditionalOperation,
  rng: SeededRandom,
): Promise<ConditionalWriteResult | undefined> {
  const host = rng.pick(cluster.hosts.filter(({ node }) => node?.ring.isMember() === true));
  const request = {
    bucket: utf8.encode(redisBucket(0)),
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
      invoke: (node) => node.conditionalWrite({ ...request, change: operation }),
    },
    rng.fork("link"),
  );
  return response.kind === "response" ? response.result : undefined;
}

function sleep({ loop }: Cluster, durationMs: number): Promise<void> {
  return new Promise((resolve) => loop.after(durationMs, resolve));
}
