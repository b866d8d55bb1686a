{{- /* For `helm test`. Tools that only render the chart would run it as an ordinary job. */ -}}
{{- if include "quorate.isLive" . }}
{{- $endpoints := list }}
{{- range $number := until (int .Values.replicaCount) }}
{{- $endpoints = append $endpoints (include "quorate.podUrl" (list $ "client" $number)) }}
{{- end }}
apiVersion: batch/v1
kind: Job
metadata:
  {{- $annotations := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- include "quorate.metadata" (list . "-test" $annotations) | nindent 2 }}
spec:
  backoffLimit: 2
  template:
    metadata:
      labels: {{ merge dict .Values.podLabels .Values.commonLabels | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      restartPolicy: OnFailure
      {{- include "quorate.clientPod" (list . "test" (list "endpoint" "health" (print "--endpoints=" (join "," $endpoints)))) | nindent 6 }}
{{- end }}
