import { createHash } from "node:crypto";

/**
 * The bytes that clients of the fault tests write. They name the write, its key and what its author had been
 * shown. They also contain what the workload stores. The checksum shows whether a client wrote exactly these
 * bytes.
 */
export interface FaultValue {
  /** The id of the write, which is also its request id. */
  readonly id: string;
  readonly key: string;
  /** The ids in the answer that gave the context for this write. */
  readonly saw: readonly string[];
  /** The set workload: all elements in the set. */
  readonly elements?: readonly string[];
  /** The counter workload: the increments of each counting client. */
  readonly counts?: Readonly<Record<string, number>>;
}

const CHECKSUM_DIGITS = 32;

/** @param padding the number of bytes that only make the value longer */
export function encodeFaultValue(value: FaultValue, padding: number): Uint8Array {
  const body = JSON.stringify({ ...value, padding: "x".repeat(padding) });
  return Buffer.from(checksumOf(body) + body);
}

/** Undefined if the bytes differ from what was written. */
export function decodeFaultValue(bytes: Uint8Array): FaultValue | undefined {
  const text = Buffer.from(bytes).toString();
  const body = text.slice(CHECKSUM_DIGITS);
  return text.slice(0, CHECKSUM_DIGITS) === checksumOf(body) ? (JSON.parse(body) as FaultValue) : undefined;
}

function checksumOf(body: string): string {
  return createHash("md5").update(body).digest("hex");
}
