/** The only reasons for which a client may see something else than a plain map would show. The docs state each of them. */
export const EXCUSES = {
  "repeated retry": "exception 1, a retry that cannot find its first attempt may act as a new request",
  "built on a deleted base": "exception 2, a put or delete discards concurrent changes to the old value",
  "local expiry": "exception 3, each side judges expiry alone",
  "merged updates": "exception 4, concurrent updates merge",
  "forgotten removal": "exception 5, a removal is not remembered forever",
  "stale read": "a read and a write had no owner in common, and fallback nodes alone did not report a miss",
  "unsettled read":
    "a Redis GET showed an unacknowledged write while the ring changed or a disk refused writes",
  "failed write": "a write that failed has taken effect, and its node could not know that it would fail",
  "clock skew": "the nodes disagreed about the time",
  "shortened context": "a version vector was too long for a context",
  "failed write lost": "a failed write was lost with its only copy",
  "lost nodes": "a disaster left no owner with the write, and the ring said so or W owners never had it",
  "two lost disks": "an owner lost its data before another had recovered",
  "undetected rollback": "a node served from an old snapshot before a peer told it",
  "damaged row": "a row vanished, or was corrupt and every other copy of its writes was lost too",
} as const;

export type Excuse = keyof typeof EXCUSES;

/** Whether a check may use this excuse. It must also show that the cause has touched the requests in question. */
export type Allows = (excuse: Excuse) => boolean;

export interface Judgment<Finding> {
  /** What no excuse explains. */
  readonly finding: Finding | undefined;
  /** Without a finding, the excuses that were needed. None of them can be left out. */
  readonly excuses: readonly Excuse[];
}

/** Runs a check without any excuse, and if it finds something, with as few as possible. */
export function judge<Finding>(check: (allows: Allows) => Finding | undefined): Judgment<Finding> {
  if (check(() => false) === undefined) return { finding: undefined, excuses: [] };
  const needed = new Set<Excuse>();
  const finding = check((excuse) => needed.add(excuse).size > 0);
  if (finding !== undefined) return { finding, excuses: [] };
  for (const dropped of needed)
    if (check((excuse) => excuse !== dropped && needed.has(excuse)) === undefined) needed.delete(dropped);
  return { finding: undefined, excuses: [...needed] };
}
