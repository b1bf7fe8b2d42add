import { compareBytes, tryDecode } from "../core/codec/bytes.ts";
import { decode, encode } from "../core/codec/codec.ts";
import { decodeRecord, encodeRecord } from "../core/version/codec.ts";
import type { Consensus } from "../core/version/consensus.ts";
import { decisionLogCodec } from "../core/version/decision-log.ts";
import { kindOf } from "../core/version/kind.ts";
import { SWEEP_DELAY_MS } from "../core/version/lifetime.ts";
import {
  type Attempt,
  hasDot,
  type KeyRecord,
  latest,
  originOf,
  type Sibling,
  siblingVisibleUntil,
  withAttempts,
  withDeletedMs,
} from "../core/version/record.ts";
import { sameDot } from "../core/version/vector-clock.ts";
import { decodeEarlyRecord, type EarlyRecord, type EarlySibling, withOrigin } from "./early-codec.ts";

/**
 * Converts early records (early-codec.ts), so that today's rules read them as the rules of their time did.
 *
 * Invariant: the new fields of a sibling, and of a Paxos decision, depend only on that sibling or decision, because a
 * merge assumes that two copies of one are alike. Whatever depends on the rest of the record is done by dropping a
 * sibling or an attempt, or by extending a lifetime, and replicas that differ in those converge.
 */

type EarlySchema = 5 | 6;

/** See `Migration.upgradeRecord`. A file that has run both kinds of schema 6 mixes them, even within one record. */
export function upgradeEarlyRecord(bytes: Uint8Array, schema: EarlySchema): Uint8Array | undefined {
  return tryDecode(() => {
    const current = decodeIfCurrent(bytes);
    if (current !== undefined && current.consensus === undefined) return undefined;
    const record = current ?? upgradeVersions(decodeEarlyRecord(bytes), schema);
    const consensus = record.consensus && upgradeConsensus(record.consensus, record, schema);
    const upgraded = encodeRecord({ ...record, ...(consensus && { consensus }) });
    // The early decoder checks less, and a row that is invalid in both formats must stay as it is.
    decodeRecord(upgraded);
    return compareBytes(upgraded, bytes) === 0 ? undefined : upgraded;
  });
}

/**
 * Of a million early records of overwritten keys, a few also decode as current ones, which take the end of the rank for an
 * unknown field. No version has written such a field.
 */
function decodeIfCurrent(bytes: Uint8Array): KeyRecord | undefined {
  const record = tryDecode(() => decodeRecord(bytes));
  return record?.unknownFields.length === 0 ? record : undefined;
}

function upgradeVersions(record: EarlyRecord, schema: EarlySchema): KeyRecord {
  const kind = kindOf(record);
  if (kind === "documents") return record;
  const counting = withoutEarlyDuplicates(record, schema);
  const kept = kind === "values" ? counting : counting.filter((each) => !wouldReturn(each, counting));
  const droppedUntilMs = latest(record.siblings, (each) =>
    hasDot({ siblings: kept }, each) ? 0 : siblingVisibleUntil(each),
  );
  const siblings = kept.map(({ replacedMs, ...sibling }): Sibling => {
    const retainUntilMs = Math.max(sibling.lifetime.retainUntilMs, droppedUntilMs);
    return {
      ...(kind === "values" ? sibling : upgradeTimes(sibling)),
      ...(replacedMs > 0 && { overwrites: true }),
      lifetime: { ...sibling.lifetime, retainUntilMs },
    };
  });
  // Today, a write with a context is hidden as soon as another attempt of it has been replaced. These ones counted.
  const hides = (attempt: Attempt): boolean =>
    kind === "values" &&
    !hasDot({ siblings }, attempt) &&
    siblings.some(({ rank, requestHash }) => rank === undefined && requestHash === attempt.requestHash);
  const attempts = (record.attempts ?? []).filter((each) => !hides(each));
  return withAttempts({ ...record, siblings }, attempts);
}

/**
 * A sibling was a duplicate if another attempt of its request had been replaced, unless it had the latest `replacedMs`. In
 * schema 6, that time was capped for a first attempt at just before its request was sent.
 */
function withoutEarlyDuplicates(
  { siblings, attempts = [] }: EarlyRecord,
  schema: EarlySchema,
): EarlySibling[] {
  const replaced = attempts.filter((each) => !hasDot({ siblings }, each));
  // The attempts have the latest first, so the map keeps the earliest time of each request.
  const sentMs = new Map(replaced.map(({ requestHash, timeMs }) => [requestHash, timeMs]));
  const replacedMsOf = ({ dot, requestHash, replacedMs }: EarlySibling): number =>
    schema === 5 || attempts.some((each) => sameDot(each.dot, dot))
      ? replacedMs
      : Math.min(replacedMs, (sentMs.get(requestHash) ?? Infinity) - 1);
  const latestMs = Math.max(...siblings.map(replacedMsOf));
  return siblings.filter((each) => replacedMsOf(each) === latestMs || !sentMs.has(each.requestHash));
}

/**
 * In a last-write-wins bucket, `deletedMs` ended the histories that began before it, and today it also ends one that began
 * at it. A put with the context of a delete had the delete's time as its origin, and today it has the next millisecond.
 */
function upgradeTimes(sibling: Sibling): Sibling {
  const { originMs: _, deletedMs = 0, ...rest } = sibling;
  const originMs = originOf(sibling) + Number(followsDelete(sibling));
  return withDeletedMs({ ...rest, ...(originMs !== sibling.modifiedMs && { originMs }) }, deletedMs - 1);
}

function followsDelete(sibling: Sibling): boolean {
  return !sibling.tombstone && originOf(sibling) === sibling.deletedMs;
}

/** Whether the value was deleted, and the later origin that `upgradeTimes` gives it could bring it back. */
function wouldReturn(value: Sibling, versions: readonly Sibling[]): boolean {
  if (!followsDelete(value)) return false;
  const originMs = originOf(value);
  // A tombstone with a request hash was taken for another attempt of the delete that the value had seen.
  const isTie = ({ tombstone, modifiedMs, requestHash, lifetime }: Sibling): boolean =>
    tombstone &&
    modifiedMs === originMs &&
    requestHash === "" &&
    value.modifiedMs < lifetime.retainUntilMs + SWEEP_DELAY_MS;
  return versions.some((each) => isTie(each) || each.deletedMs === originMs + 1);
}

function upgradeConsensus(consensus: Consensus, name: KeyRecord, schema: EarlySchema): Consensus {
  const proposal =
    consensus.proposal && (upgradeEarlyRecord(consensus.proposal, schema) ?? consensus.proposal);
  if (consensus.log.length === 0) return { ...consensus, proposal };
  const log = decode(decisionLogCodec, consensus.log);
  // The stamp stands in for the origin, so that a save with the context of a retry loses against a later delete.
  const requests = log.requests.map((each) => ({
    ...each,
    result: withOrigin(each.result, kindOf(name) === "values" ? 0 : each.stampMs),
  }));
  return { ...consensus, proposal, log: encode(decisionLogCodec, { ...log, requests }) };
}
