# Alert rules of Prometheus for the continuous backup and for repairs. Add this file to `rule_files`.
groups:
  - name: quorate-backup
    rules:
      - alert: QuorateBackupBehind
        expr: min by (job) (quorate_backup_lag_seconds) > 60
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Writes of {{ $labels.job }} have not reached the archive for {{ $value | humanizeDuration }}."
      - alert: QuorateBackupFailing
        expr: avg_over_time(quorate_backup_failing[10m]) > 0.2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot use the archive. Its log has the cause."
      - alert: QuorateBackupGap
        expr: increase(quorate_backup_gaps_total[1h]) > 0
        labels:
          severity: warning
        annotations:
          summary: "The archive of {{ $labels.job }} has a gap. `quoratectl backup list` shows what can be restored."
  - name: quorate-healing
    rules:
      - alert: QuorateMemberRepaired
        expr: time() - quorate_repair_last_time_seconds < 86400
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
