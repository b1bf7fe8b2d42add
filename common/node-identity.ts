import { crc32 } from "node:zlib";

/**
 * The file in the data directory that holds the node's ID. If it is placed in an empty directory, the node
 * rejoins as a member that lost its disk and recovers its data from the other replicas.
 */
export const NODE_IDENTITY_FILE = "node.json";

/** The content of the file. It has a checksum, because most bit flips would leave another valid ID. */
export function formatNodeIdentity(id: string): string {
  return `${JSON.stringify({ id, crc32: crc32(id) })}\n`;
}

/** Returns the ID, or undefined if the text is corrupt. */
export function parseNodeIdentity(text: string): string | undefined {
  try {
    const { id, crc32: checksum } = JSON.parse(text) as { id: string; crc32: unknown };
    return crc32(id) === checksum ? id : undefined;
  } catch {
    return undefined;
  }
}
