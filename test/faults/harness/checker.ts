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
 */
export interface Shown {
  readonly key: string;
  /** The IDs of the writes whose values are visible. */
  readonly ids: readonly string[];
  /** The number of values with a checksum mismatch. */
  readonly corrupt: number;
}

export interface Violation {
  readonly kind: "lost" | "resurrected" | "refused" | "unknown" | "duplicate" | "corrupt" | "stale";
  readonly key: string;
  readonly detail: string;
}

/**
 * @param writes all writes to the key so far, whatever their status
 * @param required the writes that the read must reflect, which are those acknowledged before it started
 */
export function checkShown(
  shown: Shown,
  writes: readonly Write[],
  promised: readonly Write[] = acknowledged(writes),
): Violation[] {
  const { key, corrupt } = shown;
  const byId = new Map(writes.map((write) => [write.id, write]));
  const present = new Set(shown.ids);
  const found: Violation[] = [];
  const report = (kind: Violation["kind"], detail: string): void => void found.push({ kind, key, detail });
  if (corrupt > 0) report("corrupt", `${corrupt} values do not match their checksum`);
  for (const id of shown.ids) {
    const write = byId.get(id);
    if (write?.kind !== "put") report("unknown", `${id} is there; no client put it under this key`);
    else if (write.outcome === "fail")
      report("refused", `${id} is there; its client was told that it is not`);
  }
  if (present.size < shown.ids.length) report("duplicate", `${shown.ids.toSorted().join(", ")} are there`);
  const reflected = reflectedIn(present, byId);
  for (const write of promised) {
    if (!reflected.has(write.id)) report("lost", `${write.kind} ${write.id} left nothing behind`);
    for (const id of write.saw) {
      if (present.has(id) && hasOneDot(byId.get(id)))
        report("resurrected", `${id} is there; ${write.id} saw it`);
    }
  }
  for (const id of present) {
    for (const seen of byId.get(id)?.saw ?? []) {
      if (present.has(seen) && hasOneDot(byId.get(seen)))
        report("resurrected", `${seen} is there beside ${id}, which saw it`);
    }
  }
  return found;
}

export function acknowledged(writes: readonly Write[]): Write[] {
  return writes.filter(({ outcome }) => outcome === "ok");
}

/**
 * Returns the visible writes, the deletes, and all of their ancestors. An indeterminate delete counts, but a
 * failed one does not.
 */
function reflectedIn(present: ReadonlySet<string>, byId: ReadonlyMap<string, Write>): ReadonlySet<string> {
  const reflected = new Set<string>();
  const open = [...present];
  for (const { id, kind, outcome } of byId.values())
    if (kind === "delete" && outcome !== "fail") open.push(id);
  for (let id = open.pop(); id !== undefined; id = open.pop()) {
    if (reflected.has(id)) continue;
    reflected.add(id);
    open.push(...(byId.get(id)?.saw ?? []));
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
