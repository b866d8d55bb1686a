{{- $members := list }}
{{- range $number := until (int .Values.replicaCount) }}
{{- $members = append $members (printf "%s-%d=%s" (include "quorate.fullname" $) $number (include "quorate.podUrl" (list $ "peer" $number))) }}
{{- end }}
{{- /*
The list is not in the pods' template, so a new size restarts no member. It changes before the job removes members: one that is
still on it would join again. If the job then fails, the list is too short. So until the change is complete, the state is
`existing`, with which no pod founds a cluster.
*/}}
{{- $hooksByState := dict "new" "pre-install,pre-upgrade" }}
{{- if and (include "quorate.isLive" .) (include "quorate.shrinks" .) }}
{{- $hooksByState = dict "existing" "pre-upgrade,pre-rollback" "new" "pre-install,post-upgrade,post-rollback" }}
{{- else if include "quorate.isLive" . }}
{{- $hooksByState = dict "existing" "pre-rollback" "new" "pre-install,pre-upgrade,post-rollback" }}
{{- end }}
{{- range $state, $hooks := $hooksByState }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list $ "-members" (dict "helm.sh/hook" $hooks "helm.sh/hook-weight" "-1")) | nindent 2 }}
data:
  initial-cluster: {{ join "," $members | quote }}
  state: {{ $state }}
{{- end }}
