{{/* Parts that the pods of the members and of the job share. */}}

{{/* Returns the secret and the file names of a side as YAML, or nothing. Takes the root context, and "client" or "peer". */}}
{{- define "quorate.tls" -}}
{{- $ := first . -}}
{{- $tls := get $.Values.auth (last .) -}}
{{- if or (not $tls.secureTransport) $tls.useAutoTLS -}}
{{- else if $tls.existingSecret -}}
secret: {{ $tls.existingSecret | quote }}
cert: {{ $tls.certFilename | quote }}
key: {{ $tls.certKeyFilename | quote }}
ca: {{ default (ternary "ca.crt" "" $tls.enableAuthentication) $tls.caFilename | quote }}
{{- else if $.Values.certManager.issuerRef -}}
secret: {{ include "quorate.fullname" $ }}-{{ last . }}-tls
cert: tls.crt
key: tls.key
ca: ca.crt
isIssued: true
{{- else -}}
{{- fail (printf "auth.%s.secureTransport needs existingSecret, useAutoTLS or certManager.issuerRef" (last .)) -}}
{{- end -}}
{{- end -}}

{{- define "quorate.password" -}}
secretKeyRef:
  {{- with .Values.auth.rbac }}
  name: {{ default (include "quorate.fullname" $) .existingSecret | quote }}
  key: {{ ternary "etcd-root-password" (default "etcd-root-password" .existingSecretPasswordKey) (empty .existingSecret) | quote }}
  {{- end }}
{{- end -}}

{{- define "quorate.podSettings" -}}
automountServiceAccountToken: false
# A service named etcd would become ETCD_* variables.
enableServiceLinks: false
{{- with .Values.serviceAccount.name }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{ omit .Values.podSecurityContext "enabled" | toJson }}
{{- end }}
{{- range $key := list "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "quorate.containerSettings" -}}
image: {{ include "quorate.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
resources: {{ toJson .Values.resources }}
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{ omit .Values.containerSecurityContext "enabled" | toJson }}
{{- end }}
{{- end -}}
