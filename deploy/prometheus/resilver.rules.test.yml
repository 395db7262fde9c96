# promtool test rules resilver.rules.test.yml
# There is a sample each minute: 0x9 1x20 is 0 from minute 0 to 9, then 1 to minute 30;
# _x10 is none for ten minutes.
# A test without exp_alerts expects no alert.
rule_files: [resilver.rules.yml]
evaluation_interval: 1m

tests:
  - name: db2 and db3 lose the primary's logs, and are healed within hours, one after the other
    interval: 1m
    input_series:
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '3x400'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db1:7375",cluster="orders",class="healthy"}', values: '1x400'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="healthy"}', values: '1x9 0x176 1x213'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="purged"}', values: '0x9 1x174 0x215'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="unreachable"}', values: '0x184 1x0 0x214'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="healthy"}', values: '1x9 0x354 1x35'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="purged"}', values: '0x9 1x354 0x35'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="broken-long-enough"}', values: '0x9 1x1 0x388'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="lease"}', values: '0x11 1x172 0x214'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db3:7375",cluster="orders",guard="broken-long-enough"}', values: '0x9 1x1 0x388'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db3:7375",cluster="orders",guard="lease"}', values: '0x11 1x352 0x34'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db3:7375",cluster="orders",guard="keep-serving"}', values: '0x11 1x176 0x210'}
      - {series: 'resilver_lease_held{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x11 1x176 0x210'}
      - {series: 'resilver_lease_held{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x189 1x176 0x32'}
      - {series: 'resilver_logs_purged_seconds{job="resilver",instance="db3:7375",cluster="orders"}', values: '_x10 0x354 stale'}
    alert_rule_test:
      - {alertname: ResilverReplicaNotHealed, eval_time: 11m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 30m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 188m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 364m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 390m}
      - {alertname: ResilverLastHealthyNode, eval_time: 11m}
      - {alertname: ResilverLastHealthyNode, eval_time: 30m}
      - {alertname: ResilverLastHealthyNode, eval_time: 188m}
      - {alertname: ResilverLastHealthyNode, eval_time: 364m}
      - {alertname: ResilverNeedsOperator, eval_time: 185m}
      - {alertname: ResilverNeedsOperator, eval_time: 195m}
      - {alertname: ResilverLogsPurgedSoon, eval_time: 30m}
      - {alertname: ResilverLogsPurgedSoon, eval_time: 300m}

  - name: safety checks block the rebuild of db2
    interval: 1m
    input_series:
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="broken-long-enough"}', values: '0x9 1x9 0x60'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="lease"}', values: '0x80'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="errant"}', values: '0x9 1x49 0x20'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db2:7375",cluster="orders",guard="mode"}', values: '0x9 1x49 0x20'}
    alert_rule_test:
      # It might be rebuilt from minute 20 on.
      - {alertname: ResilverReplicaNotHealed, eval_time: 29m}
      - alertname: ResilverReplicaNotHealed
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: replica is broken and is not being healed"
              description: "Blocked by safety checks: errant, mode. Run on db2: resilver plan"
      - {alertname: ResilverReplicaNotHealed, eval_time: 61m}

  - name: db3 waits for more than six hours while db2 is rebuilt
    interval: 1m
    input_series:
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="healthy"}', values: '1x9 0x430'}
      - {series: 'resilver_guard_failing{job="resilver",instance="db3:7375",cluster="orders",guard="lease"}', values: '0x9 1x430'}
      - {series: 'resilver_lease_held{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x9 1x389 0x40'}
      - {series: 'resilver_lease_held{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x401 1x38'}
    alert_rule_test:
      - {alertname: ResilverReplicaNotHealed, eval_time: 60m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 378m}
      - alertname: ResilverReplicaNotHealed
        eval_time: 382m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: replica is broken and is not being healed"
              description: "Blocked by safety checks: lease. Run on db3: resilver plan"
      - {alertname: ResilverReplicaNotHealed, eval_time: 403m}

  - name: replication of db3 is stopped, then its server
    interval: 1m
    input_series:
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="stopped"}', values: '0x9 1x4 0x40'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="unreachable"}', values: '0x14 1x24 0x15'}
      - {series: 'resilver_lease_held{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x55'}
    alert_rule_test:
      - {alertname: ResilverNeedsOperator, eval_time: 19m}
      - alertname: ResilverNeedsOperator
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: manual action needed; a rebuild cannot fix this fault"
              description: "Diagnosis: unreachable. Run on db3: resilver plan"
      - {alertname: ResilverNeedsOperator, eval_time: 41m}

  - name: db3 cannot reach its source, for 20 minutes and then for hours
    interval: 1m
    input_series:
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="healthy"}', values: '1x9 0x19 1x9 0x120 1x20'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="transient"}', values: '0x9 1x19 0x9 1x59 0x0 1x59 0x20'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="unknown"}', values: '0x9 0x19 0x9 0x59 1x0 0x59 0x20'}
    alert_rule_test:
      - {alertname: ResilverNeedsOperator, eval_time: 29m}
      - {alertname: ResilverNeedsOperator, eval_time: 68m}
      - alertname: ResilverNeedsOperator
        eval_time: 90m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: manual action needed; a rebuild cannot fix this fault"
              description: "Diagnosis: transient. Run on db3: resilver plan"
      - {alertname: ResilverNeedsOperator, eval_time: 170m}

  - name: only the primary is left, then nobody, then a rebuild begins
    interval: 1m
    input_series:
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '3x60'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db1:7375",cluster="orders",class="healthy"}', values: '1x19 0x40'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="healthy"}', values: '1x9 0x50'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="healthy"}', values: '1x4 0x55'}
      - {series: 'resilver_lease_held{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x29 1x30'}
    alert_rule_test:
      - {alertname: ResilverLastHealthyNode, eval_time: 14m}
      - alertname: ResilverLastHealthyNode
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: only one server is known to be healthy"
              description: "The remaining nodes of cluster orders are down, broken or unreachable, and no rebuild is running. Run on any node: resilver status"
      - alertname: ResilverLastHealthyNode
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no server is known to be healthy"
              description: "The remaining nodes of cluster orders are down, broken or unreachable, and no rebuild is running. Run on any node: resilver status"
      - {alertname: ResilverLastHealthyNode, eval_time: 31m}

  - name: the whole cluster loses its power; another one was decommissioned with its targets
    interval: 1m
    input_series:
      - {series: 'up{job="resilver",instance="db1:7375"}', values: '1x9 0x50'}
      - {series: 'up{job="resilver",instance="db2:7375"}', values: '1x9 0x29 1x20'}
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x9 stale'}
      - {series: 'resilver_build_info{job="resilver",instance="db2:7375",cluster="orders"}', values: '1x9 stale _x29 1x20'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '2x9 stale'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db2:7375",cluster="orders"}', values: '2x9 stale _x29 2x20'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db1:7375",cluster="orders",class="healthy"}', values: '1x9 stale'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="healthy"}', values: '1x9 stale _x29 1x20'}
      - {series: 'up{job="resilver",instance="db9:7375"}', values: '1x9 stale'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db9:7375",cluster="old"}', values: '2x9 stale'}
    alert_rule_test:
      - {alertname: ResilverLastHealthyNode, eval_time: 14m}
      - alertname: ResilverLastHealthyNode
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no server is known to be healthy"
              description: "The remaining nodes of cluster orders are down, broken or unreachable, and no rebuild is running. Run on any node: resilver status"

  - name: the breaker opens, and is closed while db3 is partitioned
    interval: 1m
    input_series:
      - {series: 'resilver_breaker_open{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x20 0x20'}
      - {series: 'resilver_raft_quorum{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x50'}
      - {series: 'resilver_breaker_open{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x9 1x40'}
      - {series: 'resilver_raft_quorum{job="resilver",instance="db3:7375",cluster="orders"}', values: '1x25 0x24'}
    alert_rule_test:
      - {alertname: ResilverBreakerOpen, eval_time: 14m}
      - alertname: ResilverBreakerOpen
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: circuit breaker is open, rebuilds are blocked"
              description: "A rebuild failed or was rolled back. Healing in cluster orders is suspended until you run `resilver ack`. First run on any node: resilver history"
      - {alertname: ResilverBreakerOpen, eval_time: 32m}

  - name: db3 is partitioned; later no node has a leader
    interval: 1m
    input_series:
      - {series: 'resilver_raft_quorum{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x39 0x19 1x20'}
      - {series: 'resilver_raft_quorum{job="resilver",instance="db3:7375",cluster="orders"}', values: '1x9 0x19 1x9 0x19 1x20'}
      - {series: 'resilver_cut_off_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders"}', values: '_x40 2400x19 stale'}
      - {series: 'resilver_cut_off_timestamp_seconds{job="resilver",instance="db3:7375",cluster="orders"}', values: '_x10 600x19 stale _x9 2400x19 stale'}
    alert_rule_test:
      - {alertname: ResilverCutOff, eval_time: 14m}
      - alertname: ResilverCutOff
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: sidecar is partitioned from the cluster"
              description: "The node has not reached the Raft leader since 1970-01-01 00:10:00 +0000 UTC and cannot be rebuilt. Run on db3: resilver status"
      - {alertname: ResilverCutOff, eval_time: 31m}
      - {alertname: ResilverCutOff, eval_time: 50m}
      - {alertname: ResilverNoQuorum, eval_time: 16m}
      - {alertname: ResilverNoQuorum, eval_time: 44m}
      - alertname: ResilverNoQuorum
        eval_time: 46m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no quorum, so rebuilds and failover are impossible"
              description: "The sidecars of cluster orders have no Raft leader, because too many are down or partitioned. Run on any node: resilver status"
      - {alertname: ResilverNoQuorum, eval_time: 61m}

  - name: a drill of db2 fails, and the next one passes
    interval: 1m
    input_series:
      - {series: 'resilver_drill_failing{job="resilver",instance="db2:7375",cluster="orders"}', values: '_x10 1x40 0x20'}
      - {series: 'resilver_drill_failing{job="resilver",instance="db3:7375",cluster="orders"}', values: '_x10 1x60'}
      - {series: 'resilver_role{job="resilver",instance="db2:7375",cluster="orders",role="primary"}', values: '0x70'}
      - {series: 'resilver_role{job="resilver",instance="db3:7375",cluster="orders",role="primary"}', values: '0x14 1x55'}
    alert_rule_test:
      - {alertname: ResilverDrillFailed, eval_time: 24m}
      - alertname: ResilverDrillFailed
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: the last drill (test rebuild) or backup failed"
              description: "A rebuild of this replica would probably fail, too. Run on db2: resilver history"
      - {alertname: ResilverDrillFailed, eval_time: 52m}

  - name: backups fail from the first slot on, until one succeeds
    interval: 1m
    input_series:
      - {series: 'resilver_backup_failing{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x90 0x20'}
      - {series: 'resilver_backup_failing{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x9 1x90 0x20'}
      - {series: 'resilver_backup_overdue{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x69 1x30 0x20'}
      - {series: 'resilver_backup_overdue{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x69 1x30 0x20'}
    alert_rule_test:
      - {alertname: ResilverBackupFailed, eval_time: 39m}
      - alertname: ResilverBackupFailed
        eval_time: 41m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: the last backup failed"
              description: "No backup has succeeded since. Run on any node: resilver status"
      - {alertname: ResilverBackupOverdue, eval_time: 74m}
      - alertname: ResilverBackupOverdue
        eval_time: 76m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: a scheduled backup is overdue"
              description: "No replica has taken the backup that was due more than an hour ago. Run on any node: resilver status"
      - {alertname: ResilverBackupFailed, eval_time: 102m}
      - {alertname: ResilverBackupOverdue, eval_time: 102m}

  - name: no good backup is left, and a restore test is overdue, for ten minutes
    interval: 1m
    input_series:
      - {series: 'resilver_backup_none_good{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x10 0x10'}
      - {series: 'resilver_restore_test_overdue{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x10 0x10'}
    alert_rule_test:
      - {alertname: ResilverNoGoodBackup, eval_time: 12m}
      - alertname: ResilverNoGoodBackup
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no good backup is left"
              description: "Every backup is gone or has a fault. Run on any node: resilver status"
      - {alertname: ResilverNoGoodBackup, eval_time: 25m}
      - {alertname: ResilverRestoreTestOverdue, eval_time: 12m}
      - alertname: ResilverRestoreTestOverdue
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: a scheduled restore test is overdue"
              description: "No test has passed since it was due, more than a day ago. Run on any node: resilver status"
      - {alertname: ResilverRestoreTestOverdue, eval_time: 25m}

  - name: the newest backup is incomplete, until a complete one follows
    interval: 1m
    input_series:
      - {series: 'resilver_backup_incomplete{job="resilver",instance="db1:7375",cluster="orders",table="`wiki`.`searchindex`"}', values: '1x9 stale'}
    alert_rule_test:
      - alertname: ResilverBackupIncomplete
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders, table: "`wiki`.`searchindex`"}
            exp_annotations:
              summary: "orders: the newest backup lacks the rows of `wiki`.`searchindex`"
              description: "Before the next backup, run on the primary: ALTER TABLE `wiki`.`searchindex` ENGINE=InnoDB"
      - {alertname: ResilverBackupIncomplete, eval_time: 12m}

  - name: the binary log archive has every problem for ten minutes
    interval: 1m
    input_series:
      - {series: 'resilver_binlog_archive_stuck{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x10 0x10'}
      - {series: 'resilver_binlog_archive_gap{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x10 0x10'}
      - {series: 'resilver_restore_test_failing{job="resilver",instance="db1:7375",cluster="orders"}', values: '0x9 1x10 0x10'}
    alert_rule_test:
      - {alertname: ResilverBinlogArchiveStuck, eval_time: 9m}
      - alertname: ResilverBinlogArchiveStuck
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: the binary log archive is stuck"
              description: "Recent transactions cannot be restored. Run on any node: resilver status"
      - {alertname: ResilverBinlogArchiveStuck, eval_time: 25m}
      - {alertname: ResilverBinlogArchiveGap, eval_time: 9m}
      - alertname: ResilverBinlogArchiveGap
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: the binary log archive has a gap"
              description: "Some past times cannot be restored. Run on any node: resilver status"
      - {alertname: ResilverBinlogArchiveGap, eval_time: 25m}
      - {alertname: ResilverRestoreTestFailed, eval_time: 9m}
      - alertname: ResilverRestoreTestFailed
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: the last restore test failed"
              description: "A restore may fail, too. Run on any node: resilver status"
      - {alertname: ResilverRestoreTestFailed, eval_time: 25m}

  - name: db2 has extra rows, and db3 lacks some for a moment
    interval: 1m
    input_series:
      - {series: 'resilver_scan_tables_unrepaired{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x9 2x30 0x20'}
      - {series: 'resilver_scan_tables_unrepaired{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x9 1x4 0x46'}
    alert_rule_test:
      - {alertname: ResilverRowsDiffer, eval_time: 24m}
      - alertname: ResilverRowsDiffer
        eval_time: 26m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: rows differ from the primary and have not been repaired"
              description: "Affected tables: 2. For the cause and the fix, run on db2: resilver scan --status"
      - {alertname: ResilverRowsDiffer, eval_time: 42m}

  - name: the scan of db2 is late for a day, that of db3 for an hour
    interval: 1m
    input_series:
      - {series: 'resilver_scan_overdue{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x9 1x1440 0x20'}
      - {series: 'resilver_scan_overdue{job="resilver",instance="db3:7375",cluster="orders"}', values: '0x9 1x60 0x1400'}
    alert_rule_test:
      - {alertname: ResilverScanOverdue, eval_time: 6h}
      - alertname: ResilverScanOverdue
        eval_time: 7h
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: checksum scan is overdue"
              description: "Some tables were not compared with the primary within scan.every. For the cause, run on db2: resilver scan --status"
      - {alertname: ResilverScanOverdue, eval_time: 25h}

  - name: db2 is stopped for so long that the logs run out; a rebuild of db3 is due anyway
    interval: 1m
    input_series:
      - {series: 'resilver_logs_purged_seconds{job="resilver",instance="db2:7375",cluster="orders"}', values: '_x10 7200-60x20 stale'}
      - {series: 'resilver_logs_purged_seconds{job="resilver",instance="db3:7375",cluster="orders"}', values: '_x10 7200-60x20 stale'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="divergent"}', values: '0x9 1x40'}
    alert_rule_test:
      - {alertname: ResilverLogsPurgedSoon, eval_time: 14m}
      - alertname: ResilverLogsPurgedSoon
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: the primary will soon purge binary logs that this replica needs"
              description: "In 1h 50m 0s this replica will be unable to catch up and will need a rebuild. Run on db2: resilver plan"
      - {alertname: ResilverLogsPurgedSoon, eval_time: 32m}

  - name: db2 falls behind for an hour, and db3 for some minutes at a time
    interval: 1m
    input_series:
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="lagging"}', values: '0x9 1x60 0x20'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db3:7375",cluster="orders",class="lagging"}', values: '0x9 1x20 0 1x20 0 1x20 0x20'}
      - {series: 'resilver_replica_lag_seconds{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x9 60+60x60 0x20'}
    alert_rule_test:
      - {alertname: ResilverReplicaLags, eval_time: 40m}
      - alertname: ResilverReplicaLags
        eval_time: 50m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: replica has been lagging for over 30 minutes"
              description: "Replication lag is 41m 0s. For the cause, run on db2: resilver status"
      - {alertname: ResilverReplicaLags, eval_time: 75m}

  - name: the sidecar of db3 stops, comes back, and then its target is gone
    interval: 1m
    input_series:
      - {series: 'up{job="resilver",instance="db1:7375"}', values: '1x100'}
      - {series: 'up{job="resilver",instance="db3:7375"}', values: '1x9 0x30 1x19 stale _x39'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '2x100'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db3:7375",cluster="orders"}', values: '2x9 stale _x29 2x19 stale _x39'}
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x100'}
      - {series: 'resilver_build_info{job="resilver",instance="db3:7375",cluster="orders"}', values: '1x9 stale _x29 1x19 stale _x39'}
    alert_rule_test:
      - {alertname: ResilverSidecarDown, eval_time: 14m}
      - alertname: ResilverSidecarDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375"}
            exp_annotations:
              summary: "db3: sidecar is unreachable"
              description: "resilver cannot monitor or heal a node while its sidecar is down. Run on db3: systemctl status resilver, then resilver doctor"
      - {alertname: ResilverSidecarDown, eval_time: 42m}
      - {alertname: ResilverSidecarDown, eval_time: 90m}
      - {alertname: ResilverSidecarMissing, eval_time: 35m}
      - {alertname: ResilverSidecarMissing, eval_time: 74m}
      - alertname: ResilverSidecarMissing
        eval_time: 78m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: Prometheus has no target for 1 of the sidecars"
              description: "Add the missing targets to the resilver job in prometheus.yml or to its service discovery. To list the nodes, run on any node: resilver status"

  - name: db3 has a sidecar that is too old to report the node count
    interval: 1m
    input_series:
      - {series: 'up{job="resilver",instance="db1:7375"}', values: '1x60'}
      - {series: 'up{job="resilver",instance="db3:7375"}', values: '1x60'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '2x60'}
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders",version="2"}', values: '1x60'}
      - {series: 'resilver_build_info{job="resilver",instance="db3:7375",cluster="orders",version="1"}', values: '1x60'}
    alert_rule_test:
      - {alertname: ResilverSidecarMissing, eval_time: 50m}

  - name: no sidecar is scraped at first
    interval: 1m
    input_series:
      - {series: 'up{job="resilver",instance="db1:7375"}', values: '_x30 1x30'}
    alert_rule_test:
      - {alertname: ResilverSidecarMissing, eval_time: 14m}
      - alertname: ResilverSidecarMissing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver}
            exp_annotations:
              summary: "Prometheus has no target for any sidecar"
              description: "Add the missing targets to the resilver job in prometheus.yml or to its service discovery. To list the nodes, run on any node: resilver status"
      - {alertname: ResilverSidecarMissing, eval_time: 31m}

  - name: the primary dies, and a replica is promoted minutes later
    interval: 1m
    input_series:
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x9 stale'}
      - {series: 'resilver_build_info{job="resilver",instance="db2:7375",cluster="orders"}', values: '1x60'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x9 stale'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x19 1x40'}
    alert_rule_test:
      - {alertname: ResilverNoPrimary, eval_time: 9m}
      - alertname: ResilverNoPrimary
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no primary accepts writes"
              description: "Cluster orders cannot accept writes. For the cause and the fix, run on any node: resilver status"
      - {alertname: ResilverNoPrimary, eval_time: 25m}

  - name: no replica acknowledges the primary's commits for ten minutes
    interval: 1m
    input_series:
      - {series: 'resilver_condition{job="resilver",instance="db3:7375",cluster="orders",condition="semi-sync-wait"}', values: '_x5 1x9 stale'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db3:7375",cluster="orders"}', values: '1x4 0x9 1x5'}
    alert_rule_test:
      - {alertname: ResilverNoPrimary, eval_time: 7m}
      - {alertname: ResilverCommitsBlocked, eval_time: 5m}
      - alertname: ResilverCommitsBlocked
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: commits are waiting for a semi-sync acknowledgement"
              description: "Too few replicas acknowledge, so writes hang. For the cause and the fix, run on any node: resilver status"
      - {alertname: ResilverCommitsBlocked, eval_time: 16m}

  - name: the disk of the primary hangs for ten minutes
    interval: 1m
    input_series:
      - {series: 'resilver_condition{job="resilver",instance="db3:7375",cluster="orders",condition="disk-hung"}', values: '_x5 1x9 stale'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db3:7375",cluster="orders"}', values: '1x4 0x9 1x5'}
    alert_rule_test:
      - alertname: ResilverNoPrimary
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no primary accepts writes"
              description: "Cluster orders cannot accept writes. For the cause and the fix, run on any node: resilver status"
      - alertname: ResilverNodeImpaired
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db3:7375", cluster: orders, condition: disk-hung}
            exp_annotations:
              summary: "db3: its disk completes no writes"
              description: "Check dmesg and mysqld's error log on db3. For details, run on any node: resilver status"
      - {alertname: ResilverNodeImpaired, eval_time: 16m}

  - name: the primary commits without a replica for ten minutes
    interval: 1m
    input_series:
      - {series: 'resilver_semi_sync_guaranteed_copies{job="resilver",instance="db3:7375",cluster="orders",mode="auto"}', values: '1x4 0x9 1x5'}
    alert_rule_test:
      - {alertname: ResilverWritesUnprotected, eval_time: 9m}
      - alertname: ResilverWritesUnprotected
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, instance: "db3:7375", cluster: orders}
            exp_annotations:
              summary: "db3: writes are not protected by semi-sync"
              description: "If this primary fails, there is no lossless automatic failover. For the cause and the fix, run on any node: resilver status"
      - {alertname: ResilverWritesUnprotected, eval_time: 16m}

  - name: the primary is failed over without semi-sync, to a node that cannot be failed over itself
    interval: 1m
    input_series:
      - {series: 'resilver_failover_timestamp_seconds{job="resilver",instance="db2:7375",cluster="orders"}', values: '_x10 600x80'}
      - {series: 'resilver_failover_lossless{job="resilver",instance="db2:7375",cluster="orders"}', values: '_x10 0x80'}
      - {series: 'resilver_condition{job="resilver",instance="db2:7375",cluster="orders",condition="unleased"}', values: '_x10 1x80'}
    alert_rule_test:
      - {alertname: ResilverFailedOver, eval_time: 9m}
      - alertname: ResilverFailedOver
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: a failover replaced the primary, with possible data loss"
              description: "Run `resilver status` on any node to see the new primary, the write downtime and any lost transactions. Then follow docs/after-failover.md (packaged in /usr/share/doc/resilver)."
      - {alertname: ResilverFailedOver, eval_time: 75m}
      - {alertname: ResilverNoFailover, eval_time: 20m}
      - alertname: ResilverNoFailover
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db2:7375", cluster: orders}
            exp_annotations:
              summary: "db2: this primary cannot fail over automatically, although policy.failover is auto"
              description: "For the cause and the fix, run on any node: resilver status"

  - name: no replica could take over for twenty minutes
    interval: 1m
    input_series:
      - {series: 'resilver_failover_ready{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x10 0x20 1x30'}
    alert_rule_test:
      - {alertname: ResilverNoFailover, eval_time: 20m}
      - alertname: ResilverNoFailover
        eval_time: 28m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db1:7375", cluster: orders}
            exp_annotations:
              summary: "db1: this primary cannot fail over automatically, although policy.failover is auto"
              description: "For the cause and the fix, run on any node: resilver status"
      - {alertname: ResilverNoFailover, eval_time: 35m}

  - name: the primary has a sidecar that is too old to report that it is writable
    interval: 1m
    input_series:
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x60'}
      - {series: 'resilver_build_info{job="resilver",instance="db2:7375",cluster="orders"}', values: '1x60'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x60'}
    alert_rule_test:
      - {alertname: ResilverNoPrimary, eval_time: 30m}

  - name: two healthy servers and an arbiter, which exports no diagnosis
    interval: 1m
    input_series:
      - {series: 'up{job="resilver",instance="db1:7375"}', values: '1x420'}
      - {series: 'resilver_build_info{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x420'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db1:7375",cluster="orders"}', values: '3x420'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db1:7375",cluster="orders"}', values: '1x399 0x20'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db1:7375",cluster="orders",class="healthy"}', values: '1x420'}
      - {series: 'up{job="resilver",instance="db2:7375"}', values: '1x420'}
      - {series: 'resilver_build_info{job="resilver",instance="db2:7375",cluster="orders"}', values: '1x420'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="db2:7375",cluster="orders"}', values: '3x420'}
      - {series: 'resilver_takes_writes{job="resilver",instance="db2:7375",cluster="orders"}', values: '0x420'}
      - {series: 'resilver_diagnosis{job="resilver",instance="db2:7375",cluster="orders",class="healthy"}', values: '1x420'}
      - {series: 'up{job="resilver",instance="arb:7375"}', values: '1x420'}
      - {series: 'resilver_build_info{job="resilver",instance="arb:7375",cluster="orders"}', values: '1x420'}
      - {series: 'resilver_configured_nodes{job="resilver",instance="arb:7375",cluster="orders"}', values: '3x420'}
      - {series: 'resilver_takes_writes{job="resilver",instance="arb:7375",cluster="orders"}', values: '0x420'}
    alert_rule_test:
      - {alertname: ResilverLastHealthyNode, eval_time: 390m}
      - {alertname: ResilverNoPrimary, eval_time: 390m}
      - {alertname: ResilverReplicaNotHealed, eval_time: 390m}
      - {alertname: ResilverNeedsOperator, eval_time: 390m}
      - {alertname: ResilverSidecarMissing, eval_time: 390m}
      - alertname: ResilverNoPrimary
        eval_time: 405m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: no primary accepts writes"
              description: "Cluster orders cannot accept writes. For the cause and the fix, run on any node: resilver status"

  - name: a certificate reaches its last 30 days after 10 minutes, and is renewed after 40
    interval: 1m
    input_series:
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders",certificate="node"}', values: '2592600x39 157680000x20'}
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders",certificate="ca"}', values: '315360000x60'}
    alert_rule_test:
      - {alertname: ResilverCertificateExpiresSoon, eval_time: 10m}
      - alertname: ResilverCertificateExpiresSoon
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, instance: "db1:7375", cluster: orders}
            exp_annotations:
              summary: "db1: the sidecar's certificate expires in 29d 23h 40m 0s"
              description: "Run on the host that has the CA directory: resilver setup --cluster orders --renew, and install the new bundles. In containers, restart the container instead."
      - {alertname: ResilverCertificateExpired, eval_time: 30m}
      - {alertname: ResilverCAExpiresSoon, eval_time: 30m}
      - {alertname: ResilverCertificateExpiresSoon, eval_time: 41m}

  - name: the CA reaches its last year after 10 minutes, which raises one alert for the cluster
    interval: 1m
    input_series:
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders",certificate="ca"}', values: '31536600x60'}
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="arb:7375",cluster="orders",certificate="ca"}', values: '31536600x60'}
    alert_rule_test:
      - {alertname: ResilverCAExpiresSoon, eval_time: 10m}
      - alertname: ResilverCAExpiresSoon
        eval_time: 30m
        exp_alerts:
          - exp_labels: {severity: ticket, job: resilver, cluster: orders}
            exp_annotations:
              summary: "orders: the CA expires in 364d 23h 40m 0s"
              description: "No certificate outlasts its CA, so replace the CA. For the command, run on any node: resilver status"
      - {alertname: ResilverCertificateExpiresSoon, eval_time: 30m}

  - name: a certificate and its CA expire after 20 minutes
    interval: 1m
    input_series:
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders",certificate="node"}', values: '1200x60'}
      - {series: 'resilver_certificate_expiry_timestamp_seconds{job="resilver",instance="db1:7375",cluster="orders",certificate="ca"}', values: '1200x60'}
    alert_rule_test:
      - {alertname: ResilverCertificateExpired, eval_time: 19m}
      - alertname: ResilverCertificateExpired
        eval_time: 21m
        exp_alerts:
          - exp_labels: {severity: page, job: resilver, instance: "db1:7375", cluster: orders}
            exp_annotations:
              summary: "db1: the sidecar's certificate or CA has expired"
              description: "The other sidecars reject its connections, so failover and healing are at risk. For the fix, run on db1: resilver status"
      - {alertname: ResilverCertificateExpiresSoon, eval_time: 21m}
      - {alertname: ResilverCAExpiresSoon, eval_time: 21m}
