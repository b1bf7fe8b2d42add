import {
  hasDot,
  type KeyRecord,
  type Sibling,
  withoutDuplicates,
  withoutOutranked,
} from "../../../node/core/version/record.ts";
import { covers, sameDot, type VectorClock } from "../../../node/core/version/vector-clock.ts";
import type { Cluster } from "../cluster.ts";
import type { History, WriteOperation } from "../workload/history.ts";
import { type DotRegistry, formatDot, type KnownDot, outranks } from "../workload/dot-registry.ts";
import type { Violation } from "../violation.ts";
import { mergeAllReplicas } from "./durable-records.ts";
import { ownersRemembering } from "./executions.ts";
import { haveOneDate } from "./key-history.ts";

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
  /** The versions that the nodes have found for a write without a context. */
  readonly foundBy: (writeId: string) => VectorClock;
  /** Whether an owner remembers this version, even if it has been replaced. */
  readonly isRemembered: (version: KnownDot) => boolean;
  /** Whether the executions of a write lack its stamp, or have found different later writes. */
  readonly hasTwoDates: (writeId: string) => boolean;
  /** The IDs of writes that were present until they were purged. */
  readonly purgedIds?: ReadonlySet<string>;
  /** Covers the dots of the purged records and of pruned actors. */
  readonly purgedClock?: VectorClock;
  /** Cluster time. A superseded value that has expired by then is harmless. */
  readonly nowMs?: number;
}

type UntimedViolation = Omit<Violation, "atMs">;

export function checkFinalStates(cluster: Cluster, keys: readonly string[]): void {
  const { history, registry, executions, expiry } = cluster;
  for (const key of keys) {
    const { writes: purgedIds, vectorClock: purgedClock } = cluster.purgedWrites(key);
    for (const { id } of history.writesOf(key)) if (expiry.mayHaveExpired(id)) purgedIds.add(id);
    const record = mergeAllReplicas(cluster.hosts, key);
    const lostWrites = cluster.lostNodes.findLostWrites(key, cluster.histories.get(key)?.writes ?? []);
    const isGone = ({ id }: { id: string }): boolean => lostWrites.get(id)?.isGone === true;
    const state: FinalState = {
      key,
      record,
      // A write that a disaster has taken is like one that got no response.
      history: {
        writesOf: () =>
          history
            .writesOf(key)
            .map((each) => (each.status === "ok" && isGone(each) ? { ...each, status: "unknown" } : each)),
      },
      registry,
      purgedIds,
      purgedClock,
      nowMs: expiry.timeMs,
      foundBy: (id) => executions.seenBy(id),
      hasTwoDates: (id) =>
        !haveOneDate(cluster.histories.get(key)?.writes.find((each) => each.id === id)?.runs ?? []),
      isRemembered: ({ dot, writeId }) =>
        !registry.mayForgetRetries(key) &&
        !expiry.mayHaveExpired(writeId) &&
        ownersRemembering(cluster, key, dot).length > 0,
    };
    const violations = [...findLostWrites(state), ...findResurrectedWrites(state)];
    if (expiry.areClocksValid && !isGone({ id: "renewal" })) violations.push(...findEarlyExpiries(state));
    for (const { kind, detail } of violations) cluster.reportViolation(kind, detail);
  }
}

/**
 * Checks that every remaining value lives at least until the expiry time that was returned to a client. A
 * retried write can have two dots and stays visible as long as either of them is live, even if the other outranks it.
 */
function findEarlyExpiries({ key, record, history, registry, purgedClock }: FinalState): UntimedViolation[] {
  const isReplaced = (version: KnownDot): boolean =>
    !hasDot(record!, version) &&
    [record!.vectorClock, purgedClock].some((clock) => clock !== undefined && covers(clock, version.dot));
  const expiriesMs = new Map<string, number>();
  for (const sibling of currentVersions(record)) {
    const id = registry.writeIdOf(sibling);
    const executions = withoutDuplicates(record!).filter((each) => registry.writeIdOf(each) === id);
    expiriesMs.set(id, Math.max(...[sibling, ...executions].map(({ lifetime }) => lifetime.expiresAtMs)));
  }
  return history.writesOf(key).flatMap(({ id, expiresAtMs = 0 }) => {
    const storedExpiryMs = expiriesMs.get(id);
    if (storedExpiryMs === undefined || storedExpiryMs >= expiresAtMs) return [];
    // The client may have been told the expiry of another execution, which has been replaced.
    if (registry.dotsOf(id).some(isReplaced)) return [];
    const earlyByMs = expiresAtMs - storedExpiryMs;
    return [{ kind: "expired_too_early", detail: `${key}: ${id} expires ${earlyByMs} ms too early` }];
  });
}

