/**
 * Receives the events that the core reports for logs and metrics. Events have bounded fields and never
 * contain a key or a value. `peerId` is always the other node that an event is about. node/telemetry has one
 * table per subject that defines how its events are counted and logged.
 */
export interface Observer {
  event(event: CoreEvent): void;
}

export type CoreEvent = EventsBySubject[keyof EventsBySubject];

/** Every event belongs to exactly one subject. */
export interface EventsBySubject {
  readonly requests: RequestEvent;
  readonly handoff: HandoffEvent;
  readonly antiEntropy: AntiEntropyEvent;
  readonly transfer: TransferEvent;
  readonly tombstoneGc: TombstoneGcEvent;
  readonly ring: RingEvent;
  readonly membership: MembershipEvent;
  readonly storage: StorageEvent;
  readonly acl: AclEvent;
}

interface FinishedPage {
  readonly result: string;
  readonly records: number;
  readonly durationMs: number;
}

/** Emitted by the coordinator of a request, unless noted otherwise. */
export type RequestEvent =
  | { readonly kind: "put_finished"; readonly result: string; readonly durationMs: number }
  | {
      readonly kind: "get_finished";
      readonly result: string;
      readonly siblings: number;
      readonly durationMs: number;
    }
  | ({ readonly kind: "scan_page_finished" } & FinishedPage)
  | ({ readonly kind: "range_read_finished" } & FinishedPage)
  | ({ readonly kind: "changes_page_finished" } & FinishedPage)
  /** A consumer of the bucket's change feed must start again. */
  | { readonly kind: "cursor_expired"; readonly bucket: string; readonly reason: string }
  /** The owners of a key returned different records for a page, so it was read again with a get. */
  | { readonly kind: "scan_record_reread" }
  | { readonly kind: "request_forwarded"; readonly peerId: string }
  /** The peer did not respond in time, so the request was also sent to the next candidate. */
  | { readonly kind: "request_failed_over"; readonly peerId: string }
  /** Emitted by a replica that rejected a request planned with an outdated ring (ring/ring.ts). */
  | { readonly kind: "stale_epoch_rejected"; readonly peerId: string }
  /** A replica had a newer ring, so the request was retried with that ring. */
  | { readonly kind: "stale_ring_retried" }
  /** An owner missed a write. Unless a hint was stored, anti-entropy has to repair it. */
  | {
      readonly kind: "write_missed";
      readonly peerId: string;
      readonly result: "hinted" | "failed" | "dropped";
    }
  /** A fallback node, possibly this one, durably stored a hint for the owner `peerId`. */
  | { readonly kind: "fallback_used"; readonly peerId: string; readonly fallbackId: string }
  | { readonly kind: "hedge_sent"; readonly operation: "put" | "get" | "range" }
  /** "unchanged" needed no write, and "conflict" lost to another round or to a new ring (coordinator/conditional/proposer.ts). */
  | {
      readonly kind: "conditional_round_finished";
      readonly result: "committed" | "unchanged" | "conflict" | "unreachable";
    }
  | { readonly kind: "read_repaired"; readonly peerId: string; readonly ok: boolean }
  | { readonly kind: "read_repair_dropped" }
  /** Emitted by a replica that has too many subscriptions to accept another (coordinator/watches.ts). */
  | { readonly kind: "watch_subscription_dropped" };

