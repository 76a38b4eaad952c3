# Alert rules for Prometheus. Those with `severity: page` should wake someone up; the others can wait until morning.
# Each runbook annotation points to the section of the manual that says what the alert means and what to do.
groups:
  - name: vitrail
    rules:
      - alert: NoLeader
        expr: '(max(vt_coordinator_leader) or vector(0)) < 1'
        for: 10s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#noleader'
      - alert: ProgramGone
        expr: 'up{job=~"vt-.*"} == 0'
        for: 1m
        annotations:
          runbook: 'docs/monitoring.md#programgone'
      - alert: CoordinatorDiskSlow
        expr: 'rate(vt_coordinator_persist_seconds_sum[5m]) / rate(vt_coordinator_persist_seconds_count[5m]) > 0.1'
        for: 1m
        annotations:
          runbook: 'docs/monitoring.md#coordinatordiskslow'
      - alert: CoordinatorDiskStalled
        expr: 'vt_coordinator_disk_stalled > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#coordinatordiskstalled'
      - alert: CoordinatorStalls
        expr: 'vt_coordinator_tick_late_seconds > 0.3 or increase(vt_coordinator_stalls_total[2m]) > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#coordinatorstalls'
      - alert: FailoverBlocked
        expr: 'sum(vt_coordinator_failover_blocked_replica_sets) > 0'
        for: 30s
        annotations:
          runbook: 'docs/monitoring.md#failoverblocked'
      - alert: FailoversRepeat
        expr: 'sum((vt_coordinator_failover_steps_total{trigger="primary dead"} unless vt_coordinator_failover_steps_total{trigger="primary dead"} offset 1h) or increase(vt_coordinator_failover_steps_total{trigger="primary dead"}[1h])) > 3'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#failoversrepeat'
      - alert: SwitchoverTakenBack
        expr: 'sum((vt_coordinator_failover_steps_total{trigger="switchover failed"} unless vt_coordinator_failover_steps_total{trigger="switchover failed"} offset 15m) or increase(vt_coordinator_failover_steps_total{trigger="switchover failed"}[15m])) > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#switchovertakenback'
      - alert: WritesUnprotected
        expr: 'sum((vt_coordinator_decisions_total{kind="primary.unprotected"} unless vt_coordinator_decisions_total{kind="primary.unprotected"} offset 15m) or increase(vt_coordinator_decisions_total{kind="primary.unprotected"}[15m])) > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#writesunprotected'
      - alert: TabletLockedOut
        expr: 'sum(vt_coordinator_failover_locked_out_tablets) > 0'
        for: 10m
        annotations:
          runbook: 'docs/monitoring.md#tabletlockedout'
      - alert: FailoverSlow
        expr: 'histogram_quantile(0.99, sum by (le, phase) ((vt_coordinator_failover_phase_seconds_bucket unless vt_coordinator_failover_phase_seconds_bucket offset 1h) or increase(vt_coordinator_failover_phase_seconds_bucket[1h]))) >= 4.096'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#failoverslow'
      - alert: MysqldDown
        expr: 'vt_agent_mysqld_up == 0'
        for: 30s
        annotations:
          runbook: 'docs/monitoring.md#mysqlddown'
      - alert: NoPrimary
        expr: '(max by (replica_set) (vt_agent_serving) < 1 or max by (replica_set) (last_over_time(vt_agent_serving[1d])) unless max by (replica_set) (vt_agent_serving)) unless max by (replica_set) (vt_agent_following) > 0 unless on () (vt_coordinator_findings{id="tablet-silent"} unless on () vt_coordinator_findings{id="no-primary"})'
        for: 5s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#noprimary'
      - alert: Blocked
        expr: 'vt_agent_blocked == 1'
        for: 60s
        annotations:
          runbook: 'docs/monitoring.md#blocked'
      - alert: ReplicationStopped
        expr: 'vt_agent_serving == 0 and (vt_agent_replica_io_running == 0 or vt_agent_replica_sql_running == 0)'
        for: 30s
        annotations:
          runbook: 'docs/monitoring.md#replicationstopped'
      - alert: SourceSilent
        expr: 'vt_agent_replica_heartbeat_age_ms > 5000'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#sourcesilent'
      - alert: Lag
        expr: 'vt_agent_replica_lag_ms > 10000'
        for: 60s
        annotations:
          runbook: 'docs/monitoring.md#lag'
      - alert: Disk
        expr: 'vt_agent_disk_free_bytes < 5e9'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#disk'
      - alert: DiskBad
        expr: 'vt_agent_disk_bad > 0'
        for: 5s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#diskbad'
      - alert: WritesHang
        expr: 'vt_agent_row_write_failing_ms > 3000'
        for: 0s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#writeshang'
      - alert: CommitsWait
        expr: 'vt_agent_semi_sync_wait_sessions > 0 and vt_agent_row_write_waits_for_acks == 1'
        for: 5s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#commitswait'
      - alert: TransactionsLost
        expr: 'vt_agent_lost_transactions > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#transactionslost'
      - alert: CertificateExpires
        expr: '(vt_coordinator_certificate_expires_timestamp_seconds > 0 or vt_agent_certificate_expires_timestamp_seconds > 0) - time() < 14 * 86400'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#certificateexpires'
      - alert: CertificatesNotTaken
        expr: 'vt_coordinator_certificate_reload_failed == 1 or vt_agent_certificate_reload_failed == 1'
        for: 60s
        annotations:
          runbook: 'docs/monitoring.md#certificatesnottaken'
      - alert: ConnectionsRefused
        expr: 'rate(vt_coordinator_connections_refused_total[5m]) > 1'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#connectionsrefused'
      - alert: QueryOverload
        expr: 'vt_coordinator_findings{id="query-overload"} > 0'
        for: 10s
        labels: {severity: page}
        annotations:
          runbook: 'docs/monitoring.md#queryoverload'
      - alert: StatementsHeld
        expr: 'vt_router_held_statements > 0'
        for: 10s
        annotations:
          runbook: 'docs/monitoring.md#statementsheld'
      - alert: OutcomeUnknown
        expr: '((vt_router_errors_total{class="lost"} unless vt_router_errors_total{class="lost"} offset 5m) or increase(vt_router_errors_total{class="lost"}[5m])) > 0'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#outcomeunknown'
      - alert: BackupMissing
        expr: 'vt_coordinator_backup_alarm{alarm=~"backup[.].*"} == 1'
        for: 5m
        annotations:
          runbook: 'docs/monitoring.md#backupmissing'
      - alert: ArchiveBehind
        expr: 'vt_coordinator_backup_alarm{alarm=~"archive[.](behind|space)"} == 1'
        for: 60s
        annotations:
          runbook: 'docs/monitoring.md#archivebehind'
      - alert: ArchiveBroken
        expr: 'vt_coordinator_backup_alarm{alarm=~"archive[.](gap|diverged)"} == 1'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#archivebroken'
      - alert: StoreUnusable
        expr: 'vt_coordinator_backup_alarm{alarm=~"store[.].*"} == 1'
        for: 5m
        annotations:
          runbook: 'docs/monitoring.md#storeunusable'
      - alert: RestoreSlow
        expr: 'vt_coordinator_backup_alarm{alarm=~"restore[.]slow"} == 1'
        for: 0s
        annotations:
          runbook: 'docs/monitoring.md#restoreslow'
