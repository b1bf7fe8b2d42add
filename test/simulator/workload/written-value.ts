/**
 * The values that clients write. Each contains the write's ID, its key and the IDs of the writes that its
 * client had observed, so causality can be checked without decoding contexts. A checksum detects bytes that
 * no client wrote.
 */
export interface WrittenValue {
  readonly id: string;
  readonly key: string;
  readonly observedIds: readonly string[];
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function encodeValue(value: WrittenValue, padding: number): Uint8Array {
  const body = `${value.id}|${value.key}|${value.observedIds.join(",")}|${"x".repeat(padding)}`;
  return encoder.encode(`${checksum(body)}|${body}`);
}

/** Returns undefined if the bytes are corrupt. */
export function decodeValue(bytes: Uint8Array): WrittenValue | undefined {
  const content = decoder.decode(bytes);
  const body = content.slice(9);
  if (content.slice(0, 9) !== `${checksum(body)}|`) return undefined;
  const [id, key, observedIds] = body.split("|");
  if (id === undefined || key === undefined || observedIds === undefined) return undefined;
  return { id, key, observedIds: observedIds === "" ? [] : observedIds.split(",") };
}

/** FNV-1a as 8 hex digits. */
function checksum(body: string): string {
  let hash = 0x811c9dc5;
  for (let i = 0; i < body.length; i++) hash = Math.imul(hash ^ body.charCodeAt(i), 0x01000193);
  return (hash >>> 0).toString(16).padStart(8, "0");
}
