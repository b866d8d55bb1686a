# Prometheus alerting rules for Quorate's own metrics. Add this file to `rule_files`. Each cluster needs its own `job`.
# The annotation `manual` names the section with the remedy.
groups:
  - name: quorate-backup
    rules:
      - alert: QuorateBackupBehind
        expr: min by (job) (quorate_backup_lag_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The continuous backup of {{ $labels.job }} is {{ $value | humanizeDuration }} behind. Run `quoratectl doctor`."
          manual: docs/operate/continuous-backup.md#monitor-the-backup
      - alert: QuorateBackupFailing
        expr: avg_over_time(quorate_backup_failing[10m]) > 0.2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the backup archive. Run `quoratectl doctor`."
          manual: docs/operate/continuous-backup.md#monitor-the-backup
      - alert: QuorateBackupGap
        expr: increase(quorate_backup_gaps_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The backup archive of {{ $labels.job }} has a gap. Run `quoratectl backup list` to see what can be restored."
          manual: docs/reference/continuous-backup.md#storage-outages-and-gaps
      - alert: QuorateBackupBroken
        expr: increase(quorate_backup_breaks_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} found a missing or unusable object in the backup archive and is uploading a new base snapshot. Check its log."
          manual: docs/reference/continuous-backup.md#integrity-checks
      - alert: QuorateBackupRehearsalFailing
        expr: quorate_backup_rehearsal_failing == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The restore rehearsal on {{ $labels.instance }} failed. Check its log for the cause."
          manual: docs/reference/continuous-backup.md#rehearsals
  - name: quorate-shadow
    rules:
      - alert: QuorateShadowStopped
        expr: quorate_shadow_state{state="stopped"} == 1
        labels:
          severity: critical
        annotations:
          summary: "Shadow {{ $labels.instance }} stopped following its source cluster because their data differs. Run `quoratectl shadow status`."
          manual: docs/reference/shadow.md#a-shadow-has-stopped
      - alert: QuorateShadowBehind
        expr: quorate_shadow_lag_seconds > 60 unless on (job, instance) quorate_shadow_state{state="stopped"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Shadow {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its source cluster. Run `quoratectl shadow status`."
          manual: docs/reference/shadow.md#states
      - alert: QuorateShadowNotCompared
        expr: quorate_shadow_comparison_overdue == 1 and on (job, instance) quorate_shadow_state{state="following"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Shadow {{ $labels.instance }} is overdue for a hash comparison with its source cluster. Run `quoratectl shadow status`."
          manual: docs/reference/shadow.md#load-on-the-source
      - alert: QuorateShadowNearQuota
        expr: quorate_shadow_quota_usage_ratio > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is using {{ $value | humanizePercentage }} of the quota that applies after promotion. Raise its --quota-backend-bytes."
          manual: docs/reference/shadow.md#promotion
  - name: quorate-healing
    rules:
      - alert: QuorateMemberRepaired
        expr: time() - quorate_repair_last_time_seconds{fault!="loss"} < 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} was repaired automatically (fault: {{ $labels.fault }}). Check its disk and memory."
          manual: docs/operate/healing.md#repair
      - alert: QuorateScrubFoundDamage
        expr: quorate_scrub_findings > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a damaged file. Check its log for the fix."
          manual: docs/operate/recover.md#a-file-is-corrupt
      - alert: QuorateMemberRejoined
        expr: time() - quorate_repair_last_time_seconds{fault="loss"} < 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lost its disk or WAL and rejoined under a new member ID. Check its storage."
          manual: docs/operate/healing.md#rejoin
      - alert: QuorateForeignPeer
        expr: quorate_foreign_peers > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} detected a peer from a different {{ if eq $labels.kind `history` }}lineage{{ else }}cluster{{ end }}. Run `quoratectl doctor`."
          manual: docs/reference/startup.md#lineage-checks
      - alert: QuorateValuesDamaged
        expr: quorate_backend_damaged_values > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged values and has not repaired itself. Check its log for the fix."
          manual: docs/operate/recover.md#a-file-is-corrupt
      # A member that was never scrubbed may have scrubs disabled. Raise the limit for a `--scrub-interval` of a week or more.
      - alert: QuorateScrubOverdue
        expr: |
          time() - (quorate_scrub_last_time_seconds > 0) > 7 * 86400
          and time() - process_start_time_seconds > 86400
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }} was last scrubbed {{ $value | humanizeDuration }} ago. Run `quoratectl scrub`."
          manual: docs/operate/healing.md#scrubbing
  - name: quorate-resources
    rules:
      - alert: QuorateDatabaseOutgrowsDisk
        expr: quorate_disk_free_bytes{dir="data"} < ignoring (dir) quorate_backend_file_bytes
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has less free disk space than its database takes, so a snapshot from the leader may not fit. Run `quoratectl doctor`."
          manual: docs/deploy/sizing.md#disk
      # At this limit, the member logs `the disk is nearly full`.
      - alert: QuorateDiskNearlyFull
        expr: |
          quorate_disk_free_bytes
          < ignoring (dir) group_left clamp(etcd_server_quota_backend_bytes / 4, 32 * 2^20, 512 * 2^20)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on its {{ $labels.dir }} disk. Free up disk space."
          manual: docs/operate/alarms.md#the-disk-is-full
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < 32 * 2^20
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B left on its {{ $labels.dir }} disk and is about to reject puts. Free up disk space."
          manual: docs/operate/alarms.md#the-disk-is-full
      - alert: QuorateQuotaNearlyFull
        expr: quorate_server_quota_nearly_full == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is using at least 90% of its quota. Run `quoratectl du` to see what takes up the space."
          manual: docs/operate/alarms.md#the-database-is-full
      # The alert includes the prefix if the members run with `--metrics-with-prefixes`.
      - alert: QuoratePrefixAtLimit
        expr: max by (job, rule, mode, prefix) (quorate_limit_reached_prefixes) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.prefix }}The prefix {{ . }}{{ else }}A prefix{{ end }} in {{ $labels.job }} is at its limit ({{ $labels.rule }}, {{ $labels.mode }}). Run `quoratectl doctor`."
          manual: docs/operate/limits.md#unblock-a-prefix
      - alert: QuoratePrefixNearLimit
        expr: max by (job, rule, resource) (quorate_limit_usage_ratio{resource!="history-bytes"}) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A prefix in {{ $labels.job }} is using {{ $value | humanizePercentage }} of its {{ $labels.resource }} limit ({{ $labels.rule }}). Run `quoratectl du` to find it."
          manual: docs/operate/limits.md#unblock-a-prefix
      - alert: QuorateLimitsFileRefused
        expr: quorate_limits_file_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} rejected its --limits-file and would fail to restart. Fix the error shown in its log."
          manual: docs/reference/limits.md#limits-file
  - name: quorate-security
    rules:
      - alert: QuorateAuditLinesDropped
        expr: increase(quorate_audit_dropped_lines_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} dropped audit log lines. Check the disk that holds the audit log."
          manual: docs/reference/insight.md#missing-lines
      # A short-lived certificate does not trigger the alert while a quarter of its lifetime remains.
      - alert: QuorateCertificateNotRenewed
        expr: |
          quorate_certificate_expiry_days < 7
          and max_over_time(quorate_certificate_expiry_days[14d]) > 4 * quorate_certificate_expiry_days
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The certificate in {{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanize }} days. Renew it."
          manual: docs/deploy/tls.md#rotate-certificates
