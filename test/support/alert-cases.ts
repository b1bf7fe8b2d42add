/**
 * Test cases for the chart's Prometheus alerts: input series that must trigger each alert, and series that
 * must not.
 */

/**
 * Series values in promtool's notation, one sample per minute: `1x9` is ten samples of 1, and `0+2x9`
 * increases by 2 per sample.
 */
export type Series = Readonly<Record<string, string>>;

export interface AlertCase {
  /** The time at which the alert is evaluated. Defaults to 150. */
  readonly minutes?: number;
  readonly fires: readonly Series[];
  readonly quiet: readonly Series[];
}

function healthIssue(code: string, instance: string, node = ""): string {
  return `dynamokv_health_issue{code="${code}",cluster="c",instance="${instance}",node="${node}"}`;
}

const BACKUP_DEADLINE = 'dynamokv_cluster_backup_deadline_timestamp_seconds{job="o",cluster="c"}';
const RESTORE_POINT = 'dynamokv_cluster_restore_point_timestamp_seconds{namespace="n",cluster="c"}';
const LEADER = 'dynamokv_operator_is_leader{job="o"}';

const epoch = (instance: string): string => `dynamokv_ring_epoch{cluster="c",instance="${instance}"}`;
/** Three ring members and three unjoined nodes, which report no health issues. */
const THREE_MEMBERS = {
  [epoch("a")]: "4x200",
  [epoch("b")]: "4x200",
  [epoch("c")]: "4x200",
  [epoch("d")]: "0x200",
  [epoch("e")]: "0x200",
  [epoch("f")]: "0x200",
};

/**
 * Fires if two of three nodes report the issue. Stays quiet if only one does, because that node is the
 * isolated one.
 */
function reportedByMajority(code: string): AlertCase {
  const minority = {
    ...THREE_MEMBERS,
    [healthIssue(code, "a", "b")]: "1x200",
    [healthIssue(code, "a", "c")]: "1x200",
  };
  return { fires: [{ ...minority, [healthIssue(code, "b")]: "1x200" }], quiet: [minority] };
}

/** Fires if the issue persists. Stays quiet if it clears after a few minutes. */
function persistentIssue(code: string): AlertCase {
  const series = healthIssue(code, "a", "b");
  return { fires: [{ [series]: "1x200" }], quiet: [{ [series]: "1x20 _x180" }] };
}

/** Fires if the counter appears or increases. Stays quiet if its last increase was long ago. */
function counterIncrease(series: string): AlertCase {
  return {
    fires: [{ [series]: "_x140 1x60" }, { [series]: "1x140 2x60" }],
    quiet: [{ [series]: "0x10 5x190" }],
  };
}

function condition(type: string): string {
  return `dynamokv_cluster_condition{namespace="n",cluster="c",condition="${type}"}`;
}

const AVAILABILITY_UNKNOWN = { [condition("Bootstrapped")]: "1x200", [condition("Hibernated")]: "0x200" };
const REQUESTS = 'dynamokv_http_requests_total{cluster="c",status="200"}';

/** Keyed by the alert's `code` label. */
const LOST_ROW = counterIncrease('dynamokv_anti_entropy_corrupt_rows_total{instance="a",result="lost"}');

