{{- $endpoints := list }}
{{- range $number := until (int .Values.replicaCount) }}
{{- $endpoints = append $endpoints (include "quorate.podUrl" (list $ "client" $number)) }}
{{- end }}
{{- include "quorate.job" (list . "test" "test" (list "endpoint" "health" (print "--endpoints=" (join "," $endpoints)))) }}
