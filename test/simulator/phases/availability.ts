import type { PutRequest, RequestError, RequestOptions } from "../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import { partitionOf, positionOf, redisBucket, type Ring } from "../../../node/core/ring/ring.ts";
import { defaultSettings } from "../../../node/core/settings.ts";
import { decodeValidRecord } from "../checkers/valid-record.ts";
import type { Cluster } from "../cluster.ts";
import { generateChange } from "../faults/ring-changer.ts";
import { BUCKET, LATEST_BUCKET } from "../workload/bucket.ts";
import { callNode } from "../workload/client-link.ts";
import { encodeValue } from "../workload/written-value.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SeededRandom } from "../../support/seeded-random.ts";
import { type DatabaseFile, toRowKey } from "../../support/virtual/world/simulated-disk.ts";
import { simulatedHash } from "../../support/virtual/world/simulated-hash.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { convergenceLimitMs } from "./converge.ts";
import { reconnect, removeLimits } from "./settle.ts";

/**
 * The availability phase: checks that requests succeed during a stable outage whenever a quorum is reachable.
 */

/** Exceeds the documented 3 s that it takes to detect an unresponsive node. */
const DETECTION_MS = 4_000;
/** Exceeds the 1 s between a node's checks of a recovering peer. */
const RECOVERY_NEWS_MS = 2_000;
const MAX_STEP_MS = 20_000;
const POLL_MS = 250;
const KEYS_PER_OUTAGE = 16;
const YEAR_MS = 365 * 86_400_000;
const utf8 = new TextEncoder();

const DEFAULTS: RequestOptions = {
  r: undefined,
  w: undefined,
  pr: undefined,
  pw: undefined,
  timeoutMs: defaultSettings.requestTimeoutMs,
};

const REDIS_BUCKET = utf8.encode(redisBucket(0));
const BUCKET_KINDS = [
  { bucket: BUCKET, timeToLive: undefined },
  { bucket: BUCKET, timeToLive: { ttlMs: YEAR_MS, maxAgeMs: 2 * YEAR_MS } },
  { bucket: utf8.encode(LATEST_BUCKET), timeToLive: undefined },
  { bucket: REDIS_BUCKET, timeToLive: undefined },
];

interface AcknowledgedPut {
  readonly id: string;
  readonly position: Uint8Array;
}

/**
 * The availability invariant: once failure detection has settled, a put with default quorums does not fail as
 * long as the receiving node can reach W writable members. The same holds for a delete with a context, for a
 * get with R reachable members that are not recovering, and for a renewal with both. Those two need `pr=0` if no
 * owner may be among them.
 *
 * The faults of the main phase overlap and end within seconds, so no request can be required to succeed
 * there. Here one outage at a time starts at some step of a ring change and lasts until all requests have
 * finished. The check uses only the injected faults, the member list, each member's own word that it is
 * recovering, and the response. Afterwards the change is completed or canceled, every recovery must end, and every
 * acknowledged put must remain on W nodes until W owners have it.
 */
export async function checkAvailability(cluster: Cluster): Promise<void> {
  await removeLimits(cluster, { keepsDistances: true });
  for (let round = 1; round <= (cluster.changesRing ? 2 : 1) && cluster.violations.length === 0; round++) {
    const random = cluster.random.fork("availability", round);
    await reconnect(cluster);
    if (cluster.changesRing) await advanceRingChange(cluster, `outage-${round}`, random.fork("change"));
    const outage = generateOutage(cluster, random.fork("outage"));
    await outage.begin();
    const acknowledged: AcknowledgedPut[] = [];
    let running = KEYS_PER_OUTAGE;
    for (let i = 0; i < KEYS_PER_OUTAGE; i++) {
      const key = `outage.${round}.${i}`;
      // The simulator's nodes remember only a few promises. Rounds for more keys could keep evicting each other.
      const isConditional = cluster.scenario.conditional !== undefined && i < cluster.settings.maxPromises;
      void exerciseKey(cluster, { key, isConditional, outage, acknowledged }, random.fork(key)).finally(
        () => (running -= 1),
      );
    }
    await cluster.loop.runUntil(cluster.loop.nowMs + MAX_STEP_MS, () => running === 0);
    outage.end();
    if (random.fork("cancel").chance(0.5)) cancelChange(cluster);
    await checkHandoff(cluster, acknowledged);
  }
}

function latestRing(cluster: Cluster): Ring | undefined {
  return cluster.hostsByActiveRing()[0]?.node?.ring.current();
}