export type HandoffEvent =
  /** A batch of hints was sent. `results` has one entry per hint (repair/hinted-handoff.ts). */
  | {
      readonly kind: "hints_sent";
      readonly peerId: string;
      readonly results: readonly string[];
      readonly durationMs: number;
    }
  /** A batch of hints for a former member was sent to the current owners of their partitions. */
  | {
      readonly kind: "orphaned_hints_sent";
      readonly peerId: string;
      readonly results: readonly string[];
      readonly durationMs: number;
    }
  /** All hints for a former member have been delivered to the current owners of their partitions. */
  | { readonly kind: "orphaned_hints_delivered"; readonly peerId: string; readonly delivered: number }
  /**
   * Hints for a former member are waiting for acknowledgments. `waitingFor` lists some of the missing nodes.
   */
  | {
      readonly kind: "orphaned_hints_pending";
      readonly peerId: string;
      readonly delivered: number;
      readonly waitingFor: readonly string[];
    }
  /** All deliverable hints for this owner were delivered. Not emitted if there were none. */
  | { readonly kind: "handoff_completed"; readonly peerId: string; readonly delivered: number }
  | { readonly kind: "handoff_interrupted"; readonly peerId: string; readonly delivered: number }
  /** `count` hints or hint markers were rejected because hints.db has reached `NodeSettings.maxHintBytes`. */
  | { readonly kind: "hints_rejected"; readonly count: number; readonly hintBytes: number }
  /** A hint that a peer handed off to this node was stored durably. */
  | { readonly kind: "hint_received"; readonly peerId: string }
  /**
   * A hint marker was deleted because its record is missing here. The owner must get it from another node.
   */
  | { readonly kind: "hint_marker_dropped"; readonly peerId: string }
  /** A corrupt hint was deleted. `peerId` is "unknown" if its owner was unreadable too. */
  | { readonly kind: "hint_lost"; readonly partition: number; readonly peerId: string }
  /**
   * hints.db, with the hints for other nodes, was lost, replaced or rolled back (storage/writer/identity.ts).
   */
  | { readonly kind: "hints_database_lost"; readonly reason: "missing" | "replaced" | "rolled_back" };

/** The result of an exchange that this node initiated. repair/anti-entropy/client.ts explains the counts. */
export interface ExchangeSummary {
  readonly peerId: string;
  readonly result: "in_sync" | "repaired" | "failed" | "deferred";
  /** Why the exchange failed or was deferred; otherwise empty. */
  readonly reason: string;
  readonly recordsPulled: number;
  readonly recordsPushed: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
  readonly durationMs: number;
}

export type AntiEntropyEvent =
  | (ExchangeSummary & {
      readonly kind: "anti_entropy_exchange_finished";
      readonly partitionsDiffering: number;
      readonly rowsDiffering: number;
    })
  /** This node served a request in an exchange that a peer initiated. */
  | {
      readonly kind: "anti_entropy_request_served";
      readonly peerId: string;
      readonly request: string;
      /** "ok", or the reason why the request was rejected. */
      readonly result: string;
      /** The size of the response. */
      readonly bytes: number;
    }
  /** A step of a prefill copied this many of a peer's rows, or compared them and repaired those that differed. */
  | { readonly kind: "rows_prefilled"; readonly peerId: string; readonly rows: number }
  /** The peer could not read a page of a stream, so the prefill continues with digests. */
  | { readonly kind: "prefill_failed"; readonly peerId: string; readonly reason: string }
  /** The scrub verified a batch of rows against their digests and the Merkle tree. */
  | {
      readonly kind: "scrub_batch_finished";
      readonly rows: number;
      readonly corrupt: number;
      readonly leavesRebuilt: number;
    }
  /** An exchange found Merkle tree blocks whose root did not match their leaves, and they were rewritten. */
  | { readonly kind: "tree_roots_rebuilt"; readonly blocks: number }
  | { readonly kind: "bucket_index_built"; readonly durationMs: number }
  | { readonly kind: "scrub_failed"; readonly message: string }
  | { readonly kind: "corrupt_rows_repaired"; readonly rows: number }
  | { readonly kind: "corrupt_rows_repair_failed"; readonly peerId: string; readonly reason: string }
  /** A corrupt row could not be repaired, or only from too few copies to be sure of its latest write. */
  | {
      readonly kind: "corrupt_row_lost";
      readonly partition: number;
      readonly outcome: "marked" | "deleted" | "incomplete" | "misplaced";
    };

