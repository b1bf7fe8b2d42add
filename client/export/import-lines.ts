import type { AdminClient } from "../admin-client.ts";
import type { DynamoClient } from "../dynamo-client.ts";
import { DynamoError } from "../dynamo-error.ts";
import type { Entry } from "../entry.ts";
import { parseJson } from "../http/error-answer.ts";
import { keyPath } from "../http/key-path.ts";
import { entryOf } from "../shown-record.ts";
import { BucketAnswers } from "./bucket-answers.ts";
import { hasWriteOf } from "./earlier-writes.ts";
import { type EntryImport, importEntry } from "./import-entry.ts";
import type { ImportProgress, Outcome } from "./import-progress.ts";
import type { Line } from "./lines.ts";

export interface LineImport {
  readonly lines: AsyncIterable<Line>;
  /** Where they come from, for errors. */
  readonly from: string;
  readonly replace: boolean;
  /** Writes nothing, and counts what would become of the keys. */
  readonly isDry: boolean;
  /** Admin ports of the cluster. Without them, a key that has only some of its values stays so. */
  readonly admins: readonly AdminClient[];
  readonly progress: ImportProgress;
  /** Called after each line. */
  readonly onLine: () => void;
  /** The store refuses this key. The import goes on with the others. */
  readonly onRefused: (name: string, error: DynamoError) => void;
}

/** Keys that are imported at once. */
const PARALLEL = 32;
/** No further line is read while those under way have more. Each is in memory several times. */
const BYTES_AT_ONCE = 8 * 1024 * 1024;

/** Writes the keys of an export or a backup. Rejects with the first error that stays. */
export async function importLines(client: DynamoClient, order: LineImport): Promise<void> {
  const { lines, from, progress } = order;
  const answers = new BucketAnswers(client);
  let number = 0;
  const underWay = new Set<Promise<void>>();
  const errors: unknown[] = [];
  let heldBytes = 0;
  let onRoom = (): void => undefined;
  const isFull = (): boolean => underWay.size >= PARALLEL || heldBytes >= BYTES_AT_ONCE;
  const begin = (entry: Entry, length: number, end: number): void => {
    const work = outcomeOf(client, { entry, answers }, order)
      .then((outcome) => {
        progress.add(outcome, { end });
        order.onLine();
      })
      .catch((error: unknown) => void errors.push(error))
      .finally(() => {
        underWay.delete(work);
        heldBytes -= length;
        if (!isFull()) onRoom();
      });
    underWay.add(work);
    heldBytes += length;
  };
  const room = (): Promise<void> => new Promise((resolve) => (onRoom = resolve));
  try {
    for await (const { bytes, end } of lines) {
      if (errors.length > 0) break;
      number += 1;
      const entry = entryOf(parseJson(bytes));
      if (entry === undefined) throw notOfExport(from, number);
      begin(entry, bytes.length, end);
      if (isFull()) await room();
    }
  } finally {
    // What has begun is ended before the import fails.
    await Promise.all(underWay);
  }
  if (errors.length > 0) throw errors[0];
}

async function outcomeOf(
  client: DynamoClient,
  { entry, answers }: { entry: Entry; answers: BucketAnswers },
  { replace, isDry, admins, onRefused }: LineImport,
): Promise<Outcome> {
  const about: EntryImport = {
    replace,
    isDry,
    answers,
    hasWriteOf: (target, names) => hasWriteOf(admins, target, names),
  };
  try {
    return await importEntry(client, entry, about);
  } catch (error) {
    if (!(error instanceof DynamoError) || !isRefusal(error)) throw error;
    onRefused(keyPath(entry.bucket, entry.key), error);
    return "refused";
  }
}

/**
 * A node does not want this key or value, for example because it is too large here. Others may be welcome.
 */
function isRefusal({ status, code, retriable }: DynamoError): boolean {
  return status !== undefined && status < 500 && !retriable && code !== "bad_answer";
}

function notOfExport(from: string, line: number): DynamoError {
  const message = `${from}:${line}: not a line of an export. All lines before it are done; mend it, and import again`;
  return new DynamoError(message, { code: "invalid_argument" });
}
