/**
 * How much a record holds. Merges apply these limits, so they must be the same on all nodes, and are not settings.
 * Only the simulator changes them, so that its short runs reach them.
 */
export const recordLimits = {
  /**
   * The dots in the context of a read. Each takes 10 to 14 bytes, which leaves the rest of MAX_CONTEXT_BYTES for a
   * series of writes without another read.
   */
  readDots: 512,
  /**
   * The attempts that a record remembers, at about 25 bytes each, until GC prunes them. A node that crashes or stalls
   * causes a retry for each write of the key that it has in flight, which can be hundreds. If those retries are
   * forgotten before the node returns, its first attempts count as new writes.
   */
  attempts: 1_024,
  /** The replaced writes that a hint carries. */
  carriedAttempts: 128,
  /** The fields and set members of a document, or of a Redis hash or set. */
  elements: 2_000,
  /** The removed counter cells that a document remembers. */
  markers: 1_000,
  /** The number of canceled increments in a counter cell at which its actor starts a new cell. */
  canceled: 128,
};
