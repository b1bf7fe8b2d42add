import type { Write } from "./history.ts";

/**
 * Compares what one key shows with what its clients were told. Each value names the writes that its author
 * had seen. So the checker knows the causality without decoding a context: an edge leads from a write to each
 * write that saw it.
 *
 * - lost: an acknowledged write is missing, and no present value or delete follows it along the edges.
 * - resurrected: a value is present, although an acknowledged or present write had seen it.
 * - refused: a value is present whose write was answered "certainly not applied".
 * - unknown: no client wrote the value, or a client wrote it under another key.
 * - duplicate: one write is shown twice.
 * - corrupt: the bytes do not match their checksum.
 * - stale: a read missed an acknowledged write where that is not allowed (workloads/workload.ts says where).
 */
export interface Shown {
  readonly key: string;
  /** Ids of the writes whose values are present. */
  readonly ids: readonly string[];
  /** Values whose checksum does not match. */
  readonly corrupt: number;
}

export interface Violation {
  readonly kind: "lost" | "resurrected" | "refused" | "unknown" | "duplicate" | "corrupt" | "stale";
  readonly key: string;
  readonly detail: string;
}

/**
 * @param writes all writes of the key so far, with any outcome
 * @param promised the writes that the answer must reflect: for a read, those acknowledged before it began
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
 * The writes that are present, or that a present write or a delete follows. A refused delete does not count.
 * A delete with an unknown outcome does.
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
 * A write that its client retried may have two dots. A client that saw the first one has not seen the second.
 */
function hasOneDot(write: Write | undefined): boolean {
  return (write?.attempts ?? 0) <= 1;
}
