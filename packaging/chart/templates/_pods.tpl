{{/* Parts that the pods of the members, of the job and of the test share. */}}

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

{{/* OpenShift gives each namespace its own ids, and refuses others. Takes the root context, and a security context. */}}
{{- define "quorate.securityContext" -}}
{{- $ := first . -}}
{{- $context := omit (last .) "enabled" -}}
{{- $mode := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (default dict $.Values.global) -}}
{{- if or (eq $mode "force") (and (eq $mode "auto") ($.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $context = omit $context "fsGroup" "runAsUser" "runAsGroup" -}}
{{- end -}}
{{- toJson $context -}}
{{- end -}}

{{- define "quorate.podSettings" -}}
automountServiceAccountToken: false
# A service named etcd would become ETCD_* variables.
enableServiceLinks: false
{{- with concat (default list (default dict .Values.global).imagePullSecrets) .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ if kindIs "map" . }}{{ quote .name }}{{ else }}{{ quote . }}{{ end }}
  {{- end }}
{{- end }}
{{- if .Values.podSecurityContext.enabled }}
securityContext: {{ include "quorate.securityContext" (list . .Values.podSecurityContext) }}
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
{{- if .Values.containerSecurityContext.enabled }}
securityContext: {{ include "quorate.securityContext" (list . .Values.containerSecurityContext) }}
{{- end }}
{{- end -}}
