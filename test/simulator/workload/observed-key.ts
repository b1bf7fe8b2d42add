import type {
  ReadResult,
  RenewResult,
  RequestOptions,
  WriteResult,
} from "../../../node/core/coordinator/types.ts";
import type { NodeId } from "../../../node/core/node-id.ts";
import type { DynamoNode } from "../../../node/core/node.ts";
import type { VisibleSibling } from "../../../node/core/version/kind.ts";
import { recordLimits } from "../../../node/core/version/limits.ts";
import { isEmptyVectorClock } from "../../../node/core/version/vector-clock.ts";
import { decodeContextClock } from "../checkers/contexts.ts";
import { checkDocument } from "../checkers/documents.ts";
import { readDurableRecords, rowKeyFor } from "../checkers/durable-records.ts";
import type { Allows } from "../checkers/excuses.ts";
import {
  type Attempt,
  checkRead,
  type Effect,
  type Finding,
  isAcknowledged,
  type KeyHistory,
  type Read,
  type Request,
  type Rules,
  type Span,
  View,
  type Write,
} from "../checkers/key-history.ts";
import { checkLww } from "../checkers/lww.ts";
import { checkValues } from "../checkers/values.ts";
import type { DataWorkload, Forgery } from "../checkers/verdicts.ts";
import type { Cluster } from "../cluster.ts";
import { hasFeature } from "../scenario.ts";
import { execute } from "../../support/virtual/world/execute.ts";
import type { SimulatedHost } from "../../support/virtual/world/simulated-host.ts";
import { bucketAndKey } from "./bucket.ts";
import { decodeValue } from "./written-value.ts";

type Workload = Exclude<DataWorkload, "conditional_writes">;
type Result = ReadResult | WriteResult | RenewResult;
type Parse = (siblings: readonly VisibleSibling[]) => Read["shown"];

const RULES: Record<Workload, Rules> = {
  registers: checkValues,
  items: checkValues,
  last_write_wins: checkLww,
  documents: checkDocument,
};

/** A put gives up on its read after a quarter of its timeout. */
const READ_SHARE = 0.2;
const FINAL_ATTEMPTS = 5;
const FINAL_TIMEOUT_MS = 8_000;
const FORGERIES_PER_KEY = 3;

/**
 * Records the history of one key as its clients see it, with the faults that touch each request, and has it judged
 * (checkers/key-history.ts). All instances for one key share that history.
 */
export class ObservedKey {
  readonly key: string;
  readonly history: KeyHistory;
  readonly #cluster: Cluster;
  readonly #workload: Workload;
  readonly #parse: Parse;
  /** How many of the reads have been judged, or undefined before the first check. */
  #judged: number | undefined;

  constructor(cluster: Cluster, key: string, workload: Workload, parse: Parse = parseValues) {
    const { scenario, allHosts, settings } = cluster;
    this.key = key;
    this.#cluster = cluster;
    this.#workload = workload;
    this.#parse = parse;
    const requests = workload === "documents" ? settings.maxLoggedRequests : recordLimits.attempts;
    const causes = {
      replicas: Math.min(scenario.replicas, allHosts.length),
      damage: undefined,
      lastLossMs: -1,
      hasLongVector: false,
      wasPurged: false,
      memory: { requests, markers: recordLimits.markers, idleMs: settings.documentIdleMs },
    };
    this.history = cluster.histories.get(key) ?? { writes: [], reads: [], causes };
    cluster.keys.add(key);
    cluster.histories.set(key, this.history);
    cluster.observedKeys.set(key, this);
  }

