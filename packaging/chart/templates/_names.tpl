{{/* Names, labels and URLs. With nameOverride=etcd they are those of Bitnami's chart. */}}

{{- define "quorate.name" -}}
{{- default .Chart.Name .Values.nameOverride -}}
{{- end -}}

{{- define "quorate.fullname" -}}
{{- $name := include "quorate.name" . -}}
{{- $joined := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{- default $joined .Values.fullnameOverride -}}
{{- end -}}

{{- define "quorate.selector" -}}
app.kubernetes.io/name: {{ include "quorate.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: etcd
{{- end -}}

{{/* Takes the root context, and what follows the full name. */}}
{{- define "quorate.metadata" -}}
{{- $ := first . -}}
name: {{ include "quorate.fullname" $ }}{{ last . }}
namespace: {{ $.Release.Namespace | quote }}
labels:
  {{- include "quorate.selector" $ | nindent 2 }}
  app.kubernetes.io/managed-by: {{ $.Release.Service }}
  helm.sh/chart: {{ $.Chart.Name }}-{{ $.Chart.Version }}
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

{{- define "quorate.image" -}}
{{ with .Values.image.registry }}{{ . }}/{{ end }}{{ .Values.image.repository }}:{{ default .Chart.AppVersion .Values.image.tag }}
{{- end -}}
