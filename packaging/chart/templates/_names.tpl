{{/* Names, labels and URLs. With nameOverride=etcd they are those of Bitnami's chart. */}}

{{- define "quorate.name" -}}
{{- default .Chart.Name .Values.nameOverride -}}
{{- end -}}

{{- define "quorate.fullname" -}}
{{- $name := include "quorate.name" . -}}
{{- $joined := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $joined .Values.fullnameOverride -}}
{{- end -}}

{{/* Parents ask their etcd for its name with this template of Bitnami's library. It does what that one does, for any chart. */}}
{{- define "common.names.fullname" -}}
{{- include "quorate.fullname" . | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "quorate.labels" -}}
app.kubernetes.io/name: {{ include "quorate.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: etcd
{{- end -}}

{{/* Selects the pods of this chart and of Bitnami's. Those of its charts before 9 have no component. */}}
{{- define "quorate.selector" -}}
{{- omit (include "quorate.labels" . | fromYaml) "app.kubernetes.io/component" | toYaml -}}
{{- end -}}

{{/* Takes the root context, what follows the full name, and optionally annotations. */}}
{{- define "quorate.metadata" -}}
{{- $ := first . -}}
name: {{ include "quorate.fullname" $ }}{{ index . 1 }}
namespace: {{ $.Release.Namespace | quote }}
annotations: {{ merge dict (append . dict | rest | rest | first) $.Values.commonAnnotations | toJson }}
{{- $own := dict "app.kubernetes.io/managed-by" $.Release.Service "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version) }}
labels:
  {{- merge $own (include "quorate.labels" $ | fromYaml) $.Values.commonLabels | toYaml | nindent 2 }}
{{- end -}}

{{- define "quorate.domain" -}}
{{ include "quorate.fullname" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* Takes the root context, "client" or "peer", and a host. */}}
{{- define "quorate.url" -}}
{{- $side := index . 1 -}}
{{ ternary "https" "http" (get (first .).Values.auth $side).secureTransport }}://{{ last . }}:{{ ternary 2379 2380 (eq $side "client") }}
{{- end -}}

{{/* Takes the root context, "client" or "peer", and the number of a pod. */}}
{{- define "quorate.podUrl" -}}
{{- $ := first . -}}
{{ include "quorate.url" (list $ (index . 1) (printf "%s-%d.%s" (include "quorate.fullname" $) (last .) (include "quorate.domain" $))) }}
{{- end -}}

{{- define "quorate.servicePort" -}}
{{- default .Values.service.port (.Values.service.ports).client | int -}}
{{- end -}}

{{- define "quorate.image" -}}
{{- with default .Values.image.registry (default dict .Values.global).imageRegistry }}{{ . }}/{{ end }}{{ .Values.image.repository }}
{{- with .Values.image.digest }}@{{ . }}{{ else }}:{{ default .Chart.AppVersion .Values.image.tag }}{{ end }}
{{- end -}}

{{- define "quorate.storageClass" -}}
{{- $global := default dict .Values.global -}}
{{- coalesce $global.storageClass .Values.persistence.storageClass $global.defaultStorageClass | default "" -}}
{{- end -}}

{{- define "quorate.initialCluster" -}}
{{- $members := list -}}
{{- range $number := until (int .Values.replicaCount) -}}
{{- $members = append $members (printf "%s-%d=%s" (include "quorate.fullname" $) $number (include "quorate.podUrl" (list $ "peer" $number))) -}}
{{- end -}}
{{- join "," $members -}}
{{- end -}}

{{/* Is empty unless the chart creates the service account. */}}
{{- define "quorate.createdAccount" -}}
{{- with .Values.serviceAccount -}}
{{- if ternary .create (or .annotations .labels) (kindIs "bool" .create) }}{{ default (include "quorate.fullname" $) .name }}{{ end -}}
{{- end -}}
{{- end -}}
