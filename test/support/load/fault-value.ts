import { createHash } from "node:crypto";

/**
 * The values that the fault test clients write. Each identifies its write, its key and the writes that its
 * writer had seen, and carries the workload's payload. A checksum detects any change to the bytes.
 */
export interface WorkloadValue {
  /** The ID of the write, which is also its request ID. */
  readonly id: string;
  readonly key: string;
  /** The IDs of the writes in the response that provided this write's context. */
  readonly seenIds: readonly string[];
  /** For the set workload: all elements of the set. */
  readonly elements?: readonly string[];
  /** For the counter workload: the number of increments by each client. */
  readonly counts?: Readonly<Record<string, number>>;
}

const CHECKSUM_DIGITS = 32;

/** @param padding the number of filler bytes */
export function encodeFaultValue(value: WorkloadValue, padding: number): Uint8Array {
  const body = JSON.stringify({ ...value, padding: "x".repeat(padding) });
  return Buffer.from(checksumOf(body) + body);
}

/** Returns undefined on a checksum mismatch. */
export function decodeFaultValue(bytes: Uint8Array): WorkloadValue | undefined {
  const text = Buffer.from(bytes).toString();
  const body = text.slice(CHECKSUM_DIGITS);
  return text.slice(0, CHECKSUM_DIGITS) === checksumOf(body)
    ? (JSON.parse(body) as WorkloadValue)
    : undefined;
}

function checksumOf(body: string): string {
  return createHash("md5").update(body).digest("hex");
}
