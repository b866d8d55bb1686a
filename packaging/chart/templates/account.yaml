{{- $account := .Values.serviceAccount }}
{{- with include "quorate.createdAccount" . }}
apiVersion: v1
kind: ServiceAccount
{{- $metadata := include "quorate.metadata" (list $ "" (default dict $account.annotations)) | fromYaml }}
metadata: {{ merge (dict "name" .) $metadata (dict "labels" $account.labels) | toJson }}
automountServiceAccountToken: false
{{- else }}
{{- /* Bitnami's newer charts create a named account by default. An upgrade to this chart would delete it. */}}
{{- if and $account.name (not (kindIs "bool" $account.create)) }}
{{- $found := lookup "v1" "ServiceAccount" .Release.Namespace $account.name }}
{{- $isOfChart := dig "metadata" "labels" "helm.sh/chart" "" $found | regexMatch "^(etcd|quorate)-[0-9]" }}
{{- if or $isOfChart (and (not $found) (eq (include "quorate.name" .) "etcd")) }}
{{- fail (printf "set serviceAccount.create: true if the account %s belongs to this release, and otherwise false" $account.name) }}
{{- end }}
{{- end }}
{{- end }}
