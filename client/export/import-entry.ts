import { createHash } from "node:crypto";
import { TTL_SECONDS_MAX } from "../../node/contract/http-headers.ts";
import type { DynamoClient } from "../dynamo-client.ts";
import type { Entry } from "../entry.ts";
import { keyPath } from "../http/key-path.ts";
import type { Sibling } from "../sibling.ts";
import type { BucketAnswers } from "./bucket-answers.ts";
import { patiently } from "./patience.ts";

/**
 * What becomes of a key of an export. Only `stored` writes something.
 *
 * - same: its values are there
 * - changed: it has other values here
 * - deleted: it was deleted here, or has expired, and the store still knows of it
 * - expired: its values have expired since the export
 */
export type Fate = "stored" | "same" | "changed" | "deleted" | "expired";

/**
 * Decides by what the store shows now. By default an import writes only keys that the store does not know.
 * So no value comes back that was replaced or deleted since the export.
 */
export function fateOf(
  exported: readonly Sibling[],
  found: Pick<Entry, "exists" | "siblings">,
  { replace, isDeleted }: { replace: boolean; isDeleted: boolean },
): Fate {
  if (isSame(exported, found.siblings)) return "same";
  if (replace) return "stored";
  if (found.exists) return "changed";
  return isDeleted ? "deleted" : "stored";
}

function isSame(exported: readonly Sibling[], found: readonly Sibling[]): boolean {
  return exported.length === found.length && isPart(exported, found);
}

/** Renewals change only the expiry, so it does not count here. */
function isPart(part: readonly Sibling[], whole: readonly Sibling[]): boolean {
  const left = [...whole];
  for (const { bytes, contentType } of part) {
    const at = left.findIndex(
      (each) => each.contentType === contentType && Buffer.compare(each.bytes, bytes) === 0,
    );
    if (at < 0) return false;
    left.splice(at, 1);
  }
  return true;
}

export interface EntryImport {
  readonly replace: boolean;
  /** Only says what would become of the key. */
  readonly isDry: boolean;
  readonly answers: BucketAnswers;
  /** Whether the store shows a write of this key that has one of these names. */
  readonly hasWriteOf: (entry: Entry, names: ReadonlySet<string>) => Promise<boolean>;
}

/**
 * Looks at the key, and writes its values if that is due. Each becomes a sibling of the others. A bucket that
 * shows the latest value gets only that one.
 */
export async function importEntry(
  client: DynamoClient,
  entry: Entry,
  { replace, isDry, answers, hasWriteOf }: EntryImport,
): Promise<Fate> {
  const { bucket, key } = entry;
  const nowMs = Date.now();
  const all = entry.siblings.filter(({ expires }) => expires === undefined || expires.getTime() > nowMs);
  if (all.length === 0) return "expired";
  const showsLatest = await answers.showsLatest(entry);
  const living = showsLatest ? [latestOf(all)] : all;
  const found = await patiently(() => readFromOwners(client, entry));
  const fate = fateOf(living, found, { replace, isDeleted: await answers.isDeleted(found) });
  // An earlier import may have been ended between two values of this key.
  const isBegun =
    fate === "changed" &&
    isPart(found.siblings, living) &&
    (await patiently(() => hasWriteOf(entry, new Set(living.map((each) => nameOfWrite(entry, each))))));
  if (fate !== "stored" && !isBegun) return fate;
  if (isDry) return "stored";
  // Where nothing was found, a context says so. Then a delete that comes now beats this write.
  const context = replace || !found.exists ? found.context : "";
  // With the present time, the old value would hide what a client has written since the get.
  const modified = showsLatest ? latestOf([...living, ...found.siblings]).modified : undefined;
  await Promise.all(living.map((sibling) => putAgain(client, { bucket, key, context }, sibling, modified)));
  return "stored";
}

/**
 * While owners are away, stand-ins answer for them, and know nothing of the key. A deleted or changed key
 * would pass for an unknown one, and its old value would come back. So most of the owners must answer.
 */
async function readFromOwners(client: DynamoClient, { bucket, key }: Entry): Promise<Entry> {
  const found = await client.get(bucket, key);
  if (found.owners === undefined) return found;
  const most = Math.floor(found.owners.total / 2) + 1;
  return found.owners.answered >= most ? found : client.get(bucket, key, { r: most, pr: most });
}

function latestOf(siblings: readonly Sibling[]): Sibling {
  const timeOf = ({ modified }: Sibling): number => modified?.getTime() ?? 0;
  return siblings.reduce((latest, each) => (timeOf(each) > timeOf(latest) ? each : latest));
}

/**
 * Each import of the same value is an attempt of one write. If the store has had the write, it changes
 * nothing, also if the value was replaced meanwhile.
 */
async function putAgain(
  client: DynamoClient,
  target: Pick<Entry, "bucket" | "key" | "context">,
  sibling: Sibling,
  modified: Date | undefined,
): Promise<void> {
  const { bytes, contentType, expires } = sibling;
  const requestId = nameOfWrite(target, sibling);
  await patiently(() => {
    const ttlSeconds = secondsLeft(expires, Math.min(modified?.getTime() ?? Infinity, Date.now()));
    return client.put(target, bytes, {
      contentType,
      ttlSeconds,
      modified,
      requestId,
      attempt: LATER_ATTEMPT,
    });
  });
}

/** 0 says that the value is eternal. Otherwise the default of its bucket could end it. */
function secondsLeft(expires: Date | undefined, sinceMs: number): number {
  if (expires === undefined) return 0;
  return Math.min(TTL_SECONDS_MAX, Math.max(1, Math.ceil((expires.getTime() - sinceMs) / 1_000)));
}

function nameOfWrite({ bucket, key }: Pick<Entry, "bucket" | "key">, sibling: Sibling): string {
  const about = `${keyPath(bucket, key)}\n${sibling.contentType}\n${sibling.modified?.toISOString() ?? ""}\n`;
  return createHash("sha256").update(about).update(sibling.bytes).digest("base64url");
}

/**
 * From the third attempt on, the store names a write by its content alone (docs/explanation/decisions/0002).
 */
const LATER_ATTEMPT = 3;
