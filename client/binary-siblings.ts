import { type EntryFields, Sibling } from "./entry.ts";

/** Parses the format of docs/http.md#binary-siblings. */

/** The values are views of `bytes`. Returns undefined if those are malformed. */
export function parseBinarySiblings(
  bytes: Uint8Array,
): Required<Pick<EntryFields, "siblings" | "context" | "etag" | "owners">> | undefined {
  const body = Buffer.isBuffer(bytes) ? bytes : Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
  let at = 0;
  /** Returns the offset of the next field. Reading beyond the end throws a RangeError. */
  const take = (length: number): number => (at += length) - length;
  const text = (): string => body.toString("latin1", take(2 + body.readUInt16BE(at)) + 2, at);
  const time = (): Date | undefined => {
    const milliseconds = body.readDoubleBE(take(8));
    return milliseconds === 0 ? undefined : new Date(milliseconds);
  };
  try {
    const owners = { responded: body.readUInt8(take(1)), total: body.readUInt8(take(1)) };
    const etag = text();
    const context = text();
    const siblings: Sibling[] = [];
    for (let count = body.readUInt32BE(take(4)); count > 0; count--)
      siblings.push(
        new Sibling({
          contentType: text(),
          modified: time(),
          expires: time(),
          renewableUntil: time(),
          bytes: body.subarray(take(4 + body.readUInt32BE(at)) + 4, at),
        }),
      );
    return at === body.length ? { siblings, context, etag, owners } : undefined;
  } catch {
    return undefined;
  }
}
