import type { Change, ChangeResult } from "../../../node/core/coordinator/conditional-write.ts";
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
export async function decide(cluster: Cluster): Promise<void> {
  const { loop, random } = cluster;
  const luck = random.fork("decide");
  let isDone = false;
  void run(cluster, luck).finally(() => (isDone = true));
  await loop.runUntil(loop.nowMs + MAX_PHASE_MS, () => isDone);
}

async function run(cluster: Cluster, luck: SeededRandom): Promise<void> {
  await count(cluster, luck.fork("count"));
  for (let race = 0; race < RACES; race++) await raceFor(cluster, `lock-${race}`, luck.fork("race", race));
  cluster.network.heal();
}

async function count(cluster: Cluster, luck: SeededRandom): Promise<void> {
  const outcomes = await Promise.all(
    Array.from({ length: 4 + luck.below(6) }, async (_, i) => {
      const own = luck.fork("client", i);
      await sleep(cluster, own.between(0, WINDOW_MS));
      return change(cluster, `count.${i}`, "counter", { kind: "add", amount: "1" }, own);
    }),
  );
  // Without a response, it is unknown whether the increment was applied.
  if (outcomes.some((outcome) => outcome?.kind !== "changed")) return;
  const last = await change(
    cluster,
    "count.last",
    "counter",
    { kind: "add", amount: "0" },
    luck.fork("last"),
  );
  if (last?.kind !== "changed") return;
  cluster.marks.hit("counted by many");
  const counted = new TextDecoder().decode(last.after);
  if (counted !== String(outcomes.length))
    cluster.violated("increment_lost", `${outcomes.length} clients have counted to ${counted}`);
}

async function raceFor(cluster: Cluster, key: string, luck: SeededRandom): Promise<void> {
  const nodes = cluster.hosts.map(({ id }) => id);
  for (let links = luck.below(2 * nodes.length); links > 0; links--) {
    const [from, to] = [luck.pick(nodes), luck.pick(nodes)];
    if (from !== to) cluster.network.block(from, to);
  }
  cluster.loop.after(luck.between(0, TIMEOUT_MS), () => cluster.network.heal());
  const outcomes = await Promise.all(
    Array.from({ length: RACERS }, async (_, i) => {
      const own = luck.fork("client", i);
      await sleep(cluster, own.between(0, WINDOW_MS));
      const value = utf8.encode(`holder ${i}`);
      return change(cluster, `${key}.${i}`, key, { kind: "create", value, timeToLive: undefined }, own);
    }),
  );
  const holders = outcomes.filter((outcome) => outcome?.kind === "changed" && outcome.isWritten).length;
  if (holders > 0) cluster.marks.hit("key created while links break");
  if (holders > 1) cluster.violated("two_holders", `${holders} clients have created ${key}`);
  cluster.network.heal();
}

/** Sends a conditional write to a random member. Resolves to undefined if the client got no response. */
async function change(
  cluster: Cluster,
  requestId: string,
  key: string,
  what: Change,
  luck: SeededRandom,
): Promise<ChangeResult | undefined> {
  const host = luck.pick(cluster.hosts.filter(({ node }) => node?.ring.isMember() === true));
  const asked = {
    bucket: utf8.encode(redisBucket(0)),
    key: utf8.encode(key),
    requestId,
    timeoutMs: TIMEOUT_MS,
  };
  const answer = await callNode(
    cluster,
    host,
    {
      what: "change",
      timeoutMs: TIMEOUT_MS,
      patienceMs: 3 * TIMEOUT_MS,
      invoke: (node) => node.change({ ...asked, change: what }),
    },
    luck.fork("link"),
  );
  return answer.kind === "answer" ? answer.outcome : undefined;
}

function sleep({ loop }: Cluster, durationMs: number): Promise<void> {
  return new Promise((resolve) => loop.after(durationMs, resolve));
}