/**
 * I1: every acknowledged write must lead to a write that is still present, through a chain in which each
 * write observed the previous one, or outranked it.
 */
export function findLostWrites(state: FinalState): UntimedViolation[] {
  const { key, record, history, registry, purgedIds = new Set() } = state;
  const writes = history.writesOf(key);
  const presentIds = new Set([
    ...purgedIds,
    ...currentVersions(record).map((each) => registry.writeIdOf(each)),
  ]);
  // A write may drop a tombstone that it has not seen. The vector clock still has its effect.
  const hasEffect = ({ dot }: KnownDot): boolean =>
    (state.purgedClock !== undefined && covers(state.purgedClock, dot)) ||
    (record !== undefined && covers(record.vectorClock, dot));
  for (const { kind, id } of writes)
    if (kind === "delete" && registry.dotsOf(id).some(hasEffect)) presentIds.add(id);
  const hasOutranked = (winner: WriteOperation, loser: WriteOperation): boolean =>
    registry.dotsOf(winner.id).some((a) => registry.dotsOf(loser.id).some((b) => outranks(a, b)));
  const supersededBy = new Map(
    writes.map((write) => [
      write.id,
      writes.filter((each) => hasObserved(state, each, write) || hasOutranked(each, write)),
    ]),
  );
  return writes
    .filter(({ id, status }) => status === "ok" && !reachesAny(id, presentIds, supersededBy))
    .map(({ kind, id }) => ({
      kind: "acknowledged_write_lost",
      detail: `${kind} ${id} of ${key} is missing and was not superseded`,
    }));
}

/** The siblings that count. */
function currentVersions(record: KeyRecord | undefined): readonly Sibling[] {
  return record === undefined ? [] : withoutOutranked(record);
}

/**
 * Reads do not return deletes, so the context of a write determines whether its client had observed one. A write
 * without a context has observed what its nodes found.
 */
function hasObserved(
  { registry, foundBy }: FinalState,
  write: WriteOperation,
  other: WriteOperation,
): boolean {
  const { id, observedIds, sentContext } = write;
  if (observedIds.includes(other.id)) return true;
  if (sentContext !== undefined && other.kind === "put") return false;
  const seen = sentContext ?? foundBy(id);
  return registry.dotsOf(other.id).some(({ dot }) => covers(seen, dot));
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
export function findResurrectedWrites(state: FinalState): UntimedViolation[] {
  const { key, record, history, registry, foundBy, nowMs = 0 } = state;
  const writes = history.writesOf(key);
  const versions = currentVersions(record);
  const presentIds = new Set(versions.map((each) => registry.writeIdOf(each)));
  const observedByWrite = computeObservedClosure(writes);
  const violations: UntimedViolation[] = [];
  for (const sibling of versions) {
    const operation = writes.find(({ id }) => id === registry.writeIdOf(sibling));
    if (operation === undefined || (!sibling.tombstone && sibling.lifetime.expiresAtMs <= nowMs)) continue;
    const { id, status } = operation;
    const dots = registry.dotsOf(id);
    for (const write of writes) {
      if (write.id === id || !(write.status === "ok" || presentIds.has(write.id))) continue;
      // Of several executions of that write, only some may have taken effect.
      const seen = write.sentContext ?? (write.attempts === 1 ? foundBy(write.id) : write.ackContext);
      const isReplaced = dots.some(
        (each) =>
          seen !== undefined && covers(seen, each.dot) && !maySurvive(state, operation, sibling, each),
      );
      // The context of a failed attempt can cover a dot that no node has stored, and not that of the retry.
      if (
        !isReplaced &&
        !(dots.length === 1 && operation.attempts === 1 && observedByWrite.get(write.id)!.has(id))
      )
        continue;
      const detail = `${key}: ${id} (${formatDot(sibling.dot)}) is still present although ${write.id} observed it`;
      violations.push({ kind: "superseded_value_resurrected", detail });
    }
    if (status === "rejected")
      violations.push({
        kind: "rejected_write_applied",
        detail: `${key}: ${id} was rejected but is present`,
      });
  }
  return violations;
}

/**
 * Whether one execution of a request may stay although another has been replaced. That takes an attempt that could not
 * find the other (executions.ts), and that either has a later date, or met no owner that remembers the other.
 */
function maySurvive(
  { hasTwoDates, isRemembered }: FinalState,
  { id }: WriteOperation,
  survivor: Sibling,
  replaced: KnownDot,
): boolean {
  if (sameDot(survivor.dot, replaced.dot)) return false;
  const isLater = outranks(survivor, replaced) && hasTwoDates(id);
  return survivor.tombstone || isLater || !isRemembered(replaced);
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
