/**
 * What the core reports to logs and metrics. Events are facts in the past tense with bounded fields. They
 * never contain a key or a value. `peerId` is always the other node that an event is about.
 * node/telemetry has one table for each subject, which says how its events are counted and logged.
 */
export interface Observer {
  event(event: CoreEvent): void;
}

export type CoreEvent = EventsOf[keyof EventsOf];

/** An event belongs to one subject. */
export interface EventsOf {
  readonly requests: RequestEvent;
  readonly handoff: HandoffEvent;
  readonly antiEntropy: AntiEntropyEvent;
  readonly transfer: TransferEvent;
  readonly seals: SealEvent;
  readonly ring: RingEvent;
  readonly membership: MembershipEvent;
  readonly storage: StorageEvent;
  readonly access: AccessEvent;
}

/** On the node that coordinates a request, if nothing else is said. */
export type RequestEvent =
  | { readonly kind: "put_finished"; readonly outcome: string; readonly durationMs: number }
  | {
      readonly kind: "get_finished";
      readonly outcome: string;
      readonly siblings: number;
      readonly durationMs: number;
    }
  /** One page of a scan. */
  | {
      readonly kind: "scan_page_finished";
      readonly outcome: string;
      readonly records: number;
      readonly durationMs: number;
    }
  /** The owners of a key listed different records. So the page reads it by a get. */
  | { readonly kind: "scan_record_reread" }
  | { readonly kind: "request_forwarded"; readonly peerId: string }
  /** The peer was silent for too long, so the next node was asked too. */
  | { readonly kind: "request_failed_over"; readonly peerId: string }
  /** This replica refused a request that a peer planned by too old a ring (ring/ring.ts). */
  | { readonly kind: "stale_epoch_rejected"; readonly peerId: string }
  /** A request met a replica with a later ring. It is planned again by that ring. */
  | { readonly kind: "stale_ring_retried" }
  /** This owner missed a write. A hint remembers it, or anti-entropy finds it. */
  | {
      readonly kind: "write_missed";
      readonly peerId: string;
      readonly outcome: "marked" | "failed" | "dropped";
    }
  /** A stand-in has a copy for this owner on stable storage. The stand-in may be this node. */
  | { readonly kind: "fallback_used"; readonly peerId: string; readonly standInId: string }
  | { readonly kind: "hedge_sent"; readonly operation: "put" | "get" }
  | { readonly kind: "read_repaired"; readonly peerId: string; readonly ok: boolean }
  | { readonly kind: "read_repair_dropped" };

export type HandoffEvent =
  /** One batch of hints was sent. `fates` has one entry for each (HintFate in hinted-handoff.ts). */
  | {
      readonly kind: "hints_sent";
      readonly peerId: string;
      readonly fates: readonly string[];
      readonly durationMs: number;
    }
  /** The same for a former member. Its hints go to the current owners of their partitions. */
  | {
      readonly kind: "orphaned_hints_sent";
      readonly peerId: string;
      readonly fates: readonly string[];
      readonly durationMs: number;
    }
  /** All hints for this former member are with the current owners of their partitions. */
  | { readonly kind: "orphaned_hints_delivered"; readonly peerId: string; readonly delivered: number }
  /** Hints for this node wait until others acknowledge them. `waitingFor` names some of those. */
  | {
      readonly kind: "orphaned_hints_pending";
      readonly peerId: string;
      readonly delivered: number;
      readonly waitingFor: readonly string[];
    }
  /** All hints for this owner that could be delivered were delivered. Only reported if there were any. */
  | { readonly kind: "handoff_completed"; readonly peerId: string; readonly delivered: number }
  | { readonly kind: "handoff_interrupted"; readonly peerId: string; readonly delivered: number }
  /**
   * `count` copies and markers for other owners were refused: hints.db is at its limit
   * (NodeSettings.maxHintBytes).
   */
  | { readonly kind: "hints_rejected"; readonly count: number; readonly hintBytes: number }
  /** Another node delivered a hint for this node. It is on stable storage here. */
  | { readonly kind: "hint_received"; readonly peerId: string }
  /** A marker was removed because its record is lost here. The owner must get it from another node. */
  | { readonly kind: "hint_marker_dropped"; readonly peerId: string }
  /** A hint for this owner failed its check and was removed. "unknown": the owner cannot be read either. */
  | { readonly kind: "hint_lost"; readonly partition: number; readonly peerId: string }
  /** hints.db was lost, replaced or rolled back, with its hints for other nodes (storage/writer/identity.ts). */
  | { readonly kind: "hints_database_lost"; readonly reason: "missing" | "replaced" | "rolled_back" };

