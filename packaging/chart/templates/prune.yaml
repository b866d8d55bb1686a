{{- $count := int .Values.replicaCount }}
{{- if and (lt $count 9) (dig "enabled" true (default dict .Values.preUpgradeJob)) }}
{{- $metrics := list }}
{{- $staying := list }}
{{- range $number := until 9 }}
{{- $metrics = append $metrics (printf "http://%s-%d.%s:2381" (include "quorate.fullname" $) $number (include "quorate.domain" $)) }}
{{- if lt $number $count }}
{{- $staying = append $staying (include "quorate.podUrl" (list $ "client" $number)) }}
{{- end }}
{{- end }}
{{- $args := list "member" "prune" (print "--endpoints=" (join "," $staying)) "--peer-urls=$(SURPLUS)" }}
{{- $args = concat $args (list "--max-voters=$(SIZE)" (print "--metrics-urls=" (join "," $metrics))) }}
# Members leave while their pods still run, so the cluster keeps its quorum. The second run finds one that was still joining.
# If nobody must leave, the job needs no password, no certificate and no running member.
# It reads the size at its start, so a job that is left from a failed shrink follows a later change.
{{ include "quorate.job" (list . "prune" "pre-upgrade,post-upgrade,pre-rollback,post-rollback" $args) }}
{{- end }}