export type TransferEvent =
  /**
   * An exchange fetched data that a ring change moves to this node. Of the `partitions` compared, `inSync`
   * are those for which this node now has everything that the peer has.
   */
  | (ExchangeSummary & {
      readonly kind: "partitions_transferred";
      readonly partitions: number;
      readonly inSync: number;
    })
  /** Misplaced rows were handed off to their owners, and deleted here if all owners have them. */
  | {
      readonly kind: "misplaced_handoff_completed";
      readonly partitions: number;
      readonly rowsDropped: number;
      /** The owners that are unreachable. */
      readonly waitingFor: readonly string[];
    }
  /** Misplaced rows could not be handed off to this owner. */
  | { readonly kind: "misplaced_handoff_failed"; readonly peerId: string; readonly reason: string }
  /** This node was evicted (ring/ring.ts), so its data is quarantined instead of being handed off. */
  | { readonly kind: "data_abandoned"; readonly keys: number; readonly hasHints: boolean };

/**
 * "completed" means that the round succeeded, even if it collected nothing. After "too_many_hints", it has
 * skipped some partitions. The others say why it was aborted.
 */
export type GcRoundResult =
  | "completed"
  | "ring_changing"
  | "timeout"
  | "rejected"
  | "ring_mismatch"
  | "recovering"
  | "invalid_response"
  | "interrupted"
  | "too_many_hints";

export type TombstoneGcEvent =
  /**
   * A GC round that this node initiated has finished (repair/tombstone-gc.ts). `peerId` is the node that
   * kept it from completing, or empty.
   */
  | {
      readonly kind: "tombstone_gc_round_finished";
      readonly result: GcRoundResult;
      readonly peerId: string;
      readonly candidates: number;
      readonly collected: number;
    }
  /** After a GC round, this node purged `dropped` rows and pruned the vector clocks of `pruned` rows. */
  | { readonly kind: "tombstones_purged"; readonly dropped: number; readonly pruned: number };

export type RingEvent =
  | {
      readonly kind: "ring_installed";
      readonly generation: number;
      readonly epoch: number;
      readonly hash: string;
      readonly members: number;
    }
  /** The peer has a different ring with the same epoch. */
  | {
      readonly kind: "ring_conflict";
      readonly epoch: number;
      readonly localHash: string;
      readonly peerHash: string;
      readonly peerId: string;
    }
  /**
   * This node proposed an epoch (reconfig/epoch-proposer.ts). `changeId` is empty if it is not part of a ring
   * change.
   */
  | {
      readonly kind: "epoch_proposed";
      readonly step: string;
      readonly changeId: string;
      readonly epoch: number;
    }
  | {
      readonly kind: "epoch_proposal_finished";
      readonly step: string;
      readonly changeId: string;
      readonly epoch: number;
      readonly result: "decided" | "concurrent_change" | "ineligible" | "consensus_timeout";
      readonly ballots: number;
      /** Why the proposal failed. Empty if it was decided or lost to a concurrent change. */
      readonly message: string;
      readonly durationMs: number;
    }
  /** The ring change in progress is not ready for its next step yet (repair/rebalance/driver.ts). */
  | {
      readonly kind: "ring_change_waiting";
      readonly changeId: string;
      readonly phase: string;
      readonly moved: number;
      readonly total: number;
      /**
       * The first unmet condition: the partition, the node that gains it (empty after the cutover), and the
       * actual and required number of owners.
       */
      readonly partition: number;
      readonly peerId: string;
      readonly actual: number;
      readonly required: number;
      /** How long this node has been in this phase. */
      readonly durationMs: number;
    };

/** The failure detector changed a peer's status. membership/failure-detector.ts lists the reasons. */
export interface PeerStateChange<Kind> {
  readonly kind: Kind;
  readonly peerId: string;
  readonly reason: string;
  readonly previousReason: string;
  /** How long the peer had its previous status, or 0 for a new peer. */
  readonly previousStateMs: number;
}

