import type { Write } from "./history.ts";

/**
 * The history checker, which compares the values of a key with the results that clients received. Each value
 * lists the writes that its writer had seen, so the checker can build the causal graph without decoding
 * contexts: an edge leads from a write to each write that saw it. The violations are:
 *
 * - lost: an acknowledged write is missing, and no visible value or delete descends from it.
 * - resurrected: a value is visible although an acknowledged or visible write had seen it.
 * - rejected: a value is visible although its write definitely failed.
 * - unknown: no client wrote the value under this key.
 * - duplicate: one write is returned twice.
 * - corrupt: a value does not match its checksum.
 * - stale: a read missed an acknowledged write where that is not allowed (see workloads/workload.ts).
 * - unordered: a range read returned items out of order (see elements.ts).
 * - error: a call failed with an error that no fault explains (see feature-load.ts).
 */
export interface Observation {
  readonly key: string;
  /** The IDs of the writes whose values are visible. */
  readonly ids: readonly string[];
  /** The number of values with a checksum mismatch. */
  readonly corrupt: number;
}

export interface Violation {
  readonly kind:
    | "lost"
    | "resurrected"
    | "rejected"
    | "unknown"
    | "duplicate"
    | "corrupt"
    | "stale"
    | "unordered"
    | "error";
  readonly key: string;
  readonly detail: string;
}

/**
 * @param writes all writes to the key so far, whatever their status
 * @param required the writes that the read must reflect, which are those acknowledged before it started
 */
export function checkObservation(
  observation: Observation,
  writes: readonly Write[],
  required: readonly Write[] = acknowledged(writes),
): Violation[] {
  const { key, corrupt } = observation;
  const byId = new Map(writes.map((write) => [write.id, write]));
  const present = new Set(observation.ids);
  const violations: Violation[] = [];
  const report = (kind: Violation["kind"], detail: string): void =>
    void violations.push({ kind, key, detail });
  if (corrupt > 0) report("corrupt", `${corrupt} values do not match their checksum`);
  for (const id of observation.ids) {
    const write = byId.get(id);
    if (write?.kind !== "put") report("unknown", `${id} is visible, but no client put it under this key`);
    else if (write.status === "fail")
      report("rejected", `${id} is visible, but its write was reported as failed`);
  }
  if (present.size < observation.ids.length)
    report("duplicate", `duplicate among the siblings ${observation.ids.toSorted().join(", ")}`);
  const reflected = findReflectedWrites(present, byId);
  for (const write of required) {
    if (!reflected.has(write.id))
      report("lost", `acknowledged ${write.kind} ${write.id} is neither visible nor superseded`);
    for (const id of write.seenIds) {
      if (present.has(id) && hasOneDot(byId.get(id)))
        report("resurrected", `${id} is visible, but ${write.id} superseded it`);
    }
  }
  for (const id of present) {
    for (const seenId of byId.get(id)?.seenIds ?? []) {
      if (present.has(seenId) && hasOneDot(byId.get(seenId)))
        report("resurrected", `${seenId} is visible next to ${id}, which superseded it`);
    }
  }
  return violations;
}

/** Checks a key of a backup, which reflects all writes acknowledged before it started and none after it ended. */
export function checkBackedUp(
  observation: Observation,
  writes: readonly Write[],
  { startedMs, endedMs }: Pick<Write, "startedMs" | "endedMs">,
): Violation[] {
  return checkObservation(
    observation,
    writes.filter((write) => write.startedMs < endedMs),
    acknowledged(writes).filter((write) => write.endedMs < startedMs),
  );
}

export function acknowledged(writes: readonly Write[]): Write[] {
  return writes.filter(({ status }) => status === "ok");
}

/**
 * Returns the visible writes, the deletes, and all of their ancestors. An indeterminate delete counts, but a
 * failed one does not.
 */
function findReflectedWrites(
  present: ReadonlySet<string>,
  byId: ReadonlyMap<string, Write>,
): ReadonlySet<string> {
  const reflected = new Set<string>();
  const pending = [...present];
  for (const { id, kind, status } of byId.values())
    if (kind === "delete" && status !== "fail") pending.push(id);
  for (let id = pending.pop(); id !== undefined; id = pending.pop()) {
    if (reflected.has(id)) continue;
    reflected.add(id);
    pending.push(...(byId.get(id)?.seenIds ?? []));
  }
  return reflected;
}

/**
 * A write that its client retried may have two dots, and a client that saw the first has not necessarily seen
 * the second.
 */
function hasOneDot(write: Write | undefined): boolean {
  return (write?.attempts ?? 0) <= 1;
}
