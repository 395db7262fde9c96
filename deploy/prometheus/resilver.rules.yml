# Alerts for resilver's metrics; docs/operate.md#alerts says what to do about each.
# The sidecars must be scraped by a job named resilver (scrape.example.yml).
#
# severity is page for what must wake somebody, and ticket for what can wait until
# the morning. While a node is being healed there is no alert about it.
groups:
  - name: resilver
    rules:
      # All but one server of a cluster are down, broken or unheard of, and none is being
      # healed. Where all are silent, the cluster is known by what it told within a day.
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
          description: "The others of cluster {{ $labels.cluster }} are down, broken or silent, and none is being rebuilt. On any node: resilver status"

      # Every sidecar says that writes do not belong to its node. One of an older release
      # says nothing of that, and may be the primary's.
      - alert: ResilverNoPrimary
        expr: |
          max by (job, cluster) (resilver_takes_writes) == 0
            unless count by (job, cluster) (resilver_build_info) > count by (job, cluster) (resilver_takes_writes)
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.cluster }}: no node takes writes"
          description: "No server of cluster {{ $labels.cluster }} is its primary and accepts writes. Why, and what ends that, on any node: resilver status"

      # The primary is writable, so ResilverNoPrimary stays silent, but no commit ends.
      - alert: ResilverCommitsBlocked
        expr: max without (condition) (resilver_condition{condition="semi-sync-wait"}) == 1
        for: 1m
        labels:
          severity: page
        annotations:
          summary: "{{ $labels.instance | stripPort }}: commits are waiting for a semi-sync acknowledgement"
          description: "Too few replicas acknowledge, so writes hang. For the cause and the fix, run on any node: resilver status"

      # Writes go on, so nobody is woken.
      - alert: ResilverFailedOver
        expr: |
          min by (job, cluster) (resilver_failover_lossless)
            and time() - max by (job, cluster) (resilver_failover_timestamp_seconds) < 3600
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the primary has died, and was failed over{{ if eq $value 0.0 }}, perhaps without its last writes{{ end }}"
          description: "What died, who took over, how long writes rested and what was kept, on any node: resilver events"

      - alert: ResilverNoFailover
        expr: |
          max without (condition) (resilver_condition{condition="unleased"}) == 1
            or 1 - resilver_failover_ready == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: a failover of this primary would not succeed, though policy.failover is auto"
          description: "Why, and what ends that, on any node: resilver status"

      # A rebuild is due, and a guard refuses. Not while the fault is younger than
      # policy.broken_for, nor while this node or another one has the lease; guard
      # lease fails then. Or it has been broken for six hours, whatever is in the way:
      # the rebuilds of others, or its own that come to nothing.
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
          summary: "{{ $labels.instance | stripPort }}: broken, and not being healed"
          description: "{{ with query (printf `resilver_guard_failing{job=%q,instance=%q} == 1` $labels.job $labels.instance) }}Refused by guard{{ range $i, $g := . | sortByLabel `guard` }}{{ if $i }},{{ end }} {{ $g.Labels.guard }}{{ end }}{{ else }}It has not been healthy for hours{{ end }}. On {{ $labels.instance | stripPort }}: resilver plan"

      # A fault that no copy cures. During a rebuild mysqld is down for a moment. Or one
      # that should have passed by itself, as a source that cannot be reached, and has not
      # for half an hour; it may look like another one in between.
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
          summary: "{{ $labels.instance | stripPort }}: a fault that no rebuild cures"
          description: "The fault is{{ range query (printf `resilver_diagnosis{job=%q,instance=%q} == 1` $labels.job $labels.instance) }} {{ .Labels.class }}{{ end }}. On {{ $labels.instance | stripPort }}: resilver plan"

      # A node without a leader only has what it last heard of the breaker.
      - alert: ResilverBreakerOpen
        expr: max by (job, cluster) (resilver_breaker_open == 1 and resilver_raft_quorum == 1)
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: the breaker is open, nothing is rebuilt"
          description: "A rebuild went wrong or was rolled back, and cluster {{ $labels.cluster }} heals nothing until resilver ack. On any node: resilver history"

      - alert: ResilverNoQuorum
        expr: max by (job, cluster) (resilver_raft_quorum) == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.cluster }}: no majority of the sidecars, nothing can be rebuilt"
          description: "The sidecars of cluster {{ $labels.cluster }} have no leader: too few of them run or reach each other. On any node: resilver status"

      - alert: ResilverCutOff
        expr: |
          resilver_cut_off_timestamp_seconds
            and on (job, cluster) max by (job, cluster) (resilver_raft_quorum) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: cut off from the other sidecars"
          description: "It has reached no leader since {{ $value | humanizeTimestamp }}, and cannot be rebuilt. On {{ $labels.instance | stripPort }}: resilver status"

      # Whoever tries a drill by hand has the time to mend what it found. A node that has
      # become the primary since then can have no other drill.
      - alert: ResilverDrillFailed
        expr: resilver_drill_failing == 1 unless on (job, instance) resilver_role{role="primary"} == 1
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the last drill or backup failed"
          description: "A rebuild of this replica would probably fail, too. On {{ $labels.instance | stripPort }}: resilver history"

      # What this replica alone lacks, or has otherwise, is repaired within minutes.
      - alert: ResilverRowsDiffer
        expr: resilver_scan_tables_unrepaired > 0
        for: 15m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: rows are not the primary's, and are not repaired"
          description: "Tables with such rows: {{ $value }}. Why, and what ends that, on {{ $labels.instance | stripPort }}: resilver scan --status"

      # From then on the comparison hurries.
      - alert: ResilverScanOverdue
        expr: resilver_scan_overdue == 1
        for: 6h
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: tables were not compared with the primary's for longer than scan.every"
          description: "Whether its rows are right is not known. What the comparison waits for, on {{ $labels.instance | stripPort }}: resilver scan --status"

      # The class allows for a configured delay. One that a rebuild has just brought back
      # has the time to catch up.
      - alert: ResilverReplicaLags
        expr: max without (class) (min_over_time(resilver_diagnosis{class="lagging"}[30m])) == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: behind the primary for half an hour"
          description: "{{ with query (printf `resilver_replica_lag_seconds{job=%q,instance=%q}` $labels.job $labels.instance) }}Its data are {{ . | first | value | humanizeDuration }} old. {{ end }}Why, on {{ $labels.instance | stripPort }}: resilver status"

      # A replica that is to be copied anyway needs no logs.
      - alert: ResilverLogsPurgedSoon
        expr: |
          resilver_logs_purged_seconds
            unless on (job, instance) resilver_diagnosis{class=~"divergent|purged|errant"} == 1
            unless on (job, instance) resilver_lease_held == 1
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the primary soon purges binary logs that it needs"
          description: "In {{ $value | humanizeDuration }} this replica can no longer catch up, and needs a whole copy. On {{ $labels.instance | stripPort }}: resilver plan"

      - alert: ResilverSidecarDown
        expr: up{job="resilver"} == 0
        for: 5m
        labels:
          severity: ticket
        annotations:
          summary: "{{ $labels.instance | stripPort }}: the sidecar does not answer"
          description: "Nobody watches or heals this server. On {{ $labels.instance | stripPort }}: systemctl status resilver, then resilver doctor"

      # Fewer are scraped than the others' configuration names, and none is merely down:
      # its target is gone. Or there is no target at all. Releases that do not tell how many
      # nodes there are have resilver_build_info.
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
          description: "Job resilver lacks them, in prometheus.yml or in its service discovery. Which nodes there are, on any of them: resilver status"