export const ALERT_CASES: Readonly<Record<string, AlertCase>> = {
  no_ring: {
    fires: [{ 'dynamokv_ring_epoch{instance="a"}': "0x200", 'dynamokv_ring_epoch{instance="b"}': "0x200" }],
    // An unjoined node.
    quiet: [{ 'dynamokv_ring_epoch{instance="a"}': "0x200", 'dynamokv_ring_epoch{instance="b"}': "4x200" }],
  },
  split_brain: {
    fires: [{ dynamokv_ring_conflicts_total: "0x140 1x60" }],
    quiet: [{ dynamokv_ring_conflicts_total: "0x10 5x190" }],
  },
  quorum_lost: {
    fires: [
      ...reportedByMajority("quorum_lost").fires,
      // All nodes are down, so only the operator can report it.
      { [condition("Available")]: "0x200", [condition("Bootstrapped")]: "1x200" },
      // The pods are ready, but neither the operator nor Prometheus reaches them.
      AVAILABILITY_UNKNOWN,
    ],
    quiet: [
      ...reportedByMajority("quorum_lost").quiet,
      { ...AVAILABILITY_UNKNOWN, 'dynamokv_ring_epoch{namespace="n",cluster="c"}': "4x200" },
      { [condition("Available")]: "0x200", [condition("Bootstrapped")]: "0x200" },
      { [condition("Available")]: "1x200", [condition("Bootstrapped")]: "1x200" },
      {
        [condition("Available")]: "0x200",
        [condition("Bootstrapped")]: "1x200",
        [condition("Hibernated")]: "1x200",
      },
    ],
  },
  write_quorum_lost: reportedByMajority("write_quorum_lost"),
  request_errors: {
    fires: [
      {
        'dynamokv_redis_commands_total{cluster="c",result="ok"}': "0+98x200",
        'dynamokv_redis_commands_total{cluster="c",result="loading"}': "0+2x200",
      },
      { [REQUESTS]: "0+98x200", 'dynamokv_http_requests_total{cluster="c",status="503"}': "0+2x200" },
    ],
    quiet: [
      {
        'dynamokv_redis_commands_total{cluster="c",result="ok"}': "0+98x200",
        'dynamokv_redis_commands_total{cluster="c",result="noperm"}': "0+2x200",
      },
      { [REQUESTS]: "0+998x200", 'dynamokv_http_requests_total{cluster="c",status="503"}': "0+2x200" },
    ],
  },
  data_lost: {
    fires: [...LOST_ROW.fires, ...persistentIssue("data_lost").fires],
    quiet: LOST_ROW.quiet,
  },
  hints_rejected: {
    fires: [{ 'dynamokv_handoff_hints_rejected_total{instance="a"}': "0x140 7x60" }],
    quiet: [{ 'dynamokv_handoff_hints_rejected_total{instance="a"}': "0x10 7x190" }],
  },
  node_down: {
    // Fires if two of three nodes cannot reach c. Stays quiet if a has lost its own network connection.
    fires: [
      {
        ...THREE_MEMBERS,
        [healthIssue("node_down", "a", "c")]: "1x200",
        [healthIssue("node_down", "b", "c")]: "1x200",
      },
    ],
    quiet: [
      {
        ...THREE_MEMBERS,
        [healthIssue("node_down", "a", "b")]: "1x200",
        [healthIssue("node_down", "a", "c")]: "1x200",
      },
    ],
  },
  node_forgotten: persistentIssue("node_forgotten"),
  disk_full: persistentIssue("disk_full"),
  certificate_expiring: {
    fires: [{ dynamokv_certificate_expiry_timestamp_seconds: "1000000x200" }],
    // A recently issued certificate, and a node without TLS.
    quiet: [
      { dynamokv_certificate_expiry_timestamp_seconds: "2000000x200" },
      { dynamokv_certificate_expiry_timestamp_seconds: "0x200" },
    ],
  },
  disk_filling: {
    minutes: 480,
    fires: [{ 'dynamokv_storage_free_bytes{instance="a"}': "1000-1x500" }],
    quiet: [{ 'dynamokv_storage_free_bytes{instance="a"}': "9000-1x500" }],
  },
  data_corruption: counterIncrease('dynamokv_storage_corrupt_rows_total{instance="a",database="data"}'),
  cluster_overloaded: persistentIssue("cluster_overloaded"),
  node_slow: persistentIssue("node_slow"),
  storage_failing: persistentIssue("storage_failing"),
  records_undecodable: persistentIssue("records_undecodable"),
  data_quarantined: persistentIssue("data_quarantined"),
  data_recovering: persistentIssue("data_recovering"),
  gc_clock_conflict: {
    fires: persistentIssue("gc_clock_conflict").fires,
    quiet: [{ [healthIssue("gc_clock_conflict", "a", "b")]: "1x2 _x198" }],
  },
  stale_data: persistentIssue("stale_data"),
  acl_unavailable: persistentIssue("acl_unavailable"),
  certificate_rejected: persistentIssue("certificate_rejected"),
  under_replicated: persistentIssue("under_replicated"),
  replicas_out_of_sync: persistentIssue("replicas_out_of_sync"),
  rebalancing: {
    fires: [{ dynamokv_ring_change_blockers: "9x200" }],
    quiet: [
      { dynamokv_ring_change_blockers: "900-1x200" },
      { dynamokv_ring_change_blockers: "9x200", dynamokv_anti_entropy_prefill_rows_total: "0+2048x200" },
    ],
  },
  overloaded: {
    fires: [
      {
        [REQUESTS]: "0+98x200",
        'dynamokv_http_requests_shed_total{cluster="c",reason="queue_timeout"}': "0+2x200",
      },
      { 'dynamokv_http_connections_rejected_total{cluster="c",code="storm"}': "0+600x200" },
      { 'dynamokv_redis_connections_rejected_total{cluster="c",code="storm"}': "0+600x200" },
    ],
    quiet: [
      { 'dynamokv_http_connections_rejected_total{cluster="c",code="ECONNRESET"}': "0+600x200" },
      {
        [REQUESTS]: "0+998x200",
        'dynamokv_http_requests_shed_total{cluster="c",reason="queue_timeout"}': "0+2x200",
      },
    ],
  },
  quota_usage: {
    fires: [{ 'dynamokv_quota_used_ratio{bucket="b"}': "0.95x200" }],
    quiet: [{ 'dynamokv_quota_used_ratio{bucket="b"}': "0.85x200" }],
  },
  sibling_explosion: {
    fires: [
      {
        'dynamokv_coordinator_get_siblings_bucket{le="10"}': "0+90x200",
        'dynamokv_coordinator_get_siblings_bucket{le="20"}': "0+99x200",
        'dynamokv_coordinator_get_siblings_bucket{le="+Inf"}': "0+100x200",
      },
    ],
    quiet: [
      {
        'dynamokv_coordinator_get_siblings_bucket{le="10"}': "0+100x200",
        'dynamokv_coordinator_get_siblings_bucket{le="20"}': "0+100x200",
        'dynamokv_coordinator_get_siblings_bucket{le="+Inf"}': "0+100x200",
      },
    ],
  },
  tombstone_gc_blocked: {
    fires: [{ 'dynamokv_tombstone_gc_blocked_seconds{instance="a"}': "21000+60x200" }],
    quiet: [{ 'dynamokv_tombstone_gc_blocked_seconds{instance="a"}': "0+60x200" }],
  },
  node_stalls: {
    fires: [{ 'dynamokv_node_stalls_total{instance="a"}': "0x140 5x60" }],
    quiet: [{ 'dynamokv_node_stalls_total{instance="a"}': "0x140 2x60" }],
  },
  not_reconciled: {
    fires: [{ [condition("Reconciled")]: "0x200" }],
    quiet: [{ [condition("Reconciled")]: "1x200" }],
  },
  stalled: {
    fires: [{ [condition("Stalled")]: "1x200", [condition("Reconciled")]: "1x200" }],
    quiet: [{ [condition("Stalled")]: "0x200" }],
  },
  backup_failing: {
    fires: [
      { [condition("BackedUp")]: "0x200" },
      // The deadline, at minute 100, passes while the operator is down.
      { [BACKUP_DEADLINE]: "6000x50", [LEADER]: "1x50" },
    ],
    quiet: [
      { [condition("BackedUp")]: "1x200", [BACKUP_DEADLINE]: "6000x200", [LEADER]: "1x200" },
      { [BACKUP_DEADLINE]: "60000x50", [LEADER]: "1x50" },
      // The cluster was deleted before the operator went down.
      { [BACKUP_DEADLINE]: "6000x20", [LEADER]: "1x50" },
    ],
  },
  archive_failing: {
    fires: [
      { [condition("Archived")]: "0x200" },
      // The status stops changing at minute 130.
      {
        [condition("Archived")]: "1x200",
        [condition("Hibernated")]: "0x200",
        [RESTORE_POINT]: "0+60x130 7800x70",
      },
    ],
    quiet: [
      { [condition("Archived")]: "1x200", [RESTORE_POINT]: "0+60x200" },
      // A node is down from minute 138 on.
      { [condition("Archived")]: "1x143 0x57", [RESTORE_POINT]: "0+60x138 8280x62" },
      { [condition("Hibernated")]: "1x200", [RESTORE_POINT]: "60x200" },
    ],
  },
  operator_down: {
    fires: [{ 'dynamokv_operator_is_leader{namespace="o",pod="a"}': "1x100 _x100" }],
    quiet: [
      {
        'dynamokv_operator_is_leader{namespace="o",pod="a"}': "1x100 _x100",
        'dynamokv_operator_is_leader{namespace="o",pod="b"}': "0x100 1x100",
      },
    ],
  },
};
