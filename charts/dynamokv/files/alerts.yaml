# Alerts for Prometheus. Each has the name of its trouble, and docs/how-to/troubleshooting.md says what to do about it.
# The chart installs them with `monitoring.enabled`. Without Kubernetes, name this file in `rule_files`.
#
# `dynamokv_health_issue` is what `dynamokv doctor` and the console say, too. The other alerts need a look at the past.
# A counter with labels begins at its first event, so `increase` misses that one. `unless … offset` finds it.
groups:
  - name: dynamokv
    rules:
      # Wakes somebody: users are hurt, or data is at risk.
      - alert: no_ring
        expr: max by (namespace, cluster) (dynamokv_ring_epoch) == 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: The nodes have not formed a ring, so nothing is served.
      - alert: split_brain
        expr: sum by (namespace, cluster) (increase(dynamokv_ring_conflicts_total[15m])) > 0
        labels: { severity: critical }
        annotations:
          summary: Nodes have different rings of one number.
      - alert: gc_clock_conflict
        expr: max by (namespace, cluster) (dynamokv_health_issue{code="gc_clock_conflict"})
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Nodes exchange no data, because their tombstone GC clocks disagree.
      - alert: quorum_lost
        # A node that is cut off from the others finds this alone. So more than half of the nodes must find it.
        # Spare nodes have no ring, and do not count.
        # If no node answers, the operator still says so.
        expr: >-
          count by (namespace, cluster) (count by (namespace, cluster, instance) (dynamokv_health_issue{code="quorum_lost"}))
          > 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
          or max by (namespace, cluster) (
            dynamokv_cluster_condition{condition="Available"} == 0
            and on (namespace, cluster) dynamokv_cluster_condition{condition="Bootstrapped"} == 1
          ) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Some keys cannot be read, or reads may be out of date.
      - alert: write_quorum_lost
        expr: >-
          count by (namespace, cluster) (count by (namespace, cluster, instance) (dynamokv_health_issue{code="write_quorum_lost"}))
          > 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Nothing can be written.
      - alert: request_errors
        expr: >-
          sum by (namespace, cluster) (rate(dynamokv_http_requests_total{status=~"5.."}[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_http_requests_total[5m]))
          or sum by (namespace, cluster) (rate(dynamokv_redis_commands_total{outcome=~"loading|uncertain"}[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_redis_commands_total[5m]))
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: More than 1 % of the requests fail.
      - alert: data_lost
        expr: >-
          increase(dynamokv_anti_entropy_corrupt_rows_total{result="lost"}[1h]) > 0
          or (dynamokv_anti_entropy_corrupt_rows_total{result="lost"}
            unless dynamokv_anti_entropy_corrupt_rows_total{result="lost"} offset 1h) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} has damaged keys, and no other node has a good copy."
      - alert: hints_rejected
        expr: increase(dynamokv_handoff_hints_rejected_total[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} has no room for more writes that absent nodes miss."

      # Can wait for the morning.
      - alert: node_down
        # A node that is cut off believes all others away. So half of the nodes must miss the same one.
        expr: >-
          count by (namespace, cluster, node) (dynamokv_health_issue{code="node_down"})
          >= on (namespace, cluster) group_left 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is away."
      - alert: disk_full
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="disk_full"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} refuses writes, because its disk is full."
      - alert: disk_filling
        expr: predict_linear(dynamokv_storage_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ or $labels.pod $labels.instance }} will be full within a day."
      - alert: certificate_expiring
        expr: dynamokv_certificate_expiry_timestamp_seconds > 0 and dynamokv_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "The certificate that {{ or $labels.pod $labels.instance }} shows to clients ends within 14 days."
      - alert: data_corruption
        expr: >-
          increase(dynamokv_storage_corrupt_rows_total[1h]) > 0
          or (dynamokv_storage_corrupt_rows_total unless dynamokv_storage_corrupt_rows_total offset 1h) > 0
        labels: { severity: warning }
        annotations:
          summary: "The disk of {{ or $labels.pod $labels.instance }} has damaged keys."
      - alert: data_recovering
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="data_recovering"})
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} lost data, and has not copied all of it back."
      - alert: stale_data
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="stale_data"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} serves nobody, because its databases are an old copy."
      - alert: acl_unavailable
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="acl_unavailable"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} lets no client in, because its file with the users is broken."
      - alert: under_replicated
        expr: max by (namespace, cluster) (dynamokv_health_issue{code="under_replicated"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The cluster has fewer nodes than copies of each key were promised.
      - alert: replicas_out_of_sync
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="replicas_out_of_sync"})
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} and another node were not found equal for an hour."
      - alert: rebalancing
        expr: >-
          max by (namespace, cluster) (dynamokv_ring_change_blockers) > 0
          and max by (namespace, cluster) (changes(dynamokv_ring_change_blockers[1h])) == 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: A change of the ring has not moved for an hour.
      - alert: overloaded
        expr: >-
          sum by (namespace, cluster) (rate(dynamokv_http_requests_shed_total[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_http_requests_total[5m]))
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The nodes refuse more than 1 % of the requests, because there are too many.
      - alert: sibling_explosion
        expr: >-
          histogram_quantile(0.99,
            sum by (namespace, cluster, le) (rate(dynamokv_coordinator_get_siblings_bucket[15m]))) > 10
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: Some keys have more than 10 values, which nobody merges.
      - alert: node_stalls
        expr: increase(dynamokv_node_stalls_total[15m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ or $labels.pod $labels.instance }} stood still several times, for half a second or more."

  - name: dynamokv-operator
    rules:
      - alert: not_reconciled
        expr: dynamokv_cluster_condition{condition="Reconciled"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The operator cannot apply the spec of {{ $labels.cluster }}."
      - alert: backup_failing
        expr: dynamokv_cluster_condition{condition="BackedUp"} == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The last backup of {{ $labels.cluster }} failed, or may lack writes."
      - alert: operator_down
        expr: >-
          sum by (namespace) (max_over_time(dynamokv_operator_is_leader[1d])) > 0
          unless sum by (namespace) (dynamokv_operator_is_leader) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: No operator leads. The clusters serve, but nobody looks after them.
