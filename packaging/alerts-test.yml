# Unit tests of alerts.yml, for `promtool test rules`. check-monitoring.py requires that each alert fires in one of them.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: faults
    interval: 5m
    input_series:
      - {series: 'quorate_backup_lag_seconds{job="a"}', values: 300x6}
      - {series: quorate_backup_failing, values: 1x6}
      - {series: quorate_backup_gaps_total, values: 0 1x5}
      - {series: quorate_backup_breaks_total, values: 0 1x5}
      - {series: quorate_backup_rehearsal_failing, values: 1x6}
      - {series: 'quorate_shadow_state{instance="a", state="stopped"}', values: 1x6}
      - {series: 'quorate_shadow_lag_seconds{instance="a"}', values: 300x6}
      - {series: 'quorate_shadow_comparison_overdue{instance="a"}', values: 1x6}
      - {series: 'quorate_shadow_state{instance="b", state="following"}', values: 1x6}
      - {series: 'quorate_shadow_lag_seconds{instance="b"}', values: 300x6}
      - {series: 'quorate_shadow_comparison_overdue{instance="b"}', values: 1x6}
      - {series: 'quorate_repair_last_time_seconds{fault="damage"}', values: 60x6}
      - {series: 'quorate_repair_last_time_seconds{fault="loss"}', values: 60x6}
      - {series: quorate_shadow_quota_usage_ratio, values: 0.95x6}
      - {series: quorate_scrub_findings, values: 1x6}
      - {series: 'quorate_foreign_peers{kind="history"}', values: 1x6}
      - {series: quorate_backend_damaged_values, values: 2x6}
      - {series: 'quorate_disk_free_bytes{dir="data"}', values: 1000000x6}
      - {series: quorate_backend_file_bytes, values: 2000000x6}
      - {series: etcd_server_quota_backend_bytes, values: 2147483648x6}
      - {series: quorate_server_quota_nearly_full, values: 1x6}
      - {series: 'quorate_limit_reached_prefixes{rule="quota-guard", mode="warn"}', values: 1x6}
      - {series: 'quorate_limit_usage_ratio{rule="a", resource="keys"}', values: 0.95x6}
      - {series: 'quorate_limit_usage_ratio{rule="a", resource="history-bytes"}', values: 0.95x6}
      - {series: quorate_limits_file_failing, values: 1x6}
      - {series: quorate_audit_dropped_lines_total, values: 0+1x6}
      - {series: quorate_certificate_expiry_days, values: 20 3x5}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="QuorateBackupBehind"}', value: 1}
          - {labels: '{alertname="QuorateBackupFailing"}', value: 1}
          - {labels: '{alertname="QuorateBackupGap"}', value: 1}
          - {labels: '{alertname="QuorateBackupBroken"}', value: 1}
          - {labels: '{alertname="QuorateBackupRehearsalFailing"}', value: 1}
          - {labels: '{alertname="QuorateShadowStopped"}', value: 1}
          - {labels: '{alertname="QuorateShadowBehind"}', value: 1}
          - {labels: '{alertname="QuorateShadowNotCompared"}', value: 1}
          - {labels: '{alertname="QuorateShadowNearQuota"}', value: 1}
          - {labels: '{alertname="QuorateMemberRepaired"}', value: 1}
          - {labels: '{alertname="QuorateScrubFoundDamage"}', value: 1}
          - {labels: '{alertname="QuorateMemberRejoined"}', value: 1}
          - {labels: '{alertname="QuorateForeignPeer"}', value: 1}
          - {labels: '{alertname="QuorateValuesDamaged"}', value: 1}
          - {labels: '{alertname="QuorateDatabaseOutgrowsDisk"}', value: 1}
          - {labels: '{alertname="QuorateDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="QuorateDiskFull"}', value: 1}
          - {labels: '{alertname="QuorateQuotaNearlyFull"}', value: 1}
          - {labels: '{alertname="QuoratePrefixAtLimit"}', value: 1}
          - {labels: '{alertname="QuoratePrefixNearLimit"}', value: 1}
          - {labels: '{alertname="QuorateLimitsFileRefused"}', value: 1}
          - {labels: '{alertname="QuorateAuditLinesDropped"}', value: 1}
          - {labels: '{alertname="QuorateCertificateNotRenewed"}', value: 1}
  - name: the limit alert includes the prefix if the metric does
    input_series:
      - {series: 'quorate_limit_reached_prefixes{job="a", rule="quota-guard", mode="warn", prefix="/wild/"}', values: 1x2}
      - {series: 'quorate_limit_reached_prefixes{job="b", rule="teams", mode="enforce"}', values: 1x2}
    alert_rule_test:
      - alertname: QuoratePrefixAtLimit
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: a, rule: quota-guard, mode: warn, prefix: /wild/}
            exp_annotations:
              summary: "The prefix /wild/ in a is at its limit (quota-guard, warn). Run `quoratectl doctor`."
              manual: docs/operate/limits.md#unblock-a-prefix
          - exp_labels: {severity: warning, job: b, rule: teams, mode: enforce}
            exp_annotations:
              summary: "A prefix in b is at its limit (teams, enforce). Run `quoratectl doctor`."
              manual: docs/operate/limits.md#unblock-a-prefix
  - name: the foreign peer alert distinguishes lineages from clusters
    interval: 5m
    input_series:
      - {series: 'quorate_foreign_peers{instance="a", kind="history"}', values: 1x10}
      - {series: 'quorate_foreign_peers{instance="b", kind="cluster"}', values: 1x10}
    alert_rule_test:
      - alertname: QuorateForeignPeer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: a, kind: history}
            exp_annotations:
              summary: "a detected a peer from a different lineage. Run `quoratectl doctor`."
              manual: docs/reference/startup.md#lineage-checks
          - exp_labels: {severity: critical, instance: b, kind: cluster}
            exp_annotations:
              summary: "b detected a peer from a different cluster. Run `quoratectl doctor`."
              manual: docs/reference/startup.md#lineage-checks
  - name: after a week, only the member whose scrubs have stopped has an alert
    interval: 5m
    input_series:
      - {series: 'quorate_scrub_last_time_seconds{instance="stopped"}', values: 60x2100}
      - {series: 'process_start_time_seconds{instance="stopped"}', values: 0x2100}
      # Scrubs are turned off.
      - {series: 'quorate_scrub_last_time_seconds{instance="off"}', values: 0x2100}
      - {series: 'process_start_time_seconds{instance="off"}', values: 0x2100}
      # The member has just started after a long pause.
      - {series: 'quorate_scrub_last_time_seconds{instance="paused"}', values: 60x2100}
      - {series: 'process_start_time_seconds{instance="paused"}', values: 610000x2100}
      # An old repair, an idle backup, a small disk with a small quota, and a certificate that lasts for a day.
      - {series: 'quorate_repair_last_time_seconds{fault="damage"}', values: 60x2100}
      - {series: 'quorate_repair_last_time_seconds{fault="loss"}', values: 0x2100}
      - {series: quorate_backup_lag_seconds, values: 0x2100}
      - {series: quorate_backup_newest_entry_age_seconds, values: 0+300x2100}
      - {series: 'quorate_disk_free_bytes{dir="data"}', values: 100000000x2100}
      - {series: quorate_backend_file_bytes, values: 60000000x2100}
      - {series: etcd_server_quota_backend_bytes, values: 67108864x2100}
      - {series: quorate_certificate_expiry_days, values: 1x2000 0.34x100}
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 7d3h
        exp_samples:
          - {labels: '{alertname="QuorateScrubOverdue", instance="stopped"}', value: 1}
