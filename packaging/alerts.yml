# Alert rules of Prometheus for Quorate's own metrics. Add this file to `rule_files`. Each cluster needs a `job` of its own.
groups:
  - name: quorate-backup
    rules:
      - alert: QuorateBackupBehind
        expr: min by (job) (quorate_backup_lag_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Writes of {{ $labels.job }} cannot be restored from the archive for {{ $value | humanizeDuration }}."
      - alert: QuorateBackupFailing
        expr: avg_over_time(quorate_backup_failing[10m]) > 0.2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive. `quoratectl doctor` and its log have the cause."
      - alert: QuorateBackupGap
        expr: increase(quorate_backup_gaps_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The archive of {{ $labels.job }} has a gap. `quoratectl backup list` shows what can be restored."
      - alert: QuorateBackupBroken
        expr: increase(quorate_backup_breaks_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has found an object of the archive missing or unusable, and stores a new base. Find out why."
      - alert: QuorateBackupRehearsalFailing
        expr: quorate_backup_rehearsal_failing == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot rehearse a restore. Its log has the cause."
  - name: quorate-shadow
    rules:
      - alert: QuorateShadowStopped
        expr: quorate_shadow_state{state="stopped"} == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has other data than its source, and has stopped following. `quoratectl shadow status` has the reason."
      - alert: QuorateShadowBehind
        expr: quorate_shadow_lag_seconds > 60 unless on (job, instance) quorate_shadow_state{state="stopped"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The data of the shadow {{ $labels.instance }} is {{ $value | humanizeDuration }} old. `quoratectl shadow status` has the reason."
      - alert: QuorateShadowNotCompared
        expr: quorate_shadow_comparison_overdue == 1 and on (job, instance) quorate_shadow_state{state="following"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot compare its hash with that of its source. `quoratectl shadow status` has its last failure."
      - alert: QuorateShadowNearQuota
        expr: quorate_shadow_quota_usage_ratio > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of the quota that applies after a promotion. Raise its --quota-backend-bytes."
  - name: quorate-healing
    rules:
      - alert: QuorateMemberRepaired
        expr: time() - quorate_repair_last_time_seconds{fault!="loss"} < 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has repaired itself for {{ $labels.fault }}. Check its disk and memory."
      - alert: QuorateScrubFoundDamage
        expr: quorate_scrub_findings > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has a damaged file. Its log has the remedy."
      - alert: QuorateMemberRejoined
        expr: time() - quorate_repair_last_time_seconds{fault="loss"} < 86400
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost its disk or its log, and has rejoined under a new id."
      - alert: QuorateForeignPeer
        expr: quorate_foreign_peers > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} meets a member of another {{ $labels.kind }}. Run `quoratectl doctor`."
      - alert: QuorateValuesDamaged
        expr: quorate_backend_damaged_values > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged values and has not repaired itself. Its log has the remedy."
      # A member that was never scrubbed may have scrubs turned off. Raise the limit for a `--scrub-interval` of a week or more.
      - alert: QuorateScrubOverdue
        expr: |
          time() - (quorate_scrub_last_time_seconds > 0) > 7 * 86400
          and time() - process_start_time_seconds > 86400
        for: 1h
        labels:
          severity: info
        annotations:
          summary: "{{ $labels.instance }} was last scrubbed {{ $value | humanizeDuration }} ago. Run `quoratectl scrub`."
  - name: quorate-resources
    rules:
      # At this limit, the member logs `the disk is nearly full`.
      - alert: QuorateDiskNearlyFull
        expr: |
          quorate_disk_free_bytes
          < ignoring (dir) group_left clamp(etcd_server_quota_backend_bytes / 4, 32 * 2^20, 512 * 2^20)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free for {{ $labels.dir }}."
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes < 32 * 2^20
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B free for {{ $labels.dir }}, and is about to refuse puts."
      - alert: QuorateQuotaNearlyFull
        expr: quorate_server_quota_nearly_full == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses 90% of its quota or more. Compact, delete keys, or raise the quota."
      # It has the prefix if the members have `--metrics-with-prefixes`.
      - alert: QuoratePrefixAtLimit
        expr: max by (job, rule, mode, prefix) (quorate_limit_reached_prefixes) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.prefix }}The prefix {{ . }}{{ else }}A prefix{{ end }} in {{ $labels.job }} is at its limit ({{ $labels.rule }}, {{ $labels.mode }}). Run `quoratectl doctor`."
      - alert: QuoratePrefixNearLimit
        expr: max by (job, rule, resource) (quorate_limit_usage_ratio{resource!="history-bytes"}) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A prefix in {{ $labels.job }} has {{ $value | humanizePercentage }} of its {{ $labels.resource }} ({{ $labels.rule }}). `quoratectl du` names it."
      - alert: QuorateLimitsFileRefused
        expr: quorate_limits_file_failing == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has refused its --limits-file, and would not start with it. Its log has the line and the cause."
  - name: quorate-security
    rules:
      - alert: QuorateAuditLinesDropped
        expr: increase(quorate_audit_dropped_lines_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has dropped lines of its audit log."
      # A short-lived certificate is in order while it has a quarter of its time left.
      - alert: QuorateCertificateNotRenewed
        expr: |
          quorate_certificate_expiry_days < 7
          and max_over_time(quorate_certificate_expiry_days[14d]) > 4 * quorate_certificate_expiry_days
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The certificate in {{ $labels.file }} of {{ $labels.instance }} has {{ $value | humanize }} days left."