/** Starts a ring change and runs it to a random step. Sometimes only some nodes have learned of that step. */
async function advanceRingChange(cluster: Cluster, changeId: string, random: SeededRandom): Promise<void> {
  const { loop, hosts } = cluster;
  const node = random.pick(cluster.members).node!;
  const change = generateChange(cluster, node.ring.current()!, random);
  if (change === undefined) return;
  let isRejected = false;
  void node.ringChanges.submit({ ...change, changeId }).then(({ kind }) => (isRejected = kind !== "decided"));
  const waitForPhase = (phase: string | undefined): Promise<unknown> =>
    loop.runUntil(
      loop.nowMs + MAX_STEP_MS,
      () =>
        isRejected ||
        hosts.some((host) => {
          const ring = host.node?.ring.current();
          return ring !== undefined && ring.epoch > change.epoch && ring.change?.phase === phase;
        }),
    );
  const step = random.pick(["transfer", "transfer", "cutover", "cutover", "ended", "canceled"]);
  await waitForPhase("transfer");
  if (step === "canceled") cancelChange(cluster);
  if (step !== "transfer") await waitForPhase(step === "cutover" ? step : undefined);
  await loop.runUntil(loop.nowMs + random.pick([0, 5, 200]));
}

function cancelChange(cluster: Cluster): void {
  for (const { node } of cluster.members) {
    const change = node!.ring.current()!.change;
    if (change?.phase === "transfer") void node!.ringChanges.cancel(change.changeId);
  }
}

/** Puts and gets a new key through one member, then renews it, deletes it or leaves it as it is. */
async function exerciseKey(
  cluster: Cluster,
  {
    key,
    isConditional,
    outage,
    acknowledged,
  }: { key: string; isConditional: boolean; outage: Outage; acknowledged: AcknowledgedPut[] },
  random: SeededRandom,
): Promise<void> {
  const candidates = cluster.members;
  if (candidates.length === 0) return;
  const host = random.pick(candidates);
  const { readQuorum: r, writeQuorum: w } = cluster.scenario;
  const { bucket, timeToLive } = random.pick(BUCKET_KINDS);
  const common = { bucket, key: utf8.encode(key), requestId: key, attempt: 1, options: DEFAULTS };
  const send = <T extends { kind: string }>(
    operation: string,
    needs: Request<T>["needs"],
    invoke: (node: DynamoNode) => Promise<T | RequestError>,
  ) =>
    request(cluster, { host, outage, label: `${operation} ${key}`, needs, invoke }, random.fork(operation));

  const value = encodeValue({ id: key, key, observedIds: [] }, 0);
  if (isConditional) return createKey(cluster, { host, outage, common }, random);
  // A put without a context reads first, but must not need that read.
  const context = random.fork("context").pick([undefined, new Uint8Array(0)]);
  const ownersOf = bucket === REDIS_BUCKET ? positionOf(common, simulatedHash) : undefined;
  const put = await send("put", { r: 0, w, ownersOf }, (node) =>
    execute(node, { op: "put", ...common, value, contentType: "", context, timeToLive }),
  );
  const position = positionOf(common, simulatedHash);
  // A ring change can continue during the request, so an owner must be reachable before and after it.
  const keepsOwner = cluster.hostsByActiveRing().every(({ node }) => {
    const { writeSets } = node!.ring.routes(partitionOf(position, cluster.scenario.partitions));
    return writeSets.every(({ owners }) =>
      owners.some((id) => outage.canReach(host.id, id) && outage.isIntact(id)),
    );
  });
  const reading = { ...common, options: { ...DEFAULTS, pr: keepsOwner ? undefined : 0 } };
  await send("get", { r, w: 0 }, (node) => execute(node, { op: "get", ...reading }));
  if (put === undefined) return;
  if (timeToLive !== undefined) {
    await send("renew", { r, w }, (node) =>
      execute(node, { op: "renew", ...reading, ttlMs: timeToLive.maxAgeMs }),
    );
  } else if (random.chance(0.25)) {
    const deletion = { ...common, requestId: `${key}.delete`, context: put.context };
    await send("delete", { r: 0, w }, (node) => execute(node, { op: "delete", ...deletion }));
  } else acknowledged.push({ id: key, position });
}

/**
 * C5: a conditional put succeeds if the node reaches a majority of the owners, in each replica set, that are writable,
 * are not recovering, and reach each other.
 */
