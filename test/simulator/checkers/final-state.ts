import { covers, includes } from "../../../node/core/version/vector-clock.ts";
import type { KeyRecord } from "../../../node/core/version/record.ts";
import type { Cluster } from "../cluster.ts";
import type { History, WriteOperation } from "../workload/history.ts";
import { type DotRegistry, nameOf } from "../workload/dot-registry.ts";
import type { Violation } from "../violation.ts";
import { unionOfCopies } from "./durable-copies.ts";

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
  readonly registry: Pick<DotRegistry, "dotsOf">;
  /** The IDs of writes that were present until they were purged. */
  readonly sealed?: ReadonlySet<string>;
  /** Cluster time. A superseded value that has expired by then is harmless. */
  readonly nowMs?: number;
}

type Found = Omit<Violation, "atMs">;

export function checkFinalStates(cluster: Cluster): void {
  const { history, registry, ends } = cluster;
  for (const key of history.keys()) {
    const { writes: sealed } = cluster.forgotten(key);
    for (const { id } of history.writesOf(key)) if (ends.mayHaveEnded(id)) sealed.add(id);
    const record = unionOfCopies(cluster.hosts, key);
    const state = { key, record, history, registry, sealed, nowMs: ends.timeMs };
    const found = [...lostWrites(state), ...resurrectedWrites(state)];
    if (ends.isTimeSound) found.push(...shortenedLives(state));
    for (const { kind, detail } of found) cluster.violated(kind, detail);
  }
}

/**
 * Checks that every remaining value lives at least until the expiry time that was returned to a client. A
 * retried write can have two dots and stays visible as long as either of them is live.
 */
function shortenedLives({ key, record, history }: FinalState): Found[] {
  const endsMs = new Map<string, number>();
  for (const { requestId, lifetime } of record?.siblings ?? [])
    endsMs.set(requestId, Math.max(lifetime.expiresAtMs, endsMs.get(requestId) ?? 0));
  return history.writesOf(key).flatMap(({ id, expiresAtMs = 0 }) => {
    const endMs = endsMs.get(id);
    if (endMs === undefined || endMs >= expiresAtMs) return [];
    const lacksMs = expiresAtMs - endMs;
    return [{ kind: "expired_too_early", detail: `${key}: ${id} ends ${lacksMs} ms before its expiry` }];
  });
}

/**
 * I1: every acknowledged write must lead to a write that is still present, through a chain in which each
 * write observed the previous one.
 */
export function lostWrites({ key, record, history, registry, sealed = new Set() }: FinalState): Found[] {
  const writes = history.writesOf(key);
  const alive = new Set([...sealed, ...(record?.siblings.map(({ requestId }) => requestId) ?? [])]);
  const supersededBy = supersessions(writes, registry);
  const found: Found[] = [];
  for (const write of writes) {
    // A delete that found nothing, or only tombstones, wrote nothing, so its returned context covers none of
    // its own dots. An earlier attempt may have allocated a dot, which is allowed to be lost.
    const { answered } = write;
    const own = registry.dotsOf(write.id);
    const nothingWritten =
      write.kind === "delete" && !own.some(({ dot }) => answered === undefined || covers(answered, dot));
    if (write.outcome !== "ok" || nothingWritten || reachesAny(write.id, alive, supersededBy)) continue;
    found.push({
      kind: "acknowledged_write_lost",
      detail: `${write.kind} ${write.id} of ${key} left nothing behind`,
    });
  }
  return found;
}

/**
 * Maps each write to the writes whose clients had observed it. Reads do not return deletes, so the context of
 * a later write determines whether its client had observed a delete.
 */
