/**
 * A node's limits and defaults, which can safely differ between nodes. Settings that must be the same across
 * the cluster are in the ring document (ring/ring.ts).
 */
export interface NodeSettings {
  /**
   * For slow hosts: an integer that multiplies how long this node waits for a peer or for its own disk before it
   * gives up, fails over or suspects a fault. Components apply it to their constants, and `scaledDefaults` to
   * the settings below.
   *
   * It does not apply to the intervals of background work, to limits on clients, to times that all nodes must
   * agree on, or to timeouts of 30 s and more, which only catch hangs.
   */
  readonly timeoutScale: number;
  /** R and W for requests that do not specify them. */
  readonly readQuorum: number;
  readonly writeQuorum: number;
  readonly requestTimeoutMs: number;
  /** Caps a request's `timeout_ms`. */
  readonly maxRequestTimeoutMs: number;
  /**
   * A client write is rejected if it would leave more siblings than this. Replication and repair are exempt.
   */
  readonly maxSiblings: number;
  /** Like `maxSiblings`, for the size of the entire record. */
  readonly maxRecordBytes: number;
  /** An update cannot grow the paths and values of a document beyond this size. */
  readonly maxDocumentBytes: number;
  /** How many first attempts a key's request log holds, and how many retries (version/request-log.ts). */
  readonly maxLoggedRequests: number;
  /** An acceptor remembers the promises for at least this many keys, and at most twice as many. */
  readonly maxPromises: number;
  /** How many ballots an acceptor can promise before it writes to its disk again (coordinator/acceptor.ts). */
  readonly ballotBoundStep: number;
  /** After this many increments, a counter's increments share cells (version/document-update.ts). */
  readonly busyCounterIncrements: number;
  /**
   * The age at which a document forgets a request and compacts a counter cell. It must be the same on all nodes,
   * so only tests change it.
   */
  readonly documentIdleMs: number;
  /**
   * Bounds of the hedge delay, after which a request to an unresponsive replica is also sent to another node.
   */
  readonly minHedgeDelayMs: number;
  readonly maxHedgeDelayMs: number;
  /**
   * The longest that a forwarded request waits for an unresponsive node before failing over
   * (coordinator/forward.ts).
   */
  readonly maxFailoverDelayMs: number;
  /** The limit on concurrent read repairs. Further ones are dropped and counted. */
  readonly maxReadRepairs: number;
  /** The limit on in-flight calls to one peer. Further calls fail without being sent. */
  readonly maxCallsPerPeer: number;
  /** How often this node checks for hints to deliver. It also checks whenever an owner connects. */
  readonly handoffIntervalMs: number;
  /** How many hints are sent to one owner concurrently. Each counts toward `maxCallsPerPeer`. */
  readonly handoffBatchRows: number;
  /** The interval between gossip rounds, with ±20% jitter. */
  readonly gossipIntervalMs: number;
  /** The interval between anti-entropy exchanges with each peer replica, with some jitter. */
  readonly antiEntropyIntervalMs: number;
  /**
   * Differing leaves are compared again after this delay, so that in-flight writes are not mistaken for
   * divergence.
   */
  readonly antiEntropyRecheckMs: number;
  /** The scrub verifies every local row once per interval. */
  readonly scrubIntervalMs: number;
  /**
   * Background work on fewer rows than this reads them by position, and not in a pass over the file
   * (storage/reader/listing.ts). Only tests change it.
   */
  readonly minFileOrderKeys: number;
  /** The interval between scans for collectable tombstones. With 0, this node starts no GC rounds. */
  readonly tombstoneGcIntervalMs: number;
  /**
   * The grace period between the two passes of a GC round (repair/gc-protocol.ts). The longest of all members
   * applies.
   */
  readonly tombstoneGcGraceMs: number;
  /**
   * A node that has left the ring is evicted, and its data abandoned, if it is down for longer than this
   * (ring/ring.ts).
   */
  readonly departedNodeTimeoutMs: number;
  /** The size limit of hints.db. Beyond it the node rejects new hints, but never drops existing ones. */
  readonly maxHintBytes: number;
  /** The node stops coordinating new writes while its oldest queued write is older than this. */
  readonly maxStoreQueueAgeMs: number;
  /**
   * The memory limit for in-flight client requests: request bodies, records read for them, and unsent
   * responses.
   */
  readonly maxInflightBytes: number;
  /** The size of the read cache. 0 disables it. */
  readonly readCacheBytes: number;
}

/**
 * With a shorter `tombstoneGcGraceMs`, a deleted value could reappear, because an old version can be in
 * flight for almost this long: a connection is closed after 5 s without traffic, and a record is resent for
 * up to 22 s (repair/anti-entropy/sync.ts). Only tests may use less.
 *
 * Those times, and the longest stall that goes undetected, are proportional to `timeoutScale`, so this limit is
 * too. Members may have different scales, because a round uses the longest grace period of any of them.
 */
export const SAFE_TOMBSTONE_GC_GRACE_MS = 40_000;

export const defaultSettings: NodeSettings = {
  timeoutScale: 1,
  readQuorum: 2,
  writeQuorum: 2,
  requestTimeoutMs: 2_000,
  maxRequestTimeoutMs: 60_000,
  maxSiblings: 100,
  maxRecordBytes: 16 * 1024 * 1024,
  maxDocumentBytes: 512 * 1024,
  maxLoggedRequests: 128,
  maxPromises: 8_192,
  ballotBoundStep: 1_000_000,
  busyCounterIncrements: 16,
  documentIdleMs: 86_400_000,
  minHedgeDelayMs: 20,
  maxHedgeDelayMs: 250,
  maxFailoverDelayMs: 75,
  maxReadRepairs: 64,
  maxCallsPerPeer: 1_024,
  handoffIntervalMs: 10_000,
  handoffBatchRows: 128,
  gossipIntervalMs: 1_000,
  antiEntropyIntervalMs: 60_000,
  antiEntropyRecheckMs: 1_000,
  scrubIntervalMs: 86_400_000,
  minFileOrderKeys: 10_000,
  tombstoneGcIntervalMs: 600_000,
  tombstoneGcGraceMs: 120_000,
  departedNodeTimeoutMs: 86_400_000,
  maxHintBytes: 4 * 1024 ** 3,
  maxStoreQueueAgeMs: 1_000,
  maxInflightBytes: 64 * 1024 * 1024,
  readCacheBytes: 32 * 1024 * 1024,
};

/** The default settings of a node with this `timeoutScale`. */
export function scaledDefaults(timeoutScale: number): NodeSettings {
  return {
    ...defaultSettings,
    timeoutScale,
    requestTimeoutMs: defaultSettings.requestTimeoutMs * timeoutScale,
    minHedgeDelayMs: defaultSettings.minHedgeDelayMs * timeoutScale,
    maxHedgeDelayMs: defaultSettings.maxHedgeDelayMs * timeoutScale,
    maxFailoverDelayMs: defaultSettings.maxFailoverDelayMs * timeoutScale,
    maxStoreQueueAgeMs: defaultSettings.maxStoreQueueAgeMs * timeoutScale,
    tombstoneGcGraceMs: defaultSettings.tombstoneGcGraceMs * timeoutScale,
  };
}
