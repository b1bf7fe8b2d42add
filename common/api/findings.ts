/**
 * Everything that can be found wrong with a cluster. A code is the name of its trouble everywhere: in the
 * verdict, in `dynamokv doctor`, in the metric `dynamokv_finding`, as an alert, and in the runbook
 * (docs/how-to/troubles.md).
 */
export const FINDING_LEVELS = {
  no_ring: "down",
  two_rings: "down",
  gc_clock_conflict: "down",
  quorum_lost: "down",
  writes_refused: "down",
  node_away: "degraded",
  disk_full: "degraded",
  data_recovering: "degraded",
  old_copies: "degraded",
  clients_refused: "degraded",
  few_copies: "degraded",
  copies_differ: "degraded",
  overloaded: "degraded",
  disk_fills: "degraded",
  writes_wait: "ok",
  node_starting: "ok",
  ring_changes: "ok",
  versions_differ: "ok",
  reads_miss_writes: "ok",
  links_broken: "ok",
  settings_differ: "ok",
  clock_wrong: "ok",
  certificate_ends: "ok",
  siblings_pile_up: "ok",
} as const satisfies Readonly<Record<string, "ok" | "degraded" | "down">>;
