{{- $members := list }}
{{- range $number := until (int .Values.replicaCount) }}
{{- $members = append $members (printf "%s-%d=%s" (include "quorate.fullname" $) $number (include "quorate.podUrl" (list $ "peer" $number))) }}
{{- end }}
# The list is not in the pods' template, so a new size restarts no member. It changes before the job removes members:
# one that is still on it would join again.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-members") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-weight: "-1"
data:
  initial-cluster: {{ join "," $members | quote }}
