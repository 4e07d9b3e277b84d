# Alert rules for Prometheus. Add this file to `rule_files`. Coordinators export the metrics if
# started with `--metrics-addr`. Scrape all of them, so that alerts survive the loss of one.
# `holdfast health` shows the same problems, with the commands that fix them.

groups:
  - name: holdfast
    rules:
      - alert: HoldfastSilent
        expr: absent(holdfast_build)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Prometheus cannot scrape any Holdfast coordinator

      - alert: HoldfastWithoutLeader
        expr: max(holdfast_has_leader) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: The cluster has no leader, so no backups run. A majority of the coordinators must be up

      - alert: HoldfastCoordinatorDown
        expr: min by (node, address) (holdfast_coordinator_up) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Coordinator {{ $labels.node }} at {{ $labels.address }} is not responding

      - alert: HoldfastCoordinatorDiskFull
        expr: max by (node, address) (holdfast_coordinator_storage_full) == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: The disk of coordinator {{ $labels.node }} at {{ $labels.address }} is nearly full. If no other coordinator can lead, the cluster rejects new work

      - alert: HoldfastWorkerMissing
        expr: max by (worker, locality) (holdfast_worker_connected) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Worker {{ $labels.worker }} is not connected. If it is permanently gone, `holdfast worker remove {{ $labels.worker }}` clears this alert

      - alert: HoldfastBackupOverdue
        expr: max by (schedule, label, source) (holdfast_schedule_overdue_seconds) > 3600
        labels:
          severity: critical
        annotations:
          summary: Schedule {{ $labels.schedule }} ({{ $labels.label }}) has an overdue backup of {{ $labels.source }}

      # Covers sources without a schedule in this cluster. The threshold is two days, in seconds.
      # Set it to your recovery point objective.
      - alert: HoldfastBackupOld
        expr: time() - (max by (source) (holdfast_source_protected_until_timestamp_seconds) > 0) > 172800
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The latest restorable time of {{ $labels.source }}, or of a part of it, is more than two days ago

      # Fires whatever the cause is, and also if none is known.
      - alert: HoldfastDatabaseUnprotected
        expr: max by (source, member, database) (holdfast_database_unprotected) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: Database {{ $labels.database }} on {{ $labels.member }} of {{ $labels.source }} is not protected. `holdfast health` shows why

      # The 30 seconds cover a change of leader or worker.
      - alert: HoldfastLogBehind
        expr: max by (source, member, database) (holdfast_log_lag_seconds > holdfast_log_recovery_point_seconds + 30)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The last {{ $value | humanizeDuration }} of database {{ $labels.database }} on {{ $labels.member }} of {{ $labels.source }} are not in the collection. `holdfast health` shows why

      # Fires for an hour after each failure, including the first.
      - alert: HoldfastJobFailed
        expr: time() - max by (kind) (holdfast_job_newest_end_timestamp_seconds{state="failed"}) < 3600
        labels:
          severity: warning
        annotations:
          summary: A {{ $labels.kind }} job has failed. `holdfast job list --state failed` shows why

      - alert: HoldfastRestoreTestNotPassed
        expr: min by (schedule, label, source) (holdfast_restore_test_passed) == 0
        labels:
          severity: critical
        annotations:
          summary: The last restore test of {{ $labels.source }} (schedule {{ $labels.schedule }}) did not pass. `holdfast health` shows why

      - alert: HoldfastRestoreTestLate
        expr: max by (schedule, label, source) (holdfast_restore_test_overdue_seconds) > 3600
        labels:
          severity: critical
        annotations:
          summary: The restore test of {{ $labels.source }} (schedule {{ $labels.schedule }}) is overdue

      - alert: HoldfastWalBudgetLow
        expr: max by (source, member) (holdfast_hold_wal_retained_bytes / (holdfast_hold_wal_budget_bytes > 0)) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A hold on member {{ $labels.member }} of {{ $labels.source }} has used {{ $value | humanizePercentage }} of its WAL budget. Back up the source before its chain ends

      - alert: HoldfastNotificationChannelFailing
        expr: min by (channel) (holdfast_notification_channel_up) == 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Notifications do not reach channel {{ $labels.channel }}. `holdfast notify list` shows why

      # These two rules cover every other problem that `holdfast health` reports.
      - alert: HoldfastCritical
        expr: max(holdfast_problems{level="critical"}) > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "`holdfast health` reports {{ $value }} critical problem(s)"

      - alert: HoldfastNeedsAttention
        expr: max(holdfast_problems{level="warning"}) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "`holdfast health` reports {{ $value }} warning(s)"
