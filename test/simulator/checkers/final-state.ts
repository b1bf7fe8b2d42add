import { covers, includes } from "../../../node/core/version/vector-clock.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import type { Cluster } from "../cluster.ts";
import type { History, WriteOperation } from "../workload/history.ts";
import { type DotRegistry, formatDot } from "../workload/dot-registry.ts";
import type { Violation } from "../violation.ts";
import { mergeAllReplicas } from "./durable-records.ts";

/**
 * Compares the final state of each key, which is the merge of its replicas and hints on all disks, with the
 * responses that clients received. The checks are pure functions of the history and the record, so they can
 * be tested with synthetic histories (final-state.test.ts).
 */
export interface FinalState {
  readonly key: string;
  /** Undefined if no node stores the key. */
  readonly record: KeyRecord | undefined;
  readonly history: Pick<History, "writesOf">;
  readonly registry: Pick<DotRegistry, "dotsOf" | "writeIdOf">;
  /** The IDs of writes that were present until they were purged. */
  readonly purgedIds?: ReadonlySet<string>;
  /** Cluster time. A superseded value that has expired by then is harmless. */
  readonly nowMs?: number;
}

type UntimedViolation = Omit<Violation, "atMs">;

export function checkFinalStates(cluster: Cluster, keys: readonly string[]): void {
  const { history, registry, expiry } = cluster;
  for (const key of keys) {
    const { writes: purgedIds } = cluster.purgedWrites(key);
    for (const { id } of history.writesOf(key)) if (expiry.mayHaveExpired(id)) purgedIds.add(id);
    const record = mergeAllReplicas(cluster.hosts, key);
    const state = { key, record, history, registry, purgedIds, nowMs: expiry.timeMs };
    const violations = [...findLostWrites(state), ...findResurrectedWrites(state)];
    if (expiry.areClocksValid) violations.push(...findEarlyExpiries(state));
    for (const { kind, detail } of violations) cluster.reportViolation(kind, detail);
  }
}

/**
 * Checks that every remaining value lives at least until the expiry time that was returned to a client. A
 * retried write can have two dots and stays visible as long as either of them is live.
 */
function findEarlyExpiries({ key, record, history, registry }: FinalState): UntimedViolation[] {
  const expiriesMs = new Map<string, number>();
  for (const sibling of record?.siblings ?? []) {
    const id = registry.writeIdOf(sibling);
    expiriesMs.set(id, Math.max(sibling.lifetime.expiresAtMs, expiriesMs.get(id) ?? 0));
  }
  return history.writesOf(key).flatMap(({ id, expiresAtMs = 0 }) => {
    const storedExpiryMs = expiriesMs.get(id);
    if (storedExpiryMs === undefined || storedExpiryMs >= expiresAtMs) return [];
    const earlyByMs = expiresAtMs - storedExpiryMs;
    return [{ kind: "expired_too_early", detail: `${key}: ${id} expires ${earlyByMs} ms too early` }];
  });
}

/**
 * I1: every acknowledged write must lead to a write that is still present, through a chain in which each
 * write observed the previous one.
 */
export function findLostWrites({
  key,
  record,
  history,
  registry,
  purgedIds = new Set(),
}: FinalState): UntimedViolation[] {
  const writes = history.writesOf(key);
  const presentIds = new Set([
    ...purgedIds,
    ...(record?.siblings.map((each) => registry.writeIdOf(each)) ?? []),
  ]);
  const supersededBy = findSupersedingWrites(writes, registry);
  const violations: UntimedViolation[] = [];
  for (const write of writes) {
    // A delete that found nothing, or only tombstones, wrote nothing, so its returned context covers none of
    // its own dots. An earlier attempt may have allocated a dot, which is allowed to be lost.
    const { ackContext } = write;
    const ownDots = registry.dotsOf(write.id);
    const nothingWritten =
      write.kind === "delete" &&
      !ownDots.some(({ dot }) => ackContext === undefined || covers(ackContext, dot));
    if (write.status !== "ok" || nothingWritten || reachesAny(write.id, presentIds, supersededBy)) continue;
    violations.push({
      kind: "acknowledged_write_lost",
      detail: `${write.kind} ${write.id} of ${key} is missing and was not superseded`,
    });
  }
  return violations;
}

/**
 * Maps each write to the writes whose clients had observed it. Reads do not return deletes, so the context of
 * a later write determines whether its client had observed a delete.
 */