/** How an exchange ended that this node began (repair/anti-entropy/client.ts explains the counts). */
export interface ExchangeEnd {
  readonly peerId: string;
  readonly outcome: "equal" | "repaired" | "failed" | "postponed";
  /** Empty if nothing went wrong. */
  readonly reason: string;
  readonly recordsPulled: number;
  readonly recordsPushed: number;
  readonly bytesSent: number;
  readonly bytesReceived: number;
  readonly durationMs: number;
}

export type AntiEntropyEvent =
  | (ExchangeEnd & {
      readonly kind: "anti_entropy_exchange_finished";
      readonly partitionsDiffering: number;
      readonly rowsDiffering: number;
    })
  /** This node answered a question of an exchange that a peer began. */
  | {
      readonly kind: "anti_entropy_request_served";
      readonly peerId: string;
      readonly question: string;
      /** "ok", or why it was declined. */
      readonly answer: string;
      /** Length of the answer. */
      readonly bytes: number;
    }
  /** A few rows of this node's data were read and checked against their digests and the tree. */
  | {
      readonly kind: "scrub_batch_finished";
      readonly rows: number;
      readonly corrupt: number;
      readonly leavesRebuilt: number;
    }
  /** An exchange found blocks of the tree whose root did not match their leaves. They were written again. */
  | { readonly kind: "tree_roots_rebuilt"; readonly blocks: number }
  | { readonly kind: "scrub_failed"; readonly message: string }
  | { readonly kind: "corrupt_rows_repaired"; readonly peerId: string; readonly rows: number }
  | { readonly kind: "corrupt_rows_repair_failed"; readonly peerId: string; readonly reason: string }
  /** A corrupt row could not be repaired: no co-owner has it. */
  | { readonly kind: "corrupt_row_lost"; readonly partition: number; readonly isOwner: boolean };

export type TransferEvent =
  /**
   * In an exchange this node got copies that a ring change moves to it. `partitions` were compared. In
   * `equal` of them this node now has all that the peer has.
   */
  | (ExchangeEnd & {
      readonly kind: "partitions_transferred";
      readonly partitions: number;
      readonly equal: number;
    })
  /** Misplaced rows were sent to the owners of their partitions. Those that all owners have were removed. */
  | {
      readonly kind: "misplaced_handoff_completed";
      readonly partitions: number;
      readonly rowsDropped: number;
      /** Owners that are away. */
      readonly waitingFor: readonly string[];
    }
  /** An owner could not be given misplaced rows now. */
  | { readonly kind: "misplaced_handoff_failed"; readonly peerId: string; readonly reason: string }
  /** This node's copies are given up (ring/ring.ts): moved aside, and sent to no node. */
  | { readonly kind: "data_abandoned"; readonly keys: number; readonly hasHints: boolean };

/** "sealed": the round succeeded, though maybe for no row. The others say why there was no round. */
export type SealResult =
  "sealed" | "changing" | "silent" | "declined" | "ring_mismatch" | "recovering" | "malformed" | "unsteady";

export type SealEvent =
  /**
   * A round that this node began has ended (repair/tombstone-gc.ts). `peerId` is the node that was the reason for the
   * outcome; it is empty if there was none.
   */
  | {
      readonly kind: "tombstone_gc_round_finished";
      readonly outcome: SealResult;
      readonly peerId: string;
      readonly asked: number;
      readonly sealed: number;
    }
  /** This node removed what a round has sealed: `dropped` whole rows, and entries of `pruned` rows. */
  | { readonly kind: "tombstones_purged"; readonly dropped: number; readonly pruned: number };

export type RingEvent =
  | {
      readonly kind: "ring_installed";
      readonly generation: number;
      readonly epoch: number;
      readonly hash: string;
      readonly members: number;
    }
  /** The peer has another ring with the same epoch. */
  | {
      readonly kind: "ring_conflict";
      readonly epoch: number;
      readonly ours: string;
      readonly theirs: string;
      readonly peerId: string;
    }
  /** This node proposes an epoch (reconfig/proposer.ts). `changeId` is empty without a change. */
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
      readonly outcome: "decided" | "overtaken" | "unable" | "undecided";
      readonly ballots: number;
      /** Why it was not decided; empty if it was decided or overtaken. */
      readonly message: string;
      readonly durationMs: number;
    }
  /** This node checked the change under way. Its next step is not due yet (repair/rebalance/driver.ts). */
  | {
      readonly kind: "ring_change_waiting";
      readonly changeId: string;
      readonly phase: string;
      readonly moved: number;
      readonly total: number;
      /**
       * The first thing that is missing: the partition, the node that gains it (empty after the flip), and
       * how many owners there are and must be.
       */
      readonly partition: number;
      readonly peerId: string;
      readonly has: number;
      readonly needs: number;
      /** How long this node has served this phase. */
      readonly durationMs: number;
    };

