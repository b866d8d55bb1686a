{{- if and .Values.auth.rbac.create (not .Values.auth.rbac.existingSecret) }}
{{- $name := include "quorate.fullname" . }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace $name | dig "data" "etcd-root-password" "" }}
{{- $wanted := b64enc .Values.auth.rbac.rootPassword }}
{{- if and $kept $wanted (ne $kept $wanted) (ne $kept (b64enc .Values.auth.rbac.formerRootPassword)) }}
{{- fail (printf "the secret %s has another password. Change it with `quoratectl user passwd root`, and then give the old one as auth.rbac.formerRootPassword. If its cluster is gone, delete the secret" $name) }}
{{- end }}
# The volumes outlast the release, and have this password.
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "" (dict "helm.sh/resource-policy" "keep")) | nindent 2 }}
data:
  etcd-root-password: {{ coalesce $wanted $kept (randAlphaNum 24 | b64enc) | quote }}
{{- end }}
