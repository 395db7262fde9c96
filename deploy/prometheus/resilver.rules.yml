# Alerts for resilver's metrics; docs/operate.md#alerts says what to do about each.
# The sidecars must be scraped by a job named resilver (scrape.example.yml).
#
# severity is "page" for urgent alerts and "ticket" for those that can wait until morning. A
# node raises no alert while resilver is healing it.
groups:
  - name: resilver
    rules:
      # At most one node is healthy, and no rebuild is running. If all sidecars are
      # unreachable, the last day's metrics identify the cluster.
      - alert: ResilverLastHealthyNode
        expr: |
          (
            sum by (job, cluster) (resilver_diagnosis{class=~"healthy|lagging"}) < 2
              and max by (job, cluster) (resilver_configured_nodes) > 1
              unless max by (job, cluster) (resilver_lease_held) == 1
          ) or (
            0 * max by (job, cluster) (
              max_over_time(resilver_configured_nodes[1d]) > 1 and on (job, instance) up == 0
            ) unless max by (job, cluster) (resilver_build_info)
          )
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: {{ if eq $value 0.0 }}no server is{{ else }}only one server is{{ end }} known to be healthy"
          description: "The remaining nodes of cluster {{ $labels.cluster }} are down, broken or unreachable, and no rebuild is running. Run on any node: resilver status"

      # No sidecar reports a primary on which clients can commit. Suppressed if a sidecar of an
      # older release lacks this metric, because its node may be the primary, and if
      # ResilverCommitsBlocked names the cause.
      - alert: ResilverNoPrimary
        expr: |
          max by (job, cluster) (resilver_takes_writes) == 0
            unless count by (job, cluster) (resilver_build_info) > count by (job, cluster) (resilver_takes_writes)
            unless max by (job, cluster) (resilver_condition{condition="semi-sync-wait"}) == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: no primary accepts writes"
          description: "Cluster {{ $labels.cluster }} cannot accept writes. For the cause and the fix, run on any node: resilver status"

      - alert: ResilverCommitsBlocked
        expr: max without (condition) (resilver_condition{condition="semi-sync-wait"}) == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance | stripPort }}: commits are waiting for a semi-sync acknowledgement"
          description: "Too few replicas acknowledge, so writes hang. For the cause and the fix, run on any node: resilver status"

      # Commits succeed, but exist only on the primary. A replica's restart is shorter than this.
      - alert: ResilverWritesUnprotected
        expr: max without (mode) (resilver_semi_sync_guaranteed_copies) == 0
        for: 5m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance | stripPort }}: writes are not protected by semi-sync"
          description: "If this primary fails, there is no lossless automatic failover. For the cause and the fix, run on any node: resilver status"

      # Only a ticket, because writes have resumed.
      - alert: ResilverFailedOver
        expr: |
          min by (job, cluster) (resilver_failover_lossless)
            and time() - max by (job, cluster) (resilver_failover_timestamp_seconds) < 3600
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: a failover replaced the primary{{ if eq $value 0.0 }}, with possible data loss{{ end }}"
          description: "Run `resilver status` on any node to see the new primary, the write downtime and any lost transactions. Then follow docs/after-failover.md (packaged in /usr/share/doc/resilver)."

      - alert: ResilverNoFailover
        expr: |
          max without (condition) (resilver_condition{condition="unleased"}) == 1
            or 1 - resilver_failover_ready == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: this primary cannot fail over automatically, although policy.failover is auto"
          description: "For the cause and the fix, run on any node: resilver status"

      # A safety check blocks a rebuild. Suppressed until policy.broken_for has passed, and
      # while any node holds the rebuild lease. Also fires if a replica has been broken for
      # six hours for any reason, such as waiting for other rebuilds or failing its own.
      - alert: ResilverReplicaNotHealed
        expr: |
          (
            max without (guard) (resilver_guard_failing{guard!~"budget-cluster|donor-not-backuping"}) == 1
              unless on (job, instance) resilver_guard_failing{guard=~"broken-long-enough|lease"} == 1
          ) or (
            sum without (class) (max_over_time(resilver_diagnosis{class!~"transient|relay-log|divergent|purged|errant"}[6h])) == 0
              and on (job, instance) resilver_diagnosis{class="healthy"} offset 6h == 0
              unless on (job, instance) resilver_lease_held == 1
          )
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: replica is broken and is not being healed"
          description: "{{ with query (printf `resilver_guard_failing{job=%q,instance=%q} == 1` $labels.job $labels.instance) }}Blocked by safety checks:{{ range $i, $g := . | sortByLabel `guard` }}{{ if $i }},{{ end }} {{ $g.Labels.guard }}{{ end }}{{ else }}It has not been healthy for hours{{ end }}. Run on {{ $labels.instance | stripPort }}: resilver plan"

      # A fault that a rebuild cannot fix, or a transient fault (such as an unreachable
      # source) that has lasted half an hour. Suppressed during a rebuild, which stops
      # mysqld briefly.
      - alert: ResilverNeedsOperator
        expr: |
          (
            max without (class) (resilver_diagnosis{class=~"credential|stopped|resource|configuration|unreachable|unknown"}) == 1
              or max without (class) (max_over_time(resilver_diagnosis{class=~"healthy|lagging|relay-log|divergent|purged|errant"}[30m])) == 0
                and on (job, instance) resilver_diagnosis{class="transient"} == 1
          ) unless on (job, instance) resilver_lease_held == 1
        for: 10m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: manual action needed; a rebuild cannot fix this fault"
          description: "Diagnosis:{{ range query (printf `resilver_diagnosis{job=%q,instance=%q} == 1` $labels.job $labels.instance) }} {{ .Labels.class }}{{ end }}. Run on {{ $labels.instance | stripPort }}: resilver plan"

      # The node cannot replace the primary. If it is the primary, ResilverNoPrimary or
      # ResilverFailedOver fires as well.
      - alert: ResilverNodeImpaired
        expr: resilver_condition{condition=~"disk-hung|crash-loop"} == 1
        for: 2m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: {{ if eq $labels.condition `disk-hung` }}its disk completes no writes{{ else }}mysqld keeps crashing{{ end }}"
          description: "Check dmesg and mysqld's error log on {{ $labels.instance | stripPort }}. For details, run on any node: resilver status"

      # Ignores nodes without quorum, whose view of the circuit breaker may be stale.
      - alert: ResilverBreakerOpen
        expr: max by (job, cluster) (resilver_breaker_open == 1 and resilver_raft_quorum == 1)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: circuit breaker is open, rebuilds are blocked"
          description: "A rebuild failed or was rolled back. Healing in cluster {{ $labels.cluster }} is suspended until you run `resilver ack`. First run on any node: resilver history"

      - alert: ResilverNoQuorum
        expr: max by (job, cluster) (resilver_raft_quorum) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: no quorum, so rebuilds and failover are impossible"
          description: "The sidecars of cluster {{ $labels.cluster }} have no Raft leader, because too many are down or partitioned. Run on any node: resilver status"

      - alert: ResilverCutOff
        expr: |
          resilver_cut_off_timestamp_seconds
            and on (job, cluster) max by (job, cluster) (resilver_raft_quorum) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: sidecar is partitioned from the cluster"
          description: "The node has not reached the Raft leader since {{ $value | humanizeTimestamp }} and cannot be rebuilt. Run on {{ $labels.instance | stripPort }}: resilver status"

      # The delay leaves time to fix what a manual drill found. A node that has since become
      # the primary is excluded, because it cannot repeat the drill.
      - alert: ResilverDrillFailed
        expr: resilver_drill_failing == 1 unless on (job, instance) resilver_role{role="primary"} == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the last drill (test rebuild) or backup failed"
          description: "A rebuild of this replica would probably fail, too. Run on {{ $labels.instance | stripPort }}: resilver history"

      # All nodes export the same values. A backup is overdue an hour after its scheduled
      # time, whatever the schedule's period, and also if none has ever succeeded.
      - alert: ResilverBackupOverdue
        expr: max by (job, cluster) (resilver_backup_overdue) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: a scheduled backup is overdue"
          description: "No replica has taken the backup that was due more than an hour ago. Run on any node: resilver status"

      # The delay leaves time for another replica to take over.
      - alert: ResilverBackupFailed
        expr: max by (job, cluster) (resilver_backup_failing) == 1
        for: 30m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the last backup failed"
          description: "No backup has succeeded since. Run on any node: resilver status"

      # With a schedule, resilver takes a new backup at once.
      - alert: ResilverNoGoodBackup
        expr: max by (job, cluster) (resilver_backup_none_good) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: no good backup is left"
          description: "Every backup is gone or has a fault. Run on any node: resilver status"

      - alert: ResilverBackupIncomplete
        expr: max by (job, cluster, table) (resilver_backup_incomplete) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the newest backup lacks the rows of {{ $labels.table }}"
          description: "Before the next backup, run on the primary: ALTER TABLE {{ $labels.table }} ENGINE=InnoDB"

      - alert: ResilverBinlogArchiveStuck
        expr: max by (job, cluster) (resilver_binlog_archive_stuck) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the binary log archive is stuck"
          description: "Recent transactions cannot be restored. Run on any node: resilver status"

      - alert: ResilverBinlogArchiveGap
        expr: max by (job, cluster) (resilver_binlog_archive_gap) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the binary log archive has a gap"
          description: "Some past times cannot be restored. Run on any node: resilver status"

      - alert: ResilverRestoreTestFailed
        expr: max by (job, cluster) (resilver_restore_test_failing) == 1
        for: 1m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the last restore test failed"
          description: "A restore may fail, too. Run on any node: resilver status"

      - alert: ResilverRestoreTestOverdue
        expr: max by (job, cluster) (resilver_restore_test_overdue) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: a scheduled restore test is overdue"
          description: "No test has passed since it was due, more than a day ago. Run on any node: resilver status"

      # Rows that are missing or different on only one replica are normally repaired within
      # minutes.
      - alert: ResilverRowsDiffer
        expr: resilver_scan_tables_unrepaired > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: rows differ from the primary and have not been repaired"
          description: "Affected tables: {{ $value }}. For the cause and the fix, run on {{ $labels.instance | stripPort }}: resilver scan --status"

      # An overdue scan speeds up, so give it time to finish.
      - alert: ResilverScanOverdue
        expr: resilver_scan_overdue == 1
        for: 6h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: checksum scan is overdue"
          description: "Some tables were not compared with the primary within scan.every. For the cause, run on {{ $labels.instance | stripPort }}: resilver scan --status"

      # A configured replication delay does not count as lag. The window gives a rebuilt
      # replica time to catch up.
      - alert: ResilverReplicaLags
        expr: max without (class) (min_over_time(resilver_diagnosis{class="lagging"}[30m])) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: replica has been lagging for over 30 minutes"
          description: "{{ with query (printf `resilver_replica_lag_seconds{job=%q,instance=%q}` $labels.job $labels.instance) }}Replication lag is {{ . | first | value | humanizeDuration }}. {{ end }}For the cause, run on {{ $labels.instance | stripPort }}: resilver status"

      # A replica that needs a rebuild anyway does not need the binary logs.
      - alert: ResilverLogsPurgedSoon
        expr: |
          resilver_logs_purged_seconds
            unless on (job, instance) resilver_diagnosis{class=~"divergent|purged|errant"} == 1
            unless on (job, instance) resilver_lease_held == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the primary will soon purge binary logs that this replica needs"
          description: "In {{ $value | humanizeDuration }} this replica will be unable to catch up and will need a rebuild. Run on {{ $labels.instance | stripPort }}: resilver plan"

      # One alert for each node whose own certificate or CA has expired.
      - alert: ResilverCertificateExpired
        expr: min without (certificate) (resilver_certificate_expiry_timestamp_seconds) < time()
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the sidecar's certificate or CA has expired"
          description: "The other sidecars reject its connections, so failover and healing are at risk. For the fix, run on {{ $labels.instance | stripPort }}: resilver status"

      - alert: ResilverCertificateExpiresSoon
        expr: min without (certificate) (resilver_certificate_expiry_timestamp_seconds{certificate="node"}) - time() >= 0 < 30 * 86400
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the sidecar's certificate expires in {{ $value | humanizeDuration }}"
          description: "Run on the host that has the CA directory: resilver setup --cluster {{ $labels.cluster }} --renew, and install the new bundles. In containers, restart the container instead."

      - alert: ResilverCAExpiresSoon
        expr: min by (job, cluster) (resilver_certificate_expiry_timestamp_seconds{certificate="ca"}) - time() >= 0 < 365 * 86400
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the CA expires in {{ $value | humanizeDuration }}"
          description: "No certificate outlasts its CA, so replace the CA. For the command, run on any node: resilver status"

      - alert: ResilverSidecarDown
        expr: up{job="resilver"} == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: sidecar is unreachable"
          description: "resilver cannot monitor or heal a node while its sidecar is down. Run on {{ $labels.instance | stripPort }}: systemctl status resilver, then resilver doctor"

      # Prometheus has fewer targets than the cluster has nodes, or none at all. Counts
      # resilver_build_info because older releases lack resilver_configured_nodes.
      - alert: ResilverSidecarMissing
        expr: |
          (
            max by (job, cluster) (resilver_configured_nodes) - count by (job, cluster) (resilver_build_info) > 0
              unless on (job) up{job="resilver"} == 0
          ) or absent(up{job="resilver"})
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ with $labels.cluster }}{{ . }}: Prometheus has no target for {{ $value }} of the sidecars{{ else }}Prometheus has no target for any sidecar{{ end }}"
          description: "Add the missing targets to the resilver job in prometheus.yml or to its service discovery. To list the nodes, run on any node: resilver status"