function supersessions(
  writes: readonly WriteOperation[],
  registry: Pick<DotRegistry, "dotsOf">,
): Map<string, WriteOperation[]> {
  const result = new Map<string, WriteOperation[]>();
  const add = (id: string, by: WriteOperation): void => {
    const list = result.get(id);
    if (list === undefined) result.set(id, [by]);
    else list.push(by);
  };
  const deletes = writes.filter(({ kind }) => kind === "delete");
  for (const write of writes) {
    for (const id of write.saw) add(id, write);
    const { seen } = write;
    if (seen !== undefined) {
      for (const { id } of deletes)
        if (registry.dotsOf(id).some(({ dot }) => covers(seen, dot))) add(id, write);
    } else if (registry.dotsOf(write.id).length > 0) {
      // A delete without a context may have observed any write that started before it was acknowledged, but
      // no later one. If it was never acknowledged, a paused node may still apply it after the client has
      // given up.
      const wroteMs = registry.dotsOf(write.id).map(({ firstSeenMs }) => firstSeenMs);
      const untilMs = write.answeredMs ?? Math.max(write.overMs, ...wroteMs);
      for (const other of writes) if (other !== write && other.invokedMs <= untilMs) add(other.id, write);
    }
  }
  return result;
}

function reachesAny(
  id: string,
  alive: ReadonlySet<string>,
  supersededBy: Map<string, WriteOperation[]>,
): boolean {
  const visited = new Set<string>();
  const open = [id];
  while (open.length > 0) {
    const at = open.pop()!;
    if (alive.has(at)) return true;
    if (visited.has(at)) continue;
    visited.add(at);
    for (const by of supersededBy.get(at) ?? []) open.push(by.id);
  }
  return false;
}

/**
 * I3, I7: a value must not survive a write that observed it, provided that this write was acknowledged or is
 * still present. The write may have observed the value directly or through a chain of other writes.
 */
export function resurrectedWrites({ key, record, history, nowMs = 0 }: FinalState): Found[] {
  if (record === undefined) return [];
  const alive = new Set(record.siblings.map(({ requestId }) => requestId));
  const found: Found[] = [];
  const shownTo = chainsOf(history.writesOf(key));
  for (const sibling of record.siblings) {
    if (!sibling.tombstone && sibling.lifetime.expiresAtMs <= nowMs) continue;
    const operation = history.writesOf(key).find(({ id }) => id === sibling.requestId);
    const readers = history
      .writesOf(key)
      .filter((write) => write.saw.includes(sibling.requestId) && !mayHaveOtherDot(operation, write));
    for (const write of history.writesOf(key)) {
      if (write.id === sibling.requestId || !(write.outcome === "ok" || alive.has(write.id))) continue;
      const sawDot = write.seen !== undefined && covers(write.seen, sibling.dot);
      // What matters is when the value itself was read, possibly by an earlier writer in the chain.
      const chain = shownTo.get(write.id)!;
      const sawValue = readers.some(({ id }) => id === write.id || chain.has(id));
      if (!sawDot && !sawValue) continue;
      const detail = `${key}: ${sibling.requestId} (${nameOf(sibling.dot)}) is there beside ${write.id}, which saw it`;
      found.push({ kind: "superseded_value_resurrected", detail });
    }
    if (operation?.outcome === "refused") {
      found.push({
        kind: "refused_write_applied",
        detail: `${key}: ${operation.id} was refused and is there`,
      });
    }
  }
  return found;
}

/**
 * A retried write may have two dots. A client that read it early may have observed only one of them, in which
 * case the other survives. A client that reads it after it was acknowledged supersedes both.
 */
function mayHaveOtherDot(shown: WriteOperation | undefined, { seen, readMs }: WriteOperation): boolean {
  if (shown === undefined || shown.attempts === 1) return false;
  if (readMs !== undefined && readMs > (shown.answeredMs ?? Infinity)) return false;
  const { answered } = shown;
  if (answered === undefined || seen === undefined) return true;
  return !includes(seen, answered);
}

/** Maps each write to the transitive closure of the writes that its client had observed. */
function chainsOf(writes: readonly WriteOperation[]): Map<string, ReadonlySet<string>> {
  const saw = new Map(writes.map((write) => [write.id, write.saw]));
  return new Map(
    writes.map((write) => {
      const shown = new Set(write.saw);
      for (const id of shown) for (const before of saw.get(id) ?? []) shown.add(before);
      return [write.id, shown];
    }),
  );
}