/** This node's belief about a peer has changed. For `reason` and `before` see membership/failure-detector.ts. */
export interface BeliefChange<Kind> {
  readonly kind: Kind;
  readonly peerId: string;
  readonly reason: string;
  readonly before: string;
  /** How long the previous belief lasted; 0 for a new peer. */
  readonly previousStateMs: number;
}

export type MembershipEvent =
  | BeliefChange<"peer_up">
  | BeliefChange<"peer_slow">
  | BeliefChange<"peer_down">
  /** This node's event loop was blocked for `durationMs`. The silence of peers in that time is ignored. */
  | { readonly kind: "node_stalled"; readonly durationMs: number }
  /** This node's wall clock differs from cluster time; `offsetMs` is positive if it is ahead. */
  | { readonly kind: "clock_skew_detected"; readonly offsetMs: number }
  | { readonly kind: "peer_call_timed_out"; readonly peerId: string }
  | { readonly kind: "peer_message_rejected"; readonly peerId: string; readonly reason: string }
  | { readonly kind: "gossip_finished"; readonly outcome: "exchanged" | "unanswered" | "refused" };

export type AccessEvent =
  /** This version of the access document counts here from now on. */
  | {
      readonly kind: "acl_changed";
      readonly version: number;
      readonly anonymous: string;
      readonly users: number;
    }
  /** The stored document is broken, so this node lets no client in. */
  | { readonly kind: "acl_invalid"; readonly reason: string }
  | { readonly kind: "acl_save_failed"; readonly reason: string };

/** How a node learned of its loss. "restarted": from an earlier process that ended before it was whole. */
export type LossReason = "new_database" | "replaced_database" | "rolled_back" | "ring_state_lost" | "restarted";

export type StorageEvent =
  /** Writes came again after a client had replaced their first attempts (version/superseded.ts). */
  | { readonly kind: "retries_dropped"; readonly count: number }
  /** Rows of data.db were removed, because the clock says that no node needs them. */
  | { readonly kind: "rows_expired"; readonly rows: number }
  | {
      readonly kind: "batch_committed";
      readonly writes: number;
      readonly bytes: number;
      readonly durationMs: number;
    }
  | { readonly kind: "commit_failed"; readonly code: string; readonly message: string }
  | { readonly kind: "row_corrupt"; readonly database: "data" | "hints" }
  /**
   * A damaged index was rebuilt from the rows. `rowsDisplaced` rows had been hidden, and later rows had taken
   * their position.
   */
  | { readonly kind: "indexes_rebuilt"; readonly database: "data" | "hints"; readonly rowsDisplaced: number }
  /** This node lost data, or continues an earlier recovery. Until it ends, R does not count its answers. */
  | { readonly kind: "recovery_started"; readonly reason: LossReason }
  | { readonly kind: "recovery_finished" }
  /**
   * These databases were restored from copies older than the seal round `passed`, and do not count. `reached`
   * and `passed` are times (repair/tombstone-gc.ts).
   */
  | {
      readonly kind: "stale_data_detected";
      readonly databases: readonly string[];
      readonly reached: number;
      readonly passed: number;
    }
  /** A peer has passed a GC round that this node has not reached, and nothing corroborates that yet. */
  | {
      readonly kind: "gc_clock_conflict";
      readonly peerId: string;
      readonly reached: number;
      readonly passed: number;
    }
  /** data.db has rows, but its identity row is corrupt. The node proceeds as after a restore of unknown age. */
  | { readonly kind: "identity_corrupt" }
  /** A person decided that they count all the same. */
  | { readonly kind: "stale_data_accepted"; readonly databases: readonly string[] }
  /** The file with the acknowledgements of peers cannot be read. Without it a loss may go unnoticed. */
  | { readonly kind: "ack_log_unreadable" }
  | { readonly kind: "ack_log_save_failed"; readonly message: string };