function findSupersedingWrites(
  writes: readonly WriteOperation[],
  registry: Pick<DotRegistry, "dotsOf">,
): Map<string, WriteOperation[]> {
  const result = new Map<string, WriteOperation[]>();
  const add = (id: string, successor: WriteOperation): void => {
    const list = result.get(id);
    if (list === undefined) result.set(id, [successor]);
    else list.push(successor);
  };
  const deletes = writes.filter(({ kind }) => kind === "delete");
  for (const write of writes) {
    for (const id of write.observedIds) add(id, write);
    const { sentContext } = write;
    if (sentContext !== undefined) {
      for (const { id } of deletes)
        if (registry.dotsOf(id).some(({ dot }) => covers(sentContext, dot))) add(id, write);
    } else if (registry.dotsOf(write.id).length > 0) {
      // A delete without a context may have observed any write that started before it was acknowledged, but
      // no later one. If it was never acknowledged, a paused node may still apply it after the client has
      // given up.
      const dotTimesMs = registry.dotsOf(write.id).map(({ firstSeenMs }) => firstSeenMs);
      const untilMs = write.ackedMs ?? Math.max(write.settledMs, ...dotTimesMs);
      for (const other of writes) if (other !== write && other.invokedMs <= untilMs) add(other.id, write);
    }
  }
  return result;
}

function reachesAny(
  id: string,
  presentIds: ReadonlySet<string>,
  supersededBy: Map<string, WriteOperation[]>,
): boolean {
  const visited = new Set<string>();
  const stack = [id];
  while (stack.length > 0) {
    const current = stack.pop()!;
    if (presentIds.has(current)) return true;
    if (visited.has(current)) continue;
    visited.add(current);
    for (const successor of supersededBy.get(current) ?? []) stack.push(successor.id);
  }
  return false;
}

/**
 * I3, I7: a value must not survive a write that observed it, provided that this write was acknowledged or is
 * still present. The write may have observed the value directly or through a chain of other writes.
 */
export function findResurrectedWrites({
  key,
  record,
  history,
  registry,
  nowMs = 0,
}: FinalState): UntimedViolation[] {
  if (record === undefined) return [];
  const presentIds = new Set(record.siblings.map((each) => registry.writeIdOf(each)));
  const violations: UntimedViolation[] = [];
  const observedByWrite = computeObservedClosure(history.writesOf(key));
  for (const sibling of record.siblings) {
    if (!sibling.tombstone && sibling.lifetime.expiresAtMs <= nowMs) continue;
    const operation = history.writesOf(key).find(({ id }) => id === registry.writeIdOf(sibling));
    const readers = history
      .writesOf(key)
      .filter(
        (write) =>
          write.observedIds.includes(registry.writeIdOf(sibling)) && !mayHaveOtherDot(operation, write),
      );
    for (const write of history.writesOf(key)) {
      if (write.id === registry.writeIdOf(sibling) || !(write.status === "ok" || presentIds.has(write.id)))
        continue;
      const observedDot = write.sentContext !== undefined && covers(write.sentContext, sibling.dot);
      // What matters is when the value itself was read, possibly by an earlier writer in the chain.
      const chain = observedByWrite.get(write.id)!;
      const observedValue = readers.some(({ id }) => id === write.id || chain.has(id));
      if (!observedDot && !observedValue) continue;
      const detail =
        `${key}: ${registry.writeIdOf(sibling)} (${formatDot(sibling.dot)}) is still present although ${write.id} ` +
        "observed it";
      violations.push({ kind: "superseded_value_resurrected", detail });
    }
    if (operation?.status === "rejected") {
      violations.push({
        kind: "rejected_write_applied",
        detail: `${key}: ${operation.id} was rejected but is present`,
      });
    }
  }
  return violations;
}

/**
 * A retried write may have two dots. A client that read it early may have observed only one of them, in which
 * case the other survives. A client that reads it after it was acknowledged supersedes both.
 */
function mayHaveOtherDot(
  observed: WriteOperation | undefined,
  { sentContext, readMs }: WriteOperation,
): boolean {
  if (observed === undefined || observed.attempts === 1) return false;
  if (readMs !== undefined && readMs > (observed.ackedMs ?? Infinity)) return false;
  const { ackContext } = observed;
  if (ackContext === undefined || sentContext === undefined) return true;
  return !includes(sentContext, ackContext);
}

/** Maps each write to the transitive closure of the writes that its client had observed. */
function computeObservedClosure(writes: readonly WriteOperation[]): Map<string, ReadonlySet<string>> {
  const directlyObserved = new Map(writes.map((write) => [write.id, write.observedIds]));
  return new Map(
    writes.map((write) => {
      const observed = new Set(write.observedIds);
      for (const id of observed) for (const before of directlyObserved.get(id) ?? []) observed.add(before);
      return [write.id, observed];
    }),
  );
}
