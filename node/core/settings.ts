/**
 * Limits and defaults. They may differ from node to node without harm. What must be equal in the whole
 * cluster is in the ring document (ring/ring.ts).
 */
export interface NodeSettings {
  /** R and W of requests that do not name them. */
  readonly readQuorum: number;
  readonly writeQuorum: number;
  readonly requestTimeoutMs: number;
  /** A longer `timeout_ms` is cut to this. */
  readonly maxRequestTimeoutMs: number;
  /**
   * A write is refused if it would leave more siblings than this. Replication and repair are never refused.
   */
  readonly maxSiblings: number;
  /** The same limit for the bytes of the whole record. */
  readonly maxRecordBytes: number;
  /** Bounds of the hedge delay: if a replica is silent for that long, another node is asked too. */
  readonly minHedgeDelayMs: number;
  readonly maxHedgeDelayMs: number;
  /** Silence after which a request is handed to the next node (coordinator/forward.ts). */
  readonly maxHandOnDelayMs: number;
  /** Read repairs that run at the same time. Further ones are dropped and counted. */
  readonly maxReadRepairs: number;
  /** Calls to one peer that wait for a reply. Further calls are not sent. */
  readonly callsPerPeerMax: number;
  /** How often this node looks for hints to deliver. It also looks when an owner connects. */
  readonly handoffIntervalMs: number;
  /** Hints sent to one owner at the same time. Each of them counts for `callsPerPeerMax`. */
  readonly handoffBatchRows: number;
  /** Pause between two rounds of gossip, plus or minus a fifth. */
  readonly gossipIntervalMs: number;
  /** Time from one comparison with a co-owner to the next, varied a little. */
  readonly antiEntropyIntervalMs: number;
  /** Leaves that differ are compared again after this time: a write in progress is not a difference. */
  readonly antiEntropyRecheckMs: number;
  /** Each row on this node's disk is checked once in this time. */
  readonly scrubIntervalMs: number;
  /** Time between two searches for tombstones that can be removed. 0: this node begins none. */
  readonly tombstoneGcIntervalMs: number;
  /** Pause within a seal round (repair/gc-protocol.ts). The longest pause of all members applies. */
  readonly tombstoneGcGraceMs: number;
  /** If a node has left the ring and is away for longer, its copies are given up (ring/ring.ts). */
  readonly departedNodeTimeoutMs: number;
  /** Limit of hints.db. Above it the node refuses further hints. It never drops one for space. */
  readonly maxHintBytes: number;
  /** If a write waits for longer than this in the store's queue, the node refuses to coordinate. */
  readonly maxStoreQueueAgeMs: number;
  /**
   * Bytes held for clients at the same time: request bodies, records read for them, and answers not yet sent.
   */
  readonly maxInflightBytes: number;
  /** Memory for recently read records; 0 for none. */
  readonly readCacheBytes: number;
}

/**
 * With a shorter `tombstoneGcGraceMs`, a deleted value could come back, because an old copy may be on its way for so
 * long. A connection is closed after 5 s of silence, and a record is sent again for up to 22 s
 * (repair/anti-entropy/sync.ts). Tests may be quicker.
 */
export const SAFE_TOMBSTONE_GC_GRACE_MS = 40_000;

export const defaultSettings: NodeSettings = {
  readQuorum: 2,
  writeQuorum: 2,
  requestTimeoutMs: 2_000,
  maxRequestTimeoutMs: 60_000,
  maxSiblings: 100,
  maxRecordBytes: 16 * 1024 * 1024,
  minHedgeDelayMs: 20,
  maxHedgeDelayMs: 250,
  maxHandOnDelayMs: 75,
  maxReadRepairs: 64,
  callsPerPeerMax: 1_024,
  handoffIntervalMs: 10_000,
  handoffBatchRows: 128,
  gossipIntervalMs: 1_000,
  antiEntropyIntervalMs: 60_000,
  antiEntropyRecheckMs: 1_000,
  scrubIntervalMs: 86_400_000,
  tombstoneGcIntervalMs: 600_000,
  tombstoneGcGraceMs: 120_000,
  departedNodeTimeoutMs: 86_400_000,
  maxHintBytes: 4 * 1024 ** 3,
  maxStoreQueueAgeMs: 1_000,
  maxInflightBytes: 64 * 1024 * 1024,
  readCacheBytes: 32 * 1024 * 1024,
};
