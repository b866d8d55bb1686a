{{- $count := int .Values.replicaCount }}
{{- $shrinks := include "quorate.shrinks" . }}
{{- if and (lt $count 9) (or $shrinks (include "quorate.isLive" .)) }}
{{- $metrics := list }}
{{- $staying := list }}
{{- range $number := until $count }}
{{- $staying = append $staying (include "quorate.podUrl" (list $ "client" $number)) }}
{{- $metrics = append $metrics (printf "http://%s-%d.%s:2381" (include "quorate.fullname" $) $number (include "quorate.domain" $)) }}
{{- end }}
{{- $leaving := list }}
{{- range $number := untilStep $count 9 1 }}
{{- $leaving = append $leaving (include "quorate.podUrl" (list $ "peer" $number)) }}
{{- end }}
# Members leave while their pods still run, so the cluster keeps its majority. The second run finds one that was still joining.
# A rollback runs the hooks of its target, so each revision has the job. Its password and certificates may be outdated by then,
# so it first looks at the metrics whether anybody must leave.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $hooks := print "pre-rollback,post-rollback" (ternary "" ",pre-upgrade,post-upgrade" (empty $shrinks)) }}
  {{- $annotations := dict "helm.sh/hook" $hooks "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "quorate.metadata" (list . "-prune" $annotations) | nindent 2 }}
spec:
  backoffLimit: 5
  activeDeadlineSeconds: 240
  template:
    metadata:
      labels: {{ merge dict .Values.podLabels .Values.commonLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      restartPolicy: OnFailure
      {{- $args := list "member" "prune" (print "--endpoints=" (join "," $staying)) (print "--peer-urls=" (join "," $leaving)) }}
      {{- $args = concat $args (list (print "--max-voters=" $count) (print "--metrics-urls=" (join "," $metrics))) }}
      {{- include "quorate.clientPod" (list . "prune" $args) | nindent 6 }}
{{- end }}
