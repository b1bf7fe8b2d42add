/** What a checker found wrong. One is enough to fail a seed. */
export interface Violation {
  /**
   * The broken promise, in snake_case. The names are stable, because results name them for each planted bug.
   */
  readonly kind: ViolationKind;
  readonly atMs: number;
  readonly detail: string;
}

export type ViolationKind =
  /** I1: an acknowledged write is in no sibling, and no write that saw it has replaced it. */
  | "acknowledged_write_lost"
  /** An acknowledgement was sent with fewer than W copies on stable storage. */
  | "acknowledged_before_durable"
  /** I3: a value is left beside a write that had seen it. */
  | "superseded_value_resurrected"
  /** I3: a tombstone was forgotten while a disk still had a value that it deletes. */
  | "sealed_too_early"
  /** I3: a deleted value was stored again after its tombstone was forgotten. */
  | "sealed_value_resurrected"
  /** I3: the clock lets a record go, and a disk has a value that it replaced and that is still shown. */
  | "forgotten_too_early"
  /** A value is shown after its expiry, by the median of the clocks. */
  | "expired_value_shown"
  /** An acknowledged value, or an acknowledged renewal, has ended before its expiry. */
  | "expired_too_early"
  /** Long after all was healed, a row is left that the clock should have removed, or it is not listed. */
  | "expired_row_left"
  /** I4: long after all was healed, a deleted key is still in a table. */
  | "tombstone_not_collected"
  /** One write is shown twice in one answer. */
  | "duplicate_sibling"
  /** I11: one dot names two values. */
  | "dot_reused"
  /** A context covers a write that its client was not shown, and that no shown write replaced. */
  | "context_covers_too_much"
  /** A context does not cover what was shown or written. */
  | "context_covers_too_little"
  /** I12: an answer has bytes that no client wrote, or that belong to another key. */
  | "corrupt_value_served"
  /** A read does not show what N-R+1 owners had when it began. */
  | "read_missed_durable_write"
  /** A page of a scan lacks what N-R+1 owners had from the question to the answer, or is out of order. */
  | "page_missed_durable_item"
  /** A scan lacks a key that N-R+1 owners had all the time, whatever the members did meanwhile. */
  | "scan_missed_key"
  /** A delete was acknowledged and wrote nothing, although N-R+1 owners had a value when it began. */
  | "delete_missed_durable_write"
  /** A stand-in's "not found" was counted, although owners were there to be asked. */
  | "not_found_too_early"
  /** I5: a hint was removed, and its owner does not have everything that the hint held. */
  | "hint_lost"
  /** I9: a node removed a row that was not sealed, and an owner does not have everything that it held. */
  | "dropped_too_early"
  /** I9: R + W > N over a ring change. Too few owners that are read have what was acknowledged before. */
  | "flipped_too_early"
  /** I9: R + W > N. Owners in an earlier ring acknowledged a write that reads by the latest ring can miss. */
  | "acknowledged_by_too_few_owners"
  /** I13: a node that lost nothing believes that it lost data. */
  | "loss_made_up"
  /** A node with intact, current data stops serving or quarantines it because of another node. */
  | "intact_node_excluded"
  /**
   * I4: long after all was healed, owners differ, a hint is left, a tree is wrong, or a node is recovering.
   */
  | "not_converged"
  /** I4: no hint is left and nothing was lost, but an owner lacks what the others have. */
  | "owner_left_behind"
  /** I4: the cluster had converged, and then it changed without a write. */
  | "did_not_rest"
  /** A Merkle leaf is not the sum of its rows, although no disk lost anything. */
  | "tree_wrong"
  /** I8: two rings have one number, or a node went back to an older ring. */
  | "ring_forked"
  | "ring_regressed"
  /** The settings of buckets changed while nodes joined or left. */
  | "config_mismatch"
  /** In a last-write-wins bucket, a coordinated write left more than four siblings. */
  | "latest_piled_up"
  /** A write started after another was acknowledged, carried no older context, and is hidden by it. */
  | "later_write_hidden"
  /** In a last-write-wins bucket, a put with a context from before a delete has brought the key back. */
  | "delete_undone"
  /** Clients have counted at one key, and the number is not how many they were. */
  | "increment_lost"
  /** Two clients have created one key, though nobody has deleted it. */
  | "two_holders"
  /** Gossip: an older entry of a node replaced a later one, or nodes did not hear of a running node. */
  | "gossip_regressed"
  | "gossip_not_spread"
  /** I13: a replica that lost data was counted for R. */
  | "amnesiac_voted"
  /**
   * I13: a node says that it is whole, but lacks something that it lost and that a co-owner had all the time.
   */
  | "whole_too_early"
  /** I4: an exchange of copies left nothing to do, but the node that began it lacks what the peer had. */
  | "compared_and_left"
  /** A write was refused as provably not applied, and yet it was applied. */
  | "refused_write_applied"
  /** A node handed on a write that had been handed to it. */
  | "forwarded_twice"
  /** A node believes a peer down because of a silence in which the node itself was not running. */
  | "convicted_too_early"
  /** A node believes a peer up although it was running and has heard nothing from the peer for long. */
  | "silent_peer_believed_up"
  /** I14: a request has no answer by its deadline. */
  | "answer_overdue"
  /** A request with default quorums failed during a stable outage, although its quorum was reachable. */
  | "unavailable_with_quorum"
  /** A valid request was refused as invalid, or a healed cluster does not serve. */
  | "wrongly_refused"
  /** The core threw an error: an invariant is broken, or a promise was rejected without a handler. */
  | "core_threw";
