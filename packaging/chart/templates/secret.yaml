{{- if and .Values.auth.rbac.create (not .Values.auth.rbac.existingSecret) }}
{{- $kept := lookup "v1" "Secret" .Release.Namespace (include "quorate.fullname" .) | dig "data" "etcd-root-password" "" }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "quorate.metadata" (list . "") | nindent 2 }}
  annotations:
    # The volumes outlast the release, and have this password.
    helm.sh/resource-policy: keep
data:
  etcd-root-password: {{ coalesce (b64enc .Values.auth.rbac.rootPassword) $kept (randAlphaNum 24 | b64enc) | quote }}
{{- end }}
