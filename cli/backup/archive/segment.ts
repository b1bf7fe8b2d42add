import { hash } from "node:crypto";
import { isObject, parseJson } from "../../../client/http.ts";
import { createEncrypter } from "../crypto.ts";
import { compressLines } from "../backup.ts";
import type { Trust } from "../manifest.ts";
import { CorruptFileError } from "../read.ts";
import { type BackupSigner, isSigningKey, isValidSignature } from "../signature.ts";
import type { BackupStorage } from "../storage.ts";
import { fileOf, type SegmentName } from "./catalog.ts";

/**
 * The file of a segment. It is written in one step, so a kill leaves all of it or nothing. Its parts are:
 *
 * 1. the line `FORMAT`, which also keeps the signed bytes from passing for a manifest or a checkpoint;
 * 2. the header, as one line of JSON;
 * 3. the signature of those two lines in base64, or an empty line;
 * 4. unless there are none, export lines that are compressed and encrypted like a file of a backup. A key or item has at
 *    most one line, with no siblings if it was deleted.
 */

const FORMAT = "dynamokv archive segment 1\n";

/** Describes a series up to and including one segment. An archiver needs nothing else to continue from there. */
export interface SeriesState {
  /** The feed's cursor after the last page. */
  readonly cursor: string;
  /** The sum of `unreadable` over all pages. */
  readonly unreadable: number;
  /** An estimate of what it costs to replay the segments, in bytes. */
  readonly weight: number;
  /** The weight at the first point. Absent before that. */
  readonly baseWeight?: number | undefined;
}

export interface SegmentHeader extends SeriesState {
  /** Ties the segment to its cluster, bucket, time and parent. */
  readonly file: string;
  /** As in a manifest. */
  readonly signedBy?: string | undefined;
  readonly encryptedTo?: readonly string[] | undefined;
  readonly uncompressedBytes: number;
  /** Of the stored lines, hex-encoded. */
  readonly sha256: string;
}

export interface ArchiveKeys {
  /** Undefined for no signature. */
  readonly signer: BackupSigner | undefined;
  /** Undefined for no encryption. */
  readonly encryptedTo: readonly string[] | undefined;
}

export async function writeSegment(
  storage: BackupStorage,
  { name, state, lines }: { name: SegmentName; state: SeriesState; lines: Buffer },
  { signer, encryptedTo }: ArchiveKeys,
): Promise<void> {
  let body: Uint8Array = lines;
  if (lines.length > 0) {
    body = await compressLines(lines);
    if (encryptedTo !== undefined) body = await createEncrypter(encryptedTo).encrypt(body);
  }
  const header: SegmentHeader = {
    file: fileOf(name),
    signedBy: signer?.publicKey,
    encryptedTo,
    ...state,
    uncompressedBytes: lines.length,
    sha256: hash("sha256", body),
  };
  const signed = Buffer.from(`${FORMAT}${JSON.stringify(header)}\n`);
  const signature = Buffer.from(signer?.sign(signed) ?? []).toString("base64");
  await storage.write(header.file, Buffer.concat([signed, Buffer.from(`${signature}\n`), body]));
}

export interface Segment {
  readonly header: SegmentHeader;
  readonly body: Uint8Array;
}

/** Rejects with CorruptFileError if the segment is missing, altered, from elsewhere, or not trusted. */
export async function readSegment(
  storage: BackupStorage,
  name: SegmentName,
  signers: Trust["signers"],
): Promise<Segment> {
  const file = fileOf(name);
  const refuse = (reason: string): Error => new CorruptFileError(`${file} ${reason}`);
  const stored = await storage.read(file);
  if (stored === undefined) throw refuse("is missing");
  const bytes = Buffer.from(stored.buffer, stored.byteOffset, stored.length);
  const signedEnd = bytes.indexOf("\n", FORMAT.length) + 1;
  const bodyStart = bytes.indexOf("\n", signedEnd) + 1;
  const header = parseJson(bytes.subarray(FORMAT.length, signedEnd));
  if (bytes.toString("latin1", 0, FORMAT.length) !== FORMAT || !isHeader(header))
    throw refuse("is corrupt, or from a later version of dynamokv");
  const { signedBy } = header;
  if (signers !== "any") {
    const signature = Buffer.from(bytes.toString("latin1", signedEnd, bodyStart), "base64");
    if (signedBy !== undefined && !isValidSignature(bytes.subarray(0, signedEnd), signature, signedBy))
      throw refuse("has a bad signature");
    if (!signers.includes(signedBy))
      throw refuse(
        signedBy === undefined
          ? "is not signed (see --unverified)"
          : `is signed by the unknown key ${signedBy} (see --signed-by)`,
      );
  }
  if (header.file !== file) throw refuse(`does not belong here: it was written as ${header.file}`);
  const body = bytes.subarray(bodyStart);
  if (hash("sha256", body) !== header.sha256) throw refuse("is corrupt: its SHA-256 does not match");
  return { header, body };
}

function isHeader(header: unknown): header is SegmentHeader {
  if (!isObject(header)) return false;
  const { cursor, unreadable, weight, uncompressedBytes, signedBy, encryptedTo = [] } = header;
  return (
    typeof cursor === "string" &&
    [unreadable, weight, uncompressedBytes].every((count) => Number.isSafeInteger(count)) &&
    (signedBy === undefined || (typeof signedBy === "string" && isSigningKey(signedBy))) &&
    Array.isArray(encryptedTo)
  );
}
