{{- $template := include "quorate.podTemplate" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "quorate.metadata" (list . "" (dict "checksum/pods" (sha256sum $template))) | nindent 2 }}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ include "quorate.fullname" . }}-headless
  podManagementPolicy: Parallel
  {{- /* An earlier image is ready before its peers reach it. */}}
  minReadySeconds: {{ regexMatch "quorate\\.0\\.1\\.[0-2]$" .Values.image.tag | ternary 35 0 | max .Values.minReadySeconds }}
  {{- if eq .Values.updateStrategy.type "OnDelete" }}
  updateStrategy: {type: OnDelete, rollingUpdate: null}
  {{- else }}
  updateStrategy: {{ toJson .Values.updateStrategy }}
  {{- end }}
  selector:
    matchLabels:
      {{- include (ternary "quorate.labels" "quorate.selector" (ne (toString .Values.selectByComponent) "false")) . | nindent 6 }}
  template:
    {{- trim $template | nindent 4 }}
  {{- with .Values.persistence }}
  {{- if .enabled }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- range $key, $value := pick . "annotations" "labels" }}
        {{- if $value }}
        {{ $key }}: {{ toJson $value }}
        {{- end }}
        {{- end }}
      spec:
        accessModes: {{ toJson .accessModes }}
        resources: {requests: {storage: {{ quote .size }}}}
        {{- with include "quorate.storageClass" $ }}
        storageClassName: {{ ternary "" . (eq . "-") | quote }}
        {{- end }}
  {{- end }}
  {{- end }}
---
# This list changes together with the replicas, so an empty pod asks all other pods before it bootstraps a cluster.
# It is not in the pod template, so a new size restarts no member. Pods still need it during a rollback to another chart.
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "quorate.metadata" (list . "-peers" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  initial-cluster: {{ include "quorate.initialCluster" . | quote }}