export type MembershipEvent =
  | PeerStateChange<"peer_up">
  | PeerStateChange<"peer_slow">
  | PeerStateChange<"peer_down">
  /** This node's event loop was blocked for `durationMs`. That time does not count toward peer timeouts. */
  | { readonly kind: "node_stalled"; readonly durationMs: number }
  /** This node's wall clock differs from cluster time; `offsetMs` is positive if it is ahead. */
  | { readonly kind: "clock_skew_detected"; readonly offsetMs: number }
  | { readonly kind: "peer_call_timed_out"; readonly peerId: string }
  | { readonly kind: "peer_message_rejected"; readonly peerId: string; readonly reason: string }
  | { readonly kind: "gossip_finished"; readonly result: "ok" | "timeout" | "rejected" };

export type AclEvent =
  /** This version of the ACL is now in effect on this node. */
  | {
      readonly kind: "acl_changed";
      readonly version: number;
      readonly anonymous: string;
      readonly users: number;
    }
  /** Concurrent changes to these settings, such as "user shop", were merged restrictively. */
  | { readonly kind: "acl_conflict"; readonly settings: readonly string[] }
  /** The stored ACL is corrupt or lost, so this node denies all clients. */
  | { readonly kind: "acl_invalid"; readonly reason: string }
  | { readonly kind: "acl_save_failed"; readonly reason: string };

/** How a node detected that it lost data. "restarted": a previous process exited before recovery finished. */
export type LossReason =
  "new_database" | "replaced_database" | "rolled_back" | "ring_state_lost" | "restarted";

export type StorageEvent =
  /** Siblings were found to be duplicates of writes that had been replaced (version/superseded.ts). */
  | { readonly kind: "retries_dropped"; readonly count: number }
  /** An expiry sweep deleted rows from data.db. */
  | { readonly kind: "rows_expired"; readonly rows: number }
  | {
      readonly kind: "batch_committed";
      readonly writes: number;
      readonly bytes: number;
      readonly durationMs: number;
    }
  | { readonly kind: "commit_failed"; readonly code: string; readonly message: string }
  /** An operation on the disk that no request waits for, such as a checkpoint, has failed. */
  | { readonly kind: "disk_error"; readonly operation: string; readonly message: string }
  | { readonly kind: "row_corrupt"; readonly database: "data" | "hints" }
  /** See storage/undecodable.ts. `position` is in hex, and `reason` is the decoder's error. */
  | {
      readonly kind: "row_undecodable";
      readonly database: "data" | "hints";
      readonly position: string;
      readonly reason: string;
    }
  /**
   * A corrupt index was rebuilt. `rowsDisplaced` counts the rows that it had hidden and whose keys were
   * written again in the meantime, so that the table had two rows for one position.
   */
  | { readonly kind: "indexes_rebuilt"; readonly database: "data" | "hints"; readonly rowsDisplaced: number }
  /**
   * This node lost data or resumed an earlier recovery. Its reads do not count toward R until recovery
   * finishes.
   */
  | { readonly kind: "recovery_started"; readonly reason: LossReason }
  | { readonly kind: "recovery_finished" }
  /**
   * These databases were restored from backups older than the GC round `peerGcEpoch`, so they are not served.
   * GC epochs are timestamps (repair/tombstone-gc.ts).
   */
  | {
      readonly kind: "stale_data_detected";
      readonly databases: readonly string[];
      readonly localGcEpoch: number;
      readonly peerGcEpoch: number;
    }
  /** A peer has passed a GC round that this node has not reached, and nothing corroborates that yet. */
  | {
      readonly kind: "gc_clock_conflict";
      readonly peerId: string;
      readonly localGcEpoch: number;
      readonly peerGcEpoch: number;
    }
  /** A database cannot be repaired in place (storage/salvage.ts). */
  | { readonly kind: "database_corrupt"; readonly database: "data" | "hints"; readonly message: string }
  /** data.db has rows, but its identity row is corrupt. The node proceeds as after a restore of unknown age. */
  | { readonly kind: "identity_corrupt" }
  /** An administrator decided to serve the stale data anyway. */
  | { readonly kind: "stale_data_accepted"; readonly databases: readonly string[] }
  /** The log of peers' acknowledgments is unreadable. Without it, data loss may go undetected. */
  | { readonly kind: "ack_log_unreadable" }
  | { readonly kind: "ack_log_save_failed"; readonly message: string };
