{{- /* Values that the schema allows, but that would not do what they say. */ -}}
{{- with .Values.auth.rbac }}
{{- if and (not .create) (or .rootPassword .existingSecret (not .allowNoneAuthentication)) }}
{{- fail "auth.rbac.create=false leaves the cluster open: it needs allowNoneAuthentication, and neither rootPassword nor existingSecret" }}
{{- end }}
{{- end }}
{{- range $side := list "client" "peer" }}
{{- with get $.Values.auth $side }}
{{- if and .enableAuthentication (or .useAutoTLS (not .secureTransport)) }}
{{- fail (printf "auth.%s.enableAuthentication needs secureTransport, without useAutoTLS" $side) }}
{{- end }}
{{- end }}
{{- end }}
{{- if hasPrefix "bitnami" .Values.image.repository }}
{{- fail "image.repository names an image of Bitnami; this chart needs that of Quorate" }}
{{- end }}
{{- range $key := list "imageRegistry" "imagePullSecrets" "storageClass" "defaultStorageClass" }}
{{- if and $.Chart.IsRoot (get (default dict $.Values.global) $key) }}
{{- fail (printf "global.%s is not supported; set it under image or persistence" $key) }}
{{- end }}
{{- end }}
{{- if and .Values.backup.restore (or (ne (int .Values.replicaCount) 1) (not .Values.backup.url)) }}
{{- fail "backup.restore needs backup.url and replicaCount=1" }}
{{- end }}
{{- if and (hasPrefix "file:" .Values.backup.url) (not .Values.backup.existingClaim) }}
{{- fail "a backup.url with file: needs backup.existingClaim" }}
{{- end }}
{{- if gt (len (include "quorate.fullname" .)) 52 }}
{{- fail "the name of the release is too long for a StatefulSet; set fullnameOverride" }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "quorate.fullname" .) }}
{{- $isOurs := dig "metadata" "labels" "helm.sh/chart" "" . | hasPrefix (print $.Chart.Name "-") }}
{{- if and (not $isOurs) (ne (int .spec.replicas) (int $.Values.replicaCount)) }}
{{- fail (printf "take the cluster over with replicaCount=%d, and change its size afterwards" (int .spec.replicas)) }}
{{- end }}
{{- end }}
