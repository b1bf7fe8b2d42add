# Prometheus alerting rules. The chart installs them if `monitoring.enabled` is set, and adds a `runbook_url` to each
# if `monitoring.runbookUrl` is set. Without Kubernetes, add this file to `rule_files`.
#
# `dynamokv_health_issue` exposes the issues that `dynamokv doctor` and the console report. The other alerts depend
# on a metric's history. A labeled counter does not exist until its first event, so `increase` misses that event;
# the `unless … offset` clauses catch it.
groups:
  - name: dynamokv
    rules:
      # Critical: clients are affected or data is at risk.
      - alert: DynamoKVNoRing
        expr: max by (namespace, cluster) (dynamokv_ring_epoch) == 0
        for: 10m
        labels: { code: no_ring, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#no_ring
          summary: The ring has not been bootstrapped, so the cluster cannot serve requests.
      - alert: DynamoKVSplitBrain
        expr: sum by (namespace, cluster) (increase(dynamokv_ring_conflicts_total[15m])) > 0
        labels: { code: split_brain, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#split_brain
          summary: Nodes have different rings for the same epoch.
      - alert: DynamoKVGCClockConflict
        expr: max by (namespace, cluster) (dynamokv_health_issue{code="gc_clock_conflict"})
        for: 1m
        labels: { code: gc_clock_conflict, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#gc_clock_conflict
          summary: Nodes have stopped exchanging data because their tombstone GC epochs conflict.
      - alert: DynamoKVQuorumLost
        # An isolated node reports this issue even if the rest of the cluster is healthy, so require a majority of
        # the members. Unjoined nodes have no ring and are not counted. The operator's condition covers the case in
        # which all nodes are down. While it is Unknown, it has no series, and the alert fires only if Prometheus
        # reaches no node either.
        expr: >-
          count by (namespace, cluster) (count by (namespace, cluster, instance) (dynamokv_health_issue{code="quorum_lost"}))
          > 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
          or max by (namespace, cluster) (
            dynamokv_cluster_condition{condition="Available"} == 0
            and on (namespace, cluster) dynamokv_cluster_condition{condition="Bootstrapped"} == 1
            unless on (namespace, cluster) dynamokv_cluster_condition{condition="Hibernated"} == 1
          ) == 0
          or max by (namespace, cluster) (
            dynamokv_cluster_condition{condition="Bootstrapped"} == 1
            and on (namespace, cluster) dynamokv_cluster_condition{condition="Hibernated"} == 0
            unless on (namespace, cluster) dynamokv_cluster_condition{condition="Available"}
            unless on (namespace, cluster) dynamokv_ring_epoch
          )
        for: 1m
        labels: { code: quorum_lost, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#quorum_lost
          summary: Some partitions have lost their read quorum, so reads fail or may be stale.
      - alert: DynamoKVWriteQuorumLost
        expr: >-
          count by (namespace, cluster) (count by (namespace, cluster, instance) (dynamokv_health_issue{code="write_quorum_lost"}))
          > 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
        for: 1m
        labels: { code: write_quorum_lost, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#write_quorum_lost
          summary: Too few nodes are available to reach the write quorum.
      - alert: DynamoKVRequestErrors
        expr: >-
          sum by (namespace, cluster) (rate(dynamokv_http_requests_total{status=~"5.."}[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_http_requests_total[5m]))
          or sum by (namespace, cluster) (rate(dynamokv_redis_commands_total{result=~"loading|uncertain"}[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_redis_commands_total[5m]))
        for: 5m
        labels: { code: request_errors, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#request_errors
          summary: More than 1% of requests are failing.
      - alert: DynamoKVDataLost
        expr: >-
          increase(dynamokv_anti_entropy_corrupt_rows_total{result="lost"}[1h]) > 0
          or (dynamokv_anti_entropy_corrupt_rows_total{result="lost"}
            unless dynamokv_anti_entropy_corrupt_rows_total{result="lost"} offset 1h) > 0
          or max by (namespace, cluster) (dynamokv_health_issue{code="data_lost"})
        labels: { code: data_lost, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#data_lost
          summary: "{{ or $labels.pod $labels.instance $labels.cluster }} has lost data that no other node has."
      - alert: DynamoKVHintsRejected
        expr: increase(dynamokv_handoff_hints_rejected_total[15m]) > 0
        labels: { code: hints_rejected, severity: critical }
        annotations:
          runbook: docs/how-to/troubleshooting.md#hints_rejected
          summary: "{{ or $labels.pod $labels.instance }} is rejecting hints because its hint storage is full."

      # Warnings: these can wait until working hours.
      - alert: DynamoKVNodeDown
        # An isolated node marks all of its peers down, so require at least half of the members to report the same
        # node.
        expr: >-
          count by (namespace, cluster, node) (dynamokv_health_issue{code="node_down"})
          >= on (namespace, cluster) group_left 0.5 * count by (namespace, cluster) (dynamokv_ring_epoch > 0)
        for: 10m
        labels: { code: node_down, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#node_down
          summary: "{{ $labels.node }} is down."
      - alert: DynamoKVNodeForgotten
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="node_forgotten"})
        for: 1h
        labels: { code: node_forgotten, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#node_forgotten
          summary: "{{ $labels.node }} was given up, but has not been replaced or removed."
      - alert: DynamoKVDiskFull
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="disk_full"})
        for: 1m
        labels: { code: disk_full, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#disk_full
          summary: "{{ $labels.node }} is rejecting writes because its disk is full."
      - alert: DynamoKVDiskFilling
        expr: predict_linear(dynamokv_storage_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { code: disk_filling, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#disk_filling
          summary: "The disk of {{ or $labels.pod $labels.instance }} will be full within a day."
      - alert: DynamoKVCertificateExpiring
        expr: dynamokv_certificate_expiry_timestamp_seconds > 0 and dynamokv_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: { code: certificate_expiring, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#certificate_expiring
          summary: "The certificate on the client port of {{ or $labels.pod $labels.instance }} expires within 14 days."
      - alert: DynamoKVDataCorruption
        expr: >-
          increase(dynamokv_storage_corrupt_rows_total[1h]) > 0
          or (dynamokv_storage_corrupt_rows_total unless dynamokv_storage_corrupt_rows_total offset 1h) > 0
        labels: { code: data_corruption, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#data_corruption
          summary: "{{ or $labels.pod $labels.instance }} found corrupt rows on its disk."
      - alert: DynamoKVStorageFailing
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="storage_failing"})
        for: 10m
        labels: { code: storage_failing, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#storage_failing
          summary: "{{ $labels.node }} cannot salvage a corrupt database or write to its disk."
      - alert: DynamoKVRecordsUndecodable
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="records_undecodable"})
        for: 10m
        labels: { code: records_undecodable, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#records_undecodable
          summary: "{{ $labels.node }} has records that its version cannot decode."
      - alert: DynamoKVDataQuarantined
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="data_quarantined"})
        for: 10m
        labels: { code: data_quarantined, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#data_quarantined
          summary: "{{ $labels.node }} has quarantined files."
      - alert: DynamoKVDataRecovering
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="data_recovering"})
        for: 1h
        labels: { code: data_recovering, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#data_recovering
          summary: "{{ $labels.node }} lost data and has not finished recovering it."
      - alert: DynamoKVStaleData
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="stale_data"})
        for: 10m
        labels: { code: stale_data, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#stale_data
          summary: "{{ $labels.node }} has stopped serving because its data is stale."
      - alert: DynamoKVACLUnavailable
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="acl_unavailable"})
        for: 10m
        labels: { code: acl_unavailable, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#acl_unavailable
          summary: "{{ $labels.node }} is denying all clients because its ACL file is unusable."
      - alert: DynamoKVCertificateRejected
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="certificate_rejected"})
        for: 10m
        labels: { code: certificate_rejected, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#certificate_rejected
          summary: "{{ $labels.node }} cannot use its renewed certificate and would fail to restart."
      - alert: DynamoKVUnderReplicated
        expr: max by (namespace, cluster) (dynamokv_health_issue{code="under_replicated"})
        for: 10m
        labels: { code: under_replicated, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#under_replicated
          summary: The cluster has fewer nodes than the replication factor.
      - alert: DynamoKVReplicasOutOfSync
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="replicas_out_of_sync"})
        for: 10m
        labels: { code: replicas_out_of_sync, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#replicas_out_of_sync
          summary: "{{ $labels.node }} has not been in sync with a peer replica for an hour."
      - alert: DynamoKVRebalancing
        expr: >-
          max by (namespace, cluster) (dynamokv_ring_change_blockers) > 0
          and max by (namespace, cluster) (changes(dynamokv_ring_change_blockers[1h])) == 0
          unless max by (namespace, cluster) (changes(dynamokv_anti_entropy_prefill_rows_total[1h])) > 0
        for: 1h
        labels: { code: rebalancing, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#rebalancing
          summary: A ring change has made no progress for an hour.
      - alert: DynamoKVOverloaded
        expr: >-
          sum by (namespace, cluster) (rate(dynamokv_http_requests_shed_total[5m]))
          > 0.01 * sum by (namespace, cluster) (rate(dynamokv_http_requests_total[5m]))
          or sum by (namespace, cluster) (rate(dynamokv_http_connections_rejected_total{code="storm"}[5m])) > 0
          or sum by (namespace, cluster) (rate(dynamokv_redis_connections_rejected_total{code="storm"}[5m])) > 0
        for: 10m
        labels: { code: overloaded, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#overloaded
          summary: The nodes are overloaded, and are shedding more than 1% of requests or refusing new connections.
      - alert: DynamoKVClusterOverloaded
        expr: max by (namespace, cluster) (dynamokv_health_issue{code="cluster_overloaded"})
        for: 10m
        labels: { code: cluster_overloaded, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#cluster_overloaded
          summary: Most nodes are very slow to respond to each other.
      - alert: DynamoKVNodeSlow
        expr: max by (namespace, cluster, node) (dynamokv_health_issue{code="node_slow"})
        for: 10m
        labels: { code: node_slow, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#node_slow
          summary: "{{ $labels.node }} is much slower than the other nodes."
      - alert: DynamoKVSiblingExplosion
        expr: >-
          histogram_quantile(0.99,
            sum by (namespace, cluster, le) (rate(dynamokv_coordinator_get_siblings_bucket[15m]))) > 10
        for: 15m
        labels: { code: sibling_explosion, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#sibling_explosion
          summary: Some keys have more than 10 siblings because clients are not merging them.
      - alert: DynamoKVQuotaUsage
        expr: max by (namespace, cluster, bucket) (dynamokv_quota_used_ratio) >= 0.9
        for: 1m
        labels: { code: quota_usage, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#quota_usage
          summary: "Bucket {{ $labels.bucket }} uses {{ $value | humanizePercentage }} of its quota. Writes are rejected at 100%."
      - alert: DynamoKVTombstoneGcBlocked
        expr: max by (namespace, cluster) (dynamokv_tombstone_gc_blocked_seconds) > 6 * 3600
        labels: { code: tombstone_gc_blocked, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#tombstone_gc_blocked
          summary: "A node has been unable to collect its tombstones for {{ $value | humanizeDuration }}, so deleted keys take up space."
      - alert: DynamoKVNodeStalls
        expr: increase(dynamokv_node_stalls_total[15m]) > 3
        labels: { code: node_stalls, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#node_stalls
          summary: "The event loop of {{ or $labels.pod $labels.instance }} has repeatedly stalled for 500 ms or more."

  - name: dynamokv-operator
    rules:
      - alert: DynamoKVNotReconciled
        expr: dynamokv_cluster_condition{condition="Reconciled"} == 0
        for: 10m
        labels: { code: not_reconciled, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#not_reconciled
          summary: "The operator cannot apply the spec of {{ $labels.cluster }}."
      - alert: DynamoKVStalled
        expr: >-
          dynamokv_cluster_condition{condition="Stalled"} == 1
          unless ignoring (condition) dynamokv_cluster_condition{condition="Reconciled"} == 0
        for: 1m
        labels: { code: stalled, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#stalled
          summary: "{{ $labels.cluster }} will not become Ready until an administrator acts."
      - alert: DynamoKVBackupFailing
        # While the operator is down, use the last deadline that it exported. Clusters whose deadline had
        # disappeared before that were deleted or hibernated.
        expr: >-
          max by (namespace, cluster) (dynamokv_cluster_condition{condition="BackedUp"}) == 0
          or max by (namespace, cluster) (
            max by (job, namespace, cluster) (last_over_time(dynamokv_cluster_backup_deadline_timestamp_seconds[32d])) < time()
            and (
              max by (job, namespace, cluster) (max_over_time(timestamp(dynamokv_cluster_backup_deadline_timestamp_seconds > 0)[32d:10m]))
              >= on (job) group_left max by (job) (max_over_time(timestamp(dynamokv_operator_is_leader > 0)[32d:10m]))
            )
            unless on (job) dynamokv_operator_is_leader > 0
          )
        for: 10m
        labels: { code: backup_failing, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#backup_failing
          summary: "The last backup of {{ $labels.cluster }} failed, may be incomplete or is overdue."
      - alert: DynamoKVArchiveFailing
        # The age of the restore point also tells when the operator cannot update the condition.
        expr: >-
          max by (namespace, cluster) (dynamokv_cluster_condition{condition="Archived"}) == 0
          or (
            time() - max by (namespace, cluster) (dynamokv_cluster_restore_point_timestamp_seconds) > 300
            unless max by (namespace, cluster) (dynamokv_cluster_condition{condition="Hibernated"}) == 1
          )
        for: 10m
        labels: { code: archive_failing, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#archive_failing
          summary: "A bucket of {{ $labels.cluster }} gets no new restore points, or incomplete ones."
      - alert: DynamoKVOperatorDown
        expr: >-
          sum by (namespace) (max_over_time(dynamokv_operator_is_leader[1d])) > 0
          unless sum by (namespace) (dynamokv_operator_is_leader) > 0
        for: 10m
        labels: { code: operator_down, severity: warning }
        annotations:
          runbook: docs/how-to/troubleshooting.md#operator_down
          summary: No operator is the leader. Clusters keep serving requests but are not being reconciled.