  /** Must be called before the first attempt is sent. */
  add(request: Request): Write {
    const write = { ...request, startMs: this.#cluster.loop.nowMs, attempts: [], runs: [] };
    this.history.writes.push(write);
    return write;
  }

  /** Passes a get to a node. `onRead` gets what the history has recorded of its response. */
  async get(node: DynamoNode, options: RequestOptions, onRead?: (read: Read) => void): Promise<ReadResult> {
    const startMs = this.#cluster.loop.nowMs;
    const countOwners = this.#watchOwners(this.#hostOf(node), options);
    const checkLost = this.#cluster.lostKeys.onRequest(this.key);
    const result = await execute(node, { op: "get", ...bucketAndKey(this.key), requestId: "", options });
    if (result.kind === "failed" && result.code === "key_lost") checkLost();
    if (result.kind === "failed") return result;
    // A node that admits to having asked too few owners is not excused by that.
    const owners = Math.max(result.ownersResponded, countOwners({ mayGiveUp: false }).read);
    // Only a context tells a key without a record from one that was deleted, and a document has none.
    const hasNoRecord =
      result.context !== undefined && isEmptyVectorClock(decodeContextClock(result.context));
    const isUnconfirmedMiss = hasNoRecord && result.ownersResponded === 0 && options.pr !== 0;
    const read = {
      ...this.#toRead(result.siblings, spanOnAll(this.#cluster, startMs), owners),
      isUnconfirmedMiss,
    };
    this.history.reads.push(read);
    onRead?.(read);
    return result;
  }

  /**
   * Takes what the consumer of a change feed has after a page with `caughtUp`. That must pass as a read that sees every
   * write of a majority. Returns the check, to be called in the end.
   * @param sinceMs when its cursor began
   */
  observeCopy(siblings: readonly VisibleSibling[], span: Span, sinceMs: number): () => void {
    const { verdicts, majority, scenario } = this.#cluster;
    const owners = Math.max(majority, scenario.readQuorum, scenario.writeQuorum);
    const read = this.#toRead(siblings, span, this.history.causes.replicas - owners + 1);
    return () => {
      const history = { ...this.history, causes: { ...this.history.causes } };
      this.#recordCauses(history.causes, [{ startMs: sinceMs, endMs: span.endMs }]);
      verdicts.judge(this.key, (allows) => {
        const { detail } = checkRead(new View(history, read, allows), RULES[this.#workload]) ?? {};
        const where = `in a consumer's copy at ${span.endMs.toFixed(3)}`;
        return detail === undefined
          ? undefined
          : { kind: "feed_missed_write", detail: `${where}, ${detail}` };
      });
    };
  }

  /** Records an attempt that `send` passes to this node. It ends with its response, or with the process. */
  async attempt<T extends Result>(
    write: Write,
    { node, options, number }: { node: DynamoNode; options: RequestOptions; number: number },
    send: () => Promise<T>,
  ): Promise<T> {
    const cluster = this.#cluster;
    const [host, startMs] = [this.#hostOf(node), cluster.loop.nowMs];
    const countOwners = this.#watchOwners(host, options);
    const isolation = describeIsolation(host);
    const open = { startMs, endMs: Infinity, minOffsetMs: Infinity, maxOffsetMs: -Infinity };
    const unknown = {
      number,
      outcome: "unknown",
      readOwners: 0,
      writeOwners: 0,
      expiresAtMs: undefined,
    } as const;
    const index = write.attempts.push({ ...open, ...unknown }) - 1;
    const unsubscribe = host.onDeath(() => {
      write.attempts[index] = { ...cluster.spanOn([host.id], startMs), ...unknown };
    });
    const checkLost = cluster.lostKeys.onRequest(this.key);
    const result: Result = await send();
    if (result.kind === "failed" && result.code === "key_lost") checkLost();
    if (host.node !== node) return result as T;
    unsubscribe();
    const hasValues = this.#workload !== "documents" && write.kind !== "renewal";
    // The node that receives a put or delete of a value gives it its timestamp.
    const span = hasValues ? cluster.spanOn([host.id], startMs) : spanOnAll(cluster, startMs);
    const owners = countOwners({
      mayGiveUp: hasValues && (write.kind === "put" || write.context !== undefined),
    });
    // The first attempt of a write with a context reads nothing.
    const readOwners = write.context !== undefined && number === 1 ? 0 : owners.read;
    const read = result.kind === "read" ? this.#toRead(result.siblings, span, readOwners) : undefined;
    if (read !== undefined) this.history.reads.push(read);
    const hadToFail = owners.w > 1 && isolation !== undefined && isolation === describeIsolation(host);
    write.attempts[index] = {
      ...span,
      number,
      ...toOutcome(write, result, read, hadToFail),
      readOwners,
      writeOwners: owners.write,
      handoff: owners.write < owners.w ? { doneMs: Infinity, owners: owners.w } : undefined,
    };
    return result as T;
  }

  /**
   * Reads the key from all owners of a converged cluster, and judges that response and all earlier ones. `alsoCheck` is
   * another check of the final response, which forged ones must pass too.
   */
  async check(
    alsoCheck?: (
      siblings: readonly VisibleSibling[],
      read: Read,
    ) => (shown: Read["shown"], allows: Allows) => Finding | undefined,
  ): Promise<void> {
    const { verdicts, scenario } = this.#cluster;
    const { history, key } = this;
    const final = await readFromAllOwners(this.#cluster, key);
    if (final === undefined) return;
    const read = this.#toRead(final.siblings, final.span, Infinity);
    this.#recordCauses();
    const rules = (each: Read, allows: Allows): Finding | undefined => {
      const finding = checkRead(new View(history, each, allows), RULES[this.#workload]);
      const name = each.readOwners === Infinity ? "the final read" : `the read at ${each.endMs.toFixed(3)}`;
      return finding && { ...finding, detail: `in ${name}, ${finding.detail}` };
    };
    const other = alsoCheck?.(final.siblings, read);
    const checkFinal = (shown: Read["shown"]) => (allows: Allows) =>
      rules({ ...read, shown }, allows) ?? other?.(shown, allows);
    const isCorrect =
      history.reads
        .slice(this.#judged)
        .every((each) => verdicts.judge(key, (allows) => rules(each, allows))) &&
      verdicts.judge(key, checkFinal(read.shown));
    if (isCorrect && this.#judged === undefined && hasFeature(scenario, "default_quorums"))
      for (const [forgery, shown] of this.#forge(read.shown))
        verdicts.measure(this.#workload, forgery, checkFinal(shown));
    this.#judged = history.reads.length;
  }

  /**
   * Forges final responses: without something that was acknowledged, with something that is gone, or with an increment
   * twice. The latest candidate is the hardest to catch, and is always taken.
   */
  #forge(shown: Read["shown"]): [Forgery, Read["shown"]][] {
    const random = this.#cluster.random.fork("forgeries", this.key);
    const all = this.history.writes
      .filter(isAcknowledged)
      .flatMap((write) =>
        write.effects.filter(({ kind }) => kind !== "take").map((effect) => ({ write, effect })),
      );
    const forge = (
      forgery: Forgery,
      times: number,
      fits: (effect: Effect) => boolean,
    ): [Forgery, Read["shown"]][] => {
      const candidates = all.filter(({ effect }) => fits(effect));
      const chosen = [
        ...candidates.splice(-1),
        ...random.shuffled(candidates).slice(0, FORGERIES_PER_KEY - 1),
      ];
      return chosen.map(({ write, effect }) => {
        const forged = new Map(this.#workload === "last_write_wins" ? [] : shown);
        // A signature stands for its whole write.
        for (const { token } of effect.kind === "signature" ? write.effects : [effect])
          if (times === 0) forged.delete(token);
          else forged.set(token, times);
        return [forgery, forged];
      });
    };
    return [
      ...forge("dropped write", 0, ({ token }) => shown.has(token)),
      ...forge("revived write", 1, ({ token }) => !shown.has(token)),
      ...forge("doubled increment", 2, ({ kind, token }) => kind === "increment" && shown.get(token) === 1),
    ];
  }

  /**
   * Returns a function that tells, when the request ends, how many owners its read and its write have certainly reached.
   * A fallback node counts toward W once it has a hint, and toward R if that is for an owner that is down, or too few owners are healthy.
   */
  #watchOwners(host: SimulatedHost, options: RequestOptions) {
    const cluster = this.#cluster;
    const { hints, loop, scenario } = cluster;
    const { key } = this;
    const startMs = loop.nowMs;
    const { pr = 0, pw = 0 } = options;
    const r = Math.max(options.r ?? scenario.readQuorum, pr);
    const w = Math.max(options.w ?? scenario.writeQuorum, pw);
    this.#recordHandoffs();
    const rings = cluster.activeRings();
    const available = cluster.availableOwners(key).filter((id) => cluster.mayExchange(host.id, id));
    const isHealthy = (id: NodeId): boolean =>
      cluster.countsForQuorum(id) && cluster.isUndisruptedSince(id, startMs);
    return ({ mayGiveUp }: { mayGiveUp: boolean }): { read: number; write: number; w: number } => {
      const fallbacks = this.#fallbackHosts();
      const hasHint = fallbacks.some(
        (each) => this.#mayHaveHint(each, startMs) || hints.removedSince(rowKeyFor(key), startMs),
      );
      const needsR = !mayGiveUp || options.r !== undefined || pr > 0;
      const timeoutMs = options.timeoutMs ?? scenario.requestTimeoutMs;
      const healthy = available.filter(isHealthy);
      const isHealthyQuorum =
        (healthy.length === cluster.preferenceList(key).owners.length || !hasHint) &&
        healthy.length >= r &&
        (needsR || loop.nowMs - startMs < READ_SHARE * timeoutMs) &&
        new Set([...rings, ...cluster.activeRings()]).size <= 1;
      const hasR = isHealthyQuorum || (needsR && fallbacks.length === 0);
      return { read: hasR ? r : pr, write: hasHint ? pw : w, w };
    };
  }

  /** A read may miss a write that fallback nodes have acknowledged only until their hints are delivered. */
  #recordHandoffs(): void {
    for (const { handoff, startMs } of this.history.writes.flatMap(({ attempts }) => attempts))
      if (
        handoff?.doneMs === Infinity &&
        !this.#fallbackHosts().some((each) => this.#mayHaveHint(each, startMs))
      )
        handoff.doneMs = this.#cluster.loop.nowMs;
  }

  #fallbackHosts(): readonly SimulatedHost[] {
    const { allHosts: hosts, hasChangedRing, scenario } = this.#cluster;
    const others = [...this.#cluster.preferenceList(this.key).owners, ...(scenario.unjoinedNodes ?? [])];
    return hasChangedRing ? hosts : hosts.filter(({ id }) => !others.includes(id));
  }

  /** Whether the host has a hint for the key, or can have lost one since this time. */
  #mayHaveHint(host: SimulatedHost, sinceMs: number): boolean {
    return (
      (!this.#cluster.isDestroyed(host.id) && readDurableRecords(host, this.key).hint !== undefined) ||
      (this.#cluster.dataLossMs(host.id) ?? -1) >= sinceMs
    );
  }

  #hostOf(node: DynamoNode): SimulatedHost {
    return this.#cluster.hosts.find((host) => host.node === node)!;
  }

  #recordCauses(causes = this.history.causes, others: readonly Pick<Span, "startMs" | "endMs">[] = []): void {
    const { exemptions, expiry, allHosts: hosts, lostNodes, registry, tombstoneGc } = this.#cluster;
    const { reads, writes } = this.history;
    causes.damage = exemptions.find(this.key, [
      ...reads,
      ...others,
      ...writes.flatMap(({ attempts }) => attempts),
    ]);
    causes.lostWrites = lostNodes.findLostWrites(this.key, writes);
    causes.lastLossMs = Math.max(...hosts.map(({ id }) => this.#cluster.dataLossMs(id) ?? -1));
    const rowKey = rowKeyFor(this.key);
    causes.wasPurged = tombstoneGc.hasDropped(rowKey) || !isEmptyVectorClock(expiry.vectorClockAt(rowKey));
    causes.setBackMs = this.#cluster.clocks.setBackMs;
    causes.hasLongVector = registry.mayShortenContexts(this.key);
    if (causes.hasLongVector) this.#cluster.marks.hit("key whose contexts may be shortened");
  }

  #toRead(siblings: readonly VisibleSibling[], span: Span, readOwners: number): Read {
    return { ...span, readOwners, shown: this.#parse(siblings), peaks: this.#cluster.clocks.peaks() };
  }
}

/**
 * A get that a healed cluster must serve. Resolves to undefined if it does not, and reports a violation unless the key
 * may be lost.
 */
export async function readFromAllOwners(
  cluster: Cluster,
  key: string,
): Promise<{ siblings: readonly VisibleSibling[]; span: Span } | undefined> {
  let reason = "";
  for (let attempt = 1; attempt <= FINAL_ATTEMPTS; attempt++) {
    const [host, startMs] = [cluster.members[0]!, cluster.loop.nowMs];
    const r = cluster.preferenceList(key).owners.length;
    const options = { r, w: undefined, pr: r, pw: undefined, timeoutMs: FINAL_TIMEOUT_MS };
    const result = await execute(host.node!, { op: "get", ...bucketAndKey(key), requestId: "", options });
    if (result.kind === "read") return { siblings: result.siblings, span: spanOnAll(cluster, startMs) };
    if (result.code === "key_lost" && cluster.lostKeys.mayBeLost(key)) return undefined;
    reason = result.message;
    await cluster.sleep(3_000);
  }
  cluster.reportViolation("wrongly_rejected", `a healed cluster serves no get of ${key}: ${reason}`);
  return undefined;
}

/** Any node can have read the clock for a request that may be forwarded. */
export function spanOnAll(cluster: Cluster, startMs: number): Span {
  return cluster.spanOn(
    cluster.allHosts.map(({ id }) => id),
    startMs,
  );
}

/**
 * Undefined unless the node has marked all others down, and needs one of them for a second copy. The result changes
 * if it hears from one in between.
 */
function describeIsolation({ id: self, node }: SimulatedHost): string | undefined {
  const { ring, membership } = node!;
  const current = ring.current();
  // A change can leave this node as the only owner.
  if (current?.change !== null) return undefined;
  const peers = current.members.filter(({ id }) => id !== self);
  if (peers.length === 0 || peers.some(({ id }) => membership.isHealthy(id))) return undefined;
  return `${ring.hash()} ${peers.map(({ id }) => membership.view(id).sinceMs).join()}`;
}

/** An attempt whose node knew that it `hadToFail` must have no effect, whatever its error says. */
function toOutcome(
  write: Write,
  result: Result,
  read: Read | undefined,
  hadToFail: boolean,
): Pick<Attempt, "outcome" | "expiresAtMs"> {
  if (result.kind === "failed")
    return { outcome: result.maybeApplied && !hadToFail ? "unknown" : "rejected", expiresAtMs: undefined };
  if (result.kind === "renewed") return { outcome: "acknowledged", expiresAtMs: result.expiresAtMs };
  // The response to a retry may be about a later document.
  const isOwn = result.kind === "read" && write.effects.some(({ token }) => read!.shown.has(token));
  return {
    outcome: "acknowledged",
    expiresAtMs: isOwn ? result.siblings[0]!.lifetime.expiresAtMs : undefined,
  };
}

function parseValues(siblings: readonly VisibleSibling[]): Read["shown"] {
  const ids = siblings.map(({ value }) => decodeValue(value)?.id ?? "a corrupt value");
  return new Map(ids.map((id) => [id, ids.filter((each) => each === id).length]));
}
