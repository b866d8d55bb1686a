{{/* Returns the affinity of the presets. A constraint of spreading would count for nothing on nodes without a zone. */}}
{{- define "quorate.affinity" -}}
{{- $members := dict "matchLabels" (include "quorate.selector" . | fromYaml) | toJson -}}
{{- with .Values.podAntiAffinityPreset }}
podAntiAffinity:
  {{- if eq . "hard" }}
  requiredDuringSchedulingIgnoredDuringExecution:
    - {topologyKey: kubernetes.io/hostname, labelSelector: {{ $members }}}
  {{- end }}
  preferredDuringSchedulingIgnoredDuringExecution:
    - {weight: 100, podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {{ $members }}}}
    - {weight: 50, podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {{ $members }}}}
{{- end }}
{{- with .Values.nodeAffinityPreset }}
{{- $nodes := dict "matchExpressions" (list (dict "key" .key "operator" "In" "values" .values)) | toJson }}
{{- if eq .type "hard" }}
nodeAffinity:
  requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{{ $nodes }}]}
{{- else if .type }}
nodeAffinity:
  preferredDuringSchedulingIgnoredDuringExecution: [{weight: 1, preference: {{ $nodes }}}]
{{- end }}
{{- end }}
{{- end -}}
