/**
 * Every health issue code with its severity. The same code identifies an issue everywhere: in the cluster
 * health report, in `dynamokv doctor`, in the `dynamokv_health_issue` metric, in alerts and in the runbook
 * (docs/how-to/troubleshooting.md).
 */
export const ISSUE_SEVERITIES = {
  no_ring: "down",
  split_brain: "down",
  gc_clock_conflict: "down",
  quorum_lost: "down",
  write_quorum_lost: "down",
  node_down: "degraded",
  disk_full: "degraded",
  storage_failing: "degraded",
  data_recovering: "degraded",
  stale_data: "degraded",
  acl_unavailable: "degraded",
  certificate_rejected: "degraded",
  under_replicated: "degraded",
  replicas_out_of_sync: "degraded",
  cluster_overloaded: "degraded",
  node_slow: "degraded",
  overloaded: "degraded",
  disk_filling: "degraded",
  data_quarantined: "ok",
  hints_pending: "ok",
  node_starting: "ok",
  rebalancing: "ok",
  version_skew: "ok",
  quorums_do_not_overlap: "ok",
  zone_holds_majority: "ok",
  network_partition: "ok",
  config_mismatch: "ok",
  clock_skew: "ok",
  certificate_expiring: "ok",
  sibling_explosion: "ok",
  index_exceeds_memory: "ok",
} as const satisfies Readonly<Record<string, "ok" | "degraded" | "down">>;
