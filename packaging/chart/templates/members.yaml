{{- $surplus := list }}
{{- range untilStep (int .Values.replicaCount) 9 1 }}{{ $surplus = include "quorate.podUrl" (list $ "peer" .) | append $surplus }}{{ end }}
# The wanted size. It changes before the job removes members, so that these do not add themselves again.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- $annotations := dict "helm.sh/hook" "pre-install,pre-upgrade,pre-rollback" "helm.sh/hook-weight" "-1" }}
  {{- include "quorate.metadata" (list . "-members" $annotations) | nindent 2 }}
data:
  size: {{ quote .Values.replicaCount }}
  surplus: {{ join "," $surplus | quote }}
