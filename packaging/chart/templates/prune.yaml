{{- $count := int .Values.replicaCount }}
{{- if and (lt $count 9) (dig "enabled" true (default dict .Values.preUpgradeJob)) }}
{{- $metrics := list }}
{{- $staying := list }}
{{- $leaving := list }}
{{- range $number := until 9 }}
{{- $metrics = append $metrics (printf "http://%s-%d.%s:2381" (include "quorate.fullname" $) $number (include "quorate.domain" $)) }}
{{- if lt $number $count }}
{{- $staying = append $staying (include "quorate.podUrl" (list $ "client" $number)) }}
{{- else }}
{{- $leaving = append $leaving (include "quorate.podUrl" (list $ "peer" $number)) }}
{{- end }}
{{- end }}
{{- $args := list "member" "prune" (print "--endpoints=" (join "," $staying)) (print "--peer-urls=" (join "," $leaving)) }}
{{- $args = concat $args (list "--max-voters=$(SIZE)" (print "--metrics-urls=" (join "," $metrics))) }}
# Members leave while their pods still run, so the cluster keeps its quorum. The second run finds one that was still joining.
# If nobody must leave, the job needs no password, no certificate and no running member.
# It reads the size at its start, so a job that is left from a failed shrink removes nobody.
{{ include "quorate.job" (list . "prune" "pre-upgrade,post-upgrade,pre-rollback,post-rollback" $args) }}
{{- end }}