async function createKey(
  cluster: Cluster,
  {
    host,
    outage,
    common,
  }: { host: SimulatedHost; outage: Outage; common: Omit<PutRequest, "value" | "contentType" | "context"> },
  random: SeededRandom,
): Promise<void> {
  const { partitions, readQuorum, writeQuorum } = cluster.scenario;
  const { ring } = host.node!;
  const { writeSets, writeOwners } = ring.routes(partitionOf(positionOf(common, simulatedHash), partitions));
  const reachable = writeOwners.filter(
    (id) => outage.canReach(host.id, id) && outage.isWritable(id) && outage.isIntact(id),
  );
  const voters = reachable.filter((id) => reachable.every((other) => outage.canReach(id, other)));
  const hasMajority = writeSets.every(({ owners }) => {
    const needed = Math.min(
      owners.length,
      Math.max(Math.floor(owners.length / 2) + 1, readQuorum, writeQuorum),
    );
    return owners.filter((id) => voters.includes(id)).length >= needed;
  });
  const digest = ring.hash();
  const label = `conditional put ${common.requestId}`;
  const put = { ...common, value: utf8.encode(label), contentType: "", context: undefined };
  const invoke = (node: DynamoNode) => execute(node, { op: "put", ...put, precondition: { kind: "absent" } });
  const call = { label, timeoutMs: DEFAULTS.timeoutMs!, clientTimeoutMs: MAX_STEP_MS, invoke };
  const response = await callNode(cluster, host, call, random);
  // The side may have continued a ring change, which can give the key other owners.
  const isSameRing = [host.id, ...voters].every((id) => cluster.host(id).node?.ring.hash() === digest);
  if (!hasMajority || !isSameRing || response.kind !== "response") return;
  cluster.marks.hit("conditional request with a majority during an outage");
  if (response.result.kind === "written") return;
  const { code, message } = response.result;
  const location = `on ${host.id.slice(-2)}, ${outage.description}`;
  cluster.reportViolation("unavailable_with_quorum", `${label} ${location}: ${code}: ${message}`);
}

interface Request<T> {
  readonly host: SimulatedHost;
  readonly outage: Outage;
  readonly label: string;
  /**
   * How many members must be reachable (`r`) and writable (`w`) for the request to be required to succeed. In
   * a Redis database, a put counts only the owners of its position (docs/guarantees.md).
   */
  readonly needs: { readonly r: number; readonly w: number; readonly ownersOf?: Uint8Array | undefined };
  readonly invoke: (node: DynamoNode) => Promise<T | RequestError>;
}

/** Sends one request and checks the invariant. Resolves to undefined if the request failed. */
async function request<T extends { kind: string }>(
  cluster: Cluster,
  { host, outage, label, needs, invoke }: Request<T>,
  random: SeededRandom,
): Promise<Exclude<T, RequestError> | undefined> {
  const hasQuorum = (): boolean => {
    const ids = host.node!.ring.current()!.members.map(({ id }) => id);
    const reachable = ids.filter((id) => outage.canReach(host.id, id));
    const writable = reachable.filter(outage.isWritable);
    const { ownersOf } = needs;
    const sets = ownersOf
      ? host.node!.ring.routes(partitionOf(ownersOf, cluster.scenario.partitions)).writeSets
      : [];
    if (sets.some(({ owners }) => owners.filter((id) => writable.includes(id)).length < needs.w))
      return false;
    const readable = reachable.filter(outage.isIntact);
    return ids.includes(host.id) && readable.length >= needs.r && writable.length >= needs.w;
  };
  const hadQuorum = hasQuorum();
  const phase = host.node!.ring.current()!.change?.phase ?? "settled";
  const call = { label, timeoutMs: DEFAULTS.timeoutMs!, clientTimeoutMs: MAX_STEP_MS, invoke };
  const response = await callNode(cluster, host, call, random);
  if (response.kind !== "response") return undefined;
  const { result } = response;
  // A side with a majority may continue the ring change and so lose members during the request.
  const mustSucceed = hadQuorum && hasQuorum();
  if (mustSucceed && needs.r === 0) cluster.marks.hit(`write with a quorum during an outage, ring ${phase}`);
  if (result.kind !== "failed") return result as Exclude<T, RequestError>;
  const { code, message } = result as RequestError;
  if (mustSucceed && code !== "key_not_found") {
    const location = `on ${host.id.slice(-2)}, ring ${phase}, ${outage.description}`;
    cluster.reportViolation("unavailable_with_quorum", `${label} ${location}: ${code}: ${message}`);
  }
  return undefined;
}

/**
 * Waits until the ring is settled, no member is recovering, and W owners have each put. Until then, W nodes must have
 * it at all times.
 */
