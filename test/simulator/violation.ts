/** An invariant violation that a checker found. A single one fails the seed. */
export interface Violation {
  /** Kinds are stable names, because detections.json and the saved regressions refer to them. */
  readonly kind: ViolationKind;
  readonly atMs: number;
  readonly detail: string;
}

export type ViolationKind =
  /**
   * I1: an acknowledged write is not among the siblings and was not superseded by a write that observed it.
   */
  | "acknowledged_write_lost"
  /** A write was acknowledged before W nodes had persisted it. */
  | "acknowledged_before_durable"
  /** I3: a value survives a write that had observed it. */
  | "superseded_value_resurrected"
  /** I3: a tombstone was purged while a disk still had a value that it deleted. */
  | "tombstone_purged_too_early"
  /** I3: a deleted value was stored again after its tombstone was purged. */
  | "purged_value_resurrected"
  /** I3: a record became purgeable by expiry while a disk still had a visible value that it superseded. */
  | "purgeable_too_early"
  /** A value was returned after it expired according to the median clock. */
  | "expired_value_returned"
  /** I28: a node's cluster time is not the median of the clocks that it has heard, or long after healing, of all. */
  | "cluster_time_wrong"
  /** A value expired before the time that was acknowledged for its put or renewal. */
  | "expired_too_early"
  /** Long after healing, an expired row has not been purged, or a row is missing from the expiry index. */
  | "expired_row_not_purged"
  /** I4: long after healing, a tombstone has not been purged. */
  | "tombstone_not_collected"
  /** A response contains the same write twice. */
  | "duplicate_sibling"
  /** I11: one dot identifies two values. */
  | "dot_reused"
  /** A context covers a write that was neither returned to its client nor superseded by a returned write. */
  | "context_covers_too_much"
  /** A context does not cover what was returned or written. */
  | "context_covers_too_little"
  /** I12: a response contains bytes that no client wrote or that belong to another key. */
  | "corrupt_value_served"
  /** A digest or actor in memory is not that of the durable row, or the node knows the row to be lost or corrupt. */
  | "cached_digest_wrong"
  /** A read misses a write that N-R+1 owners had when it started. */
  | "read_missed_durable_write"
  /** A page of a scan or range misses a write that N-R+1 owners had throughout the request, or is out of order. */
  | "page_missed_durable_item"
  /** A scan or range misses a key that N-R+1 owners had throughout, regardless of membership changes. */
  | "scan_missed_key"
  /** A put or delete without a context did not replace a write that its read had to find. */
  | "write_missed_durable_write"
  /** A put or delete was dated after its stamp for a later write that it had found, but that W nodes did not have. */
  | "later_write_not_stored"
  /** A "not found" from a fallback node was counted although owners were available. */
  | "not_found_too_early"
  /** I5: a hint was deleted before its owner had everything that it contained. */
  | "hint_lost"
  /** I9: a node deleted a row that was not purged, and an owner lacks some of its data. */
  | "dropped_too_early"
  /**
   * I9: at cutover, too few of the new read owners have a previously acknowledged write, although R + W > N.
   */
  | "cutover_too_early"
  /**
   * I9: owners in an earlier ring acknowledged a write that reads in the latest ring can miss, although R + W
   * > N.
   */
  | "acknowledged_by_too_few_owners"
  /** I13: a node detected data loss although it lost nothing. */
  | "false_data_loss"
  /** A node with intact, current data stopped serving or quarantined its data because of another node. */
  | "intact_node_excluded"
  /** A node quarantined hints that may hold the last copy of an acknowledged write. */
  | "quarantined_too_early"
  /** A salvage discarded an intact row, or left no trace of an unreadable one. */
  | "salvage_lost_row"
  /**
   * I4: long after healing, replicas differ, a hint is pending, a Merkle tree is inconsistent, or a node is
   * still recovering.
   */
  | "not_converged"
  /** I4: all hints were delivered and no data was lost, but an owner lacks a write that the others have. */
  | "owner_missed_by_handoff"
  /** I4: the data changed without a write after the cluster had converged. */
  | "changed_after_convergence"
  /** A Merkle leaf does not match its rows although no disk was corrupted. */
  | "merkle_tree_inconsistent"
  /** I8: two different rings have the same generation and epoch, or a node returned to an older ring. */
  | "ring_forked"
  | "ring_regressed"
  /** A new generation of the ring began although a majority of the voters had survived with their votes. */
  | "needless_generation"
  /** I24: a version that survived a disaster is gone, and nothing has superseded it. */
  | "surviving_version_lost"
  /** I24: a partition has no surviving owner, or W owners have lost a key, but the ring does not say so. */
  | "loss_not_reported"
  /** I24: the nodes have reported a partition in which fewer than W owners have lost data. */
  | "false_loss_report"
  /** I25: the administrator's commands after a disaster are refused for good, or a ring change never ends. */
  | "recovery_stuck"
  /** I26: a forgotten node that has returned accepts requests, or a survivor has stored one of its rows. */
  | "forgotten_node_served"
  /** Bucket settings changed during a membership change. */
  | "buckets_changed_during_ring_change"
  /** In a last-write-wins bucket, a coordinated write left more than four siblings. */
  | "lww_sibling_limit_exceeded"
  /**
   * A write is hidden by one that was acknowledged before it started, although it carried no older context.
   */
  | "later_write_hidden"
  /**
   * In a last-write-wins bucket, a put with a context from before a delete resurrected the key. Or a document shows
   * something from before a put or delete.
   */
  | "delete_undone"
  /** An attempt of a put or delete was executed although its read had to find an earlier one. */
  | "retry_applied_again"
  /** I27: a write of a shipped client takes a place among a key's retries, although none of its attempts can have run before. */
  | "needless_retry_logged"
  /** A put or delete that time orders was executed although its stamp was too old. */
  | "old_write_applied"
  /** A counter's value differs from the number of acknowledged increments. */
  | "increment_lost"
  /** An increment counts twice, or a retry of an update was not recognized. */
  | "update_applied_twice"
  /** A document shows a field, member or increment that was removed, or had read as gone. */
  | "removed_element_resurrected"
  /** A document has less time than a write was told, or more than any has asked for. */
  | "lifetime_altered"
  /** A write with `if_exists` created a document, or one with `if_new` replaced one. */
  | "condition_ignored"
  /** The merge of a document's records is not commutative, associative and idempotent. */
  | "merge_depends_on_order"
  /** A counter has several cells after a quiet day. */
  | "counter_not_compacted"
  /** C1, C3: no order of a key's conditional requests and plain reads explains their responses. */
  | "not_linearizable"
  /** C2: two attempts of one conditional request got different definite answers. */
  | "attempts_disagree"
  /** C8, C9: a conditional put got a fencing token that is not above an earlier one. */
  | "token_not_rising"
  /** C7: an acceptor granted a ballot below one that it had promised. */
  | "promise_broken"
  /** Every forwarded put of a key has added an entry to its vector clock. */
  | "vector_grows"
  /** One ETag named two values. */
  | "etag_reused"
  /** Long after healing, a bucket's usage differs from the number of keys that clients can read. */
  | "usage_miscounted"
  /**
   * Gossip: an older entry for a node replaced a newer one, or a node's current incarnation did not reach all
   * nodes.
   */
  | "gossip_regressed"
  | "gossip_not_propagated"
  /** I13: a replica that had lost data counted toward R. */
  | "recovering_replica_counted"
  /** I13: a node counts a partition or row as recovered but lacks a lost write that a peer replica had throughout. */
  | "recovered_too_early"
  /** A key with an intact copy was given up, or one without was taken for absent or held up a refill. */
  | "damaged_key_mishandled"
  /** I31: a bucket index that claims to be complete lacks a row, or the scrub has not restored a damaged one. */
  | "row_not_indexed"
  /**
   * I4: an anti-entropy exchange reported no remaining differences, but the initiator lacks data that the
   * peer had.
   */
  | "anti_entropy_incomplete"
  /** A write was rejected as definitely not applied, but was applied. */
  | "rejected_write_applied"
  /** I16: a record that was built or merged breaks one of its invariants (support/virtual/record-invariants.ts). */
  | "invalid_record"
  /** I17: a node replaced a record with one that lacks some of it. */
  | "row_regressed"
  /** I20: a replica swapped a record although merging it would have had another effect. */
  | "wrong_swap"
  /** I29: a node changed or removed an undecodable row that no administrator has had saved. */
  | "undecodable_row_destroyed"
  /** A node forwarded a write that had been forwarded to it. */
  | "forwarded_twice"
  /** A node marked a peer down based on time during which the node itself was paused. */
  | "marked_down_too_early"
  /** I30: a node has not counted a suspension as a stall, although its wall clock kept running. */
  | "suspension_unnoticed"
  /** A running node still considers a peer up long after its last message. */
  | "unresponsive_peer_not_detected"
  /** A watcher lacks a change after 1 s on a healthy cluster, or after 20 s if notifications were lost. */
  | "watch_missed_change"
  /** A watch returned a state older than one that was acknowledged before the request, although R + W > N. */
  | "watch_went_back"
  /** I21: a change feed has reported an older state of a key after a newer one. */
  | "feed_went_back"
  /** I22: after a page with `caughtUp`, a consumer's copy lacks a write that a majority had acknowledged. */
  | "feed_missed_write"
  /** A consumer does not catch up with a converged cluster. */
  | "feed_stalled"
  /** A cursor has expired without one of the documented causes. */
  | "cursor_expired_needlessly"
  /** I14: a request got no response by its deadline. */
  | "deadline_missed"
  /** I18: long after the last request, a node still holds a slot or part of its memory budget. */
  | "slot_or_memory_leaked"
  /** I19: a write succeeded although its client had left before it read the key. */
  | "abandoned_write_applied"
  /** A request with default quorums failed during a stable outage although a quorum was reachable. */
  | "unavailable_with_quorum"
  /** A valid request was rejected as invalid, or a healed cluster does not serve requests. */
  | "wrongly_rejected"
  /** After a merge, the ACL allows a request that one of the concurrent changes had revoked. */
  | "revocation_undone"
  /** After a merge, the ACL lacks a change that conflicted with no other. */
  | "acl_change_lost"
  /** The core threw an error, either a failed invariant or an unhandled promise rejection. */
  | "core_threw";
