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

{{/* Returns the security contexts `pod` and `container` as JSON. */}}
{{- define "quorate.securityContexts" -}}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- $contexts := dict -}}
{{- range $kind, $values := dict "pod" .Values.podSecurityContext "container" .Values.containerSecurityContext -}}
{{- $_ := set $contexts $kind (ternary dict (omit $values "enabled") (empty $values.enabled)) -}}
{{- end -}}
{{- /* The user of Bitnami's image is 1001, and that of ours is root. Files that root has written need the group again. */ -}}
{{- if and (not $isOpenShift) (kindIs "invalid" $contexts.pod.runAsUser) (kindIs "invalid" $contexts.container.runAsUser) -}}
{{- $_ := set $contexts "pod" (mergeOverwrite (dict "runAsUser" 1001 "fsGroup" 1001) (omit $contexts.pod "fsGroupChangePolicy" "runAsUser")) -}}
{{- end -}}
{{- /* OpenShift gives each namespace its own ids, and refuses others. */ -}}
{{- $mode := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (default dict .Values.global) -}}
{{- if or (eq $mode "force") (and (eq $mode "auto") $isOpenShift) -}}
{{- range $kind, $context := $contexts }}{{ $_ := set $contexts $kind (omit $context "fsGroup" "runAsUser" "runAsGroup") }}{{ end -}}
{{- end -}}
{{- toJson $contexts -}}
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
{{- with (include "quorate.securityContexts" . | fromJson).pod }}
securityContext: {{ toJson . }}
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
{{- with (include "quorate.securityContexts" . | fromJson).container }}
securityContext: {{ toJson . }}
{{- end }}
{{- end -}}