async function checkHandoff(cluster: Cluster, puts: readonly AcknowledgedPut[]): Promise<void> {
  const { loop, hosts, scenario } = cluster;
  const deadlineMs = loop.nowMs + convergenceLimitMs(scenario);
  for (; cluster.violations.length === 0; await loop.runUntil(loop.nowMs + POLL_MS)) {
    const [latest, outdated] = cluster.hostsByActiveRing();
    let isDone =
      outdated === undefined && latestRing(cluster)!.change === null && !cluster.members.some(isRecovering);
    for (const put of puts) {
      const partition = partitionOf(put.position, scenario.partitions);
      const { owners } = latest!.node!.ring.preferenceList(partition);
      const w = Math.min(scenario.writeQuorum, owners.length);
      const holders = hosts.filter(({ disk }) => holds(disk.data, put) || holds(disk.hints, put)).length;
      if (holders < w)
        return cluster.reportViolation(
          "acknowledged_before_durable",
          `${put.id} is on ${holders} nodes, w=${w}`,
        );
      if (owners.filter((id) => holds(cluster.host(id).disk.data, put)).length >= w) continue;
      isDone = false;
      if (loop.nowMs > deadlineMs)
        return cluster.reportViolation(
          "not_converged",
          `${put.id} has not reached ${w} owners after the outage`,
        );
    }
    if (isDone) return;
    if (loop.nowMs > deadlineMs)
      return cluster.reportViolation(
        "not_converged",
        "a ring change or a recovery did not end after the outage",
      );
  }
}

function isRecovering({ node }: SimulatedHost): boolean {
  return node?.recovery.isRecovering === true;
}

function holds(file: DatabaseFile, { position }: AcknowledgedPut): boolean {
  const row = file.rows.get(toRowKey(position));
  return row !== undefined && decodeValidRecord(row) !== undefined;
}

/**
 * A set of faults that is constant from `begin` to `end`, so that it is known which nodes can reach each
 * other.
 */
export interface Outage {
  readonly description: string;
  /** Resolves when the nodes have had the time to detect the faults. */
  readonly begin: () => Promise<void>;
  readonly end: () => void;
  readonly canReach: (from: NodeId, to: NodeId) => boolean;
  readonly isWritable: (node: NodeId) => boolean;
  /** False for a node whose recovery the outage has interrupted, as can happen to one that has just joined. */
  readonly isIntact: (node: NodeId) => boolean;
}

/**
 * Generates a network partition with up to three sides, dead nodes, full disks, broken links, or a
 * combination.
 */
function generateOutage(cluster: Cluster, random: SeededRandom): Outage {
  const { hosts, loop, network, scenario } = cluster;
  const ids = hosts.map(({ id }) => id);
  const sideCount = random.pick([1, 2, 2, 3]);
  const sides = new Map(ids.map((id) => [id, random.below(sideCount)]));
  const pickNodes = (probabilities: readonly number[]): NodeId[] => {
    const probability = random.pick(probabilities);
    return ids.filter(() => random.chance(probability));
  };
  const dead = pickNodes(sideCount === 1 ? [0, 0.3, 0.5] : [0, 0, 0.2]);
  const full = pickNodes(sideCount === 1 && dead.length === 0 ? [0, 0.6] : [0, 0, 0.3]);
  // A forwarded request needs a quorum at its coordinator, which is only guaranteed to reach the forwarding
  // node.
  const mayBreakLinks = full.length === 0 && Math.max(scenario.readQuorum, scenario.writeQuorum) <= 2;
  const brokenLinkRatio = mayBreakLinks ? random.pick([0, 0, 0.4]) : 0;
  const pairs = ids.flatMap((a, i) => ids.slice(i + 1).map((b) => [a, b] as const));
  const cut = pairs.filter(([a, b]) => sides.get(a) !== sides.get(b) || random.chance(brokenLinkRatio));
  const shortIds = (nodes: readonly NodeId[]): string => nodes.map((id) => id.slice(-2)).join("-");
  let recovering = hosts.filter(isRecovering);
  return {
    description: `dead [${shortIds(dead)}], full [${shortIds(full)}], cut [${cut.map(shortIds).join(" ")}]`,
    async begin() {
      for (const [a, b] of cut) {
        network.block(a, b);
        network.block(b, a);
      }
      for (const id of full) cluster.host(id).setReadOnly(true);
      cluster.recordDisruption("crash", dead);
      for (const id of dead) cluster.host(id).crash(random.pick(["kill", "power"]));
      const detectedMs = loop.nowMs + DETECTION_MS;
      await loop.runUntil(detectedMs - RECOVERY_NEWS_MS);
      recovering = recovering.filter(isRecovering);
      await loop.runUntil(detectedMs);
    },
    end() {
      network.heal();
      for (const id of full) cluster.host(id).setReadOnly(false);
      for (const id of dead) cluster.host(id).start();
    },
    canReach: (from, to) =>
      from === to || (!dead.includes(to) && !cut.some((pair) => pair.includes(from) && pair.includes(to))),
    isWritable: (node) => !full.includes(node),
    isIntact: (node) => !recovering.some(({ id }) => id === node),
  };
}
