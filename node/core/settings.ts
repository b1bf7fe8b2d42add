/**
 * A node's limits and defaults, which can safely differ between nodes. Settings that must be the same across
 * the cluster are in the ring document (ring/ring.ts).
 */
export type NodeSettings = Readonly<typeof DEFAULTS>;

const DEFAULTS = {
  /**
   * For slow hosts: an integer that multiplies how long this node waits for a peer or for its own disk before it
   * gives up, fails over or suspects a fault. Components apply it to their constants, and `scaledDefaults` to
   * the settings below.
   *
   * It does not apply to the intervals of background work, to limits on clients, to times that all nodes must
   * agree on, or to timeouts of 30 s and more, which only catch hangs.
   */
  timeoutScale: 1,
  /** R and W for requests that do not specify them. */
  readQuorum: 2,
  writeQuorum: 2,
  requestTimeoutMs: 2_000,
  /** Caps a request's `timeout_ms`. */
  maxRequestTimeoutMs: 60_000,
  /** The upper bound of the concurrency limit, for reads and writes separately (requests/admission.ts). */
  maxRequests: 256,
  /**
   * A client write is rejected if it would leave more siblings than this. Replication and repair are exempt.
   */
  maxSiblings: 100,
  /**
   * Like `maxSiblings`, for the size of the entire record, which every write hashes, copies and sends. It has room for
   * the four siblings that a write can leave in a last-write-wins bucket.
   */
  maxRecordBytes: 5 * 1024 * 1024,
  /**
   * The total size of the large records that this node writes at once as a coordinator. A record counts as large if it
   * exceeds 1/32 of this (coordinator/quorum/large-writes.ts). Only tests change it.
   */
  maxLargeWriteBytes: 4 * 1024 * 1024,
  /** An update cannot grow the paths and values of a document beyond this size. */
  maxDocumentBytes: 512 * 1024,
  /** How many first attempts a key's request log holds, and how many retries (version/request-log.ts). */
  maxLoggedRequests: 128,
  /** An acceptor remembers the promises for at least this many keys, and at most twice as many. */
  maxPromises: 8_192,
  /**
   * How far an acceptor raises its persisted ballot bound at a time, so that most promises need no disk write
   * (coordinator/conditional/acceptor.ts).
   */
  ballotBoundStep: 1_000_000,
  /**
   * The age at which a document forgets a request and compacts a counter cell. It must be the same on all nodes,
   * so only tests change it.
   */
  documentIdleMs: 86_400_000,
  /**
   * Bounds of the hedge delay, after which a request to an unresponsive replica is also sent to another node.
   * The round trip to distant nodes is added (coordinator/quorum/hedging.ts).
   */
  minHedgeDelayMs: 20,
  maxHedgeDelayMs: 250,
  /**
   * The longest that a forwarded request waits for an unresponsive node before failing over, unless that
   * node is distant or all peers are late (coordinator/quorum/hedging.ts).
   */
  maxFailoverDelayMs: 75,
  /** The limit on concurrent read repairs. Further ones are dropped and counted. */
  maxReadRepairs: 64,
  /** The limit on in-flight calls to one endpoint of one peer. Further calls fail without being sent. */
  maxCallsPerPeer: 1_024,
  /** How often this node checks for hints to deliver. It also checks whenever an owner connects. */
  handoffIntervalMs: 10_000,
  /** How many hints are sent to one owner concurrently. Each counts toward `maxCallsPerPeer`. */
  handoffBatchRows: 128,
  /** The interval between gossip rounds, with ±20% jitter. */
  gossipIntervalMs: 1_000,
  /** The interval between anti-entropy exchanges with each peer replica, with some jitter. */
  antiEntropyIntervalMs: 60_000,
  /**
   * Differing leaves are compared again after this delay, so that in-flight writes are not mistaken for
   * divergence.
   */
  antiEntropyRecheckMs: 1_000,
  /** The scrub verifies every local row once per interval. */
  scrubIntervalMs: 86_400_000,
  /**
   * Background work on fewer rows than this looks them up by position, instead of reading the file sequentially
   * (storage/reader/listing.ts). Only tests change it.
   */
  minFileOrderKeys: 10_000,
  /** The interval between scans for collectable tombstones. With 0, this node starts no GC rounds. */
  tombstoneGcIntervalMs: 600_000,
  /**
   * The grace period between the two surveys of a GC round (repair/gc-protocol.ts). The longest of all members
   * applies.
   */
  tombstoneGcGraceMs: 120_000,
  /**
   * A node that has left the ring is evicted, and its data abandoned, if it is down for longer than this
   * (ring/ring.ts).
   */
  departedNodeTimeoutMs: 86_400_000,
  /**
   * How long a leaving member stays in the ring after the cutover, so that its clients can move to other nodes. The
   * configuration derives it from the shutdown delay.
   */
  leaveDelayMs: 0,
  /** The size limit of hints.db. Beyond it the node rejects new hints, but never drops existing ones. */
  maxHintBytes: 4 * 1024 ** 3,
  /** The size limit of all change logs together. The configuration derives it from the size of the volume. */
  maxChangeLogBytes: 1024 ** 3,
  /** The node stops coordinating new writes while its oldest queued write is older than this. */
  maxStoreQueueAgeMs: 1_000,
  /**
   * The memory limit for in-flight client requests: request bodies, records read for them, and unsent
   * responses.
   */
  maxInflightBytes: 64 * 1024 * 1024,
  /** The size of the read cache. 0 disables it. */
  readCacheBytes: 32 * 1024 * 1024,
};

export const defaultSettings: NodeSettings = DEFAULTS;

/**
 * With a shorter `tombstoneGcGraceMs`, a deleted value could reappear, because an old version can be in
 * flight for almost this long: a connection is closed after 5 s without traffic, and a record is resent for
 * up to 22 s (repair/anti-entropy/sync.ts). Only tests may use less.
 *
 * Those times, and the longest stall that goes undetected, are proportional to `timeoutScale`, so this limit is
 * too. Members may have different scales, because a round uses the longest grace period of any of them.
 */
export const SAFE_TOMBSTONE_GC_GRACE_MS = 40_000;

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
