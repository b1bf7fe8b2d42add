import type { StoredRow } from "../../ports/database.ts";
import type { KeyRecord, Sibling } from "../../version/record.ts";
import {
  carrying,
  hasDot,
  hasFirstAttempt,
  type ReplacedAttempt,
  replacedOf,
  withoutCarried,
  withoutHiddenRetries,
} from "../../version/replaced-attempts.ts";
import type { Coverage, Dot } from "../../version/vector-clock.ts";
import type { DueRows } from "./due-rows.ts";
import type { LoggedAttempt } from "./replaced-log.ts";

export interface HiddenRetryTools {
  readonly due: Pick<DueRows, "overMs">;
  /** Asks the log of data.db (replaced-log.ts `has`). */
  readonly wasReplaced: (position: Uint8Array, retry: Sibling, coverage: Coverage) => boolean;
}

export interface SettledRetries {
  /** What goes into the log of replaced attempts. */
  readonly toLog: readonly LoggedAttempt[];
  /** How many siblings were dropped. */
  readonly dropped: number;
}

/** What a changed record was made of. */
interface Change {
  /** It is a hint if it is kept for others. */
  readonly row: Pick<StoredRow, "position" | "keptFor">;
  readonly before?: KeyRecord;
  /** The record of another node. */
  readonly arrived?: KeyRecord;
  /** The dot of a client's write. A retry may replace its own first attempt, and must stay then. */
  readonly dot?: Dot;
}

/**
 * The last step of each change of a record: it drops retries of replaced attempts, and notes the attempts
 * that this change replaces (version/replaced-attempts.ts). A hint carries them. An owner's record does not,
 * so that the owners' copies stay equal: they go into its log.
 */
export function settleRetries(
  changed: KeyRecord,
  { row, before, arrived, dot }: Change,
  { due, wasReplaced }: HiddenRetryTools,
): { readonly after: KeyRecord; readonly retries: SettledRetries } {
  const attempts: ReplacedAttempt[] = [];
  for (const copy of [before, arrived]) {
    for (const attempt of copy === undefined ? [] : replacedOf(copy, changed, due.overMs))
      if (attempt.retry !== dot?.actor) attempts.push(attempt);
  }
  const isHint = row.keptFor.length > 0;
  // A search of a full log takes some 50 ms. So a retry is looked for once, when it comes to a row. A row
  // that is new here has replaced nothing here. If the first attempt is back, its replacement was lost.
  const isLogged = (retry: Sibling): boolean =>
    before !== undefined &&
    !hasDot(before, retry) &&
    wasReplaced(row.position, retry, changed.coverage) &&
    !hasFirstAttempt(changed, retry);
  const after = isHint
    ? carrying(
        withoutHiddenRetries(changed, attempts, () => false),
        attempts,
      )
    : withoutHiddenRetries(withoutCarried(changed), attempts, isLogged);
  const dropped = changed.siblings.length - after.siblings.length;
  const toLog = isHint ? [] : attempts.flatMap((attempt) => witnessed(attempt, arrived ?? after));
  return { after, retries: { toLog, dropped } };
}

/**
 * A row has what replaced an attempt if it covers the attempt's dot, and lacks its sibling. A hint does not
 * carry that dot, so its latest write stands in.
 */
function witnessed({ retry, replacedMs, dot }: ReplacedAttempt, { siblings }: KeyRecord): LoggedAttempt[] {
  const witness = dot ?? siblings.toSorted((a, b) => b.modifiedMs - a.modifiedMs)[0]?.dot;
  return witness === undefined ? [] : [{ retry, replacedMs, witness }];
}
