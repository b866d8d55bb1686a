{{- /* Values that the schema allows, but that would not do what they say. */ -}}
{{- $unsupported := include "quorate.unsupportedValues" . | fromYaml }}
{{- $known := include "quorate.knownValues" . | fromYaml }}
{{- $refused := list }}
{{- range $path, $rule := $unsupported }}
{{- $value := (include "quorate.valueAt" (list $.Values $path) | fromJson).value }}
{{- if and (or $value (kindIs "bool" $value)) (ne (toString $value) (toString $rule.only)) }}
{{- $refused = printf "%s is not supported; %s" $path (default "remove it" $rule.advice) | append $refused }}
{{- end }}
{{- end }}
{{- range $name := without (get $known "" | splitList " ") "global" }}
{{- if get $.Values $name | toJson | regexMatch "\\{\\{[^}]*(\\.(Release|Values|Chart)\\.|include |template |`)" }}
{{- $refused = printf "%s has a Helm template, which this chart does not expand; write its result" $name | append $refused }}
{{- end }}
{{- end }}
{{- range $label, $own := include "quorate.selector" . | fromYaml }}
{{- if ne $own (dig $label $own (merge dict $.Values.podLabels $.Values.commonLabels)) }}
{{- $refused = printf "podLabels and commonLabels cannot change %s; remove it" $label | append $refused }}
{{- end }}
{{- end }}
{{- with $refused }}{{ fail (join ". " .) }}{{ end }}
{{- if and .Values.auth.rbac.enabled (not .Values.auth.rbac.create) }}
{{- fail "auth.rbac.enabled is not supported; set auth.rbac.create" }}
{{- end }}
{{- if .Chart.IsRoot }}
{{- $unknown := list }}
{{- range $path, $names := $known }}
{{- range $name, $_ := (include "quorate.valueAt" (list $.Values $path) | fromJson).value | default dict }}
{{- $full := printf "%s.%s" $path $name | trimPrefix "." }}
{{- $isOfBitnami := keys $unsupported | join ". " | printf " %s." | contains (printf " %s." $full) }}
{{- if not (or $isOfBitnami (has $name (splitList " " $names))) }}{{ $unknown = append $unknown $full }}{{ end }}
{{- end }}
{{- end }}
{{- with $unknown }}{{ fail (printf "this chart does not have the values %s" (join ", " .)) }}{{ end }}
{{- end }}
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
{{- if regexMatch "^(bitnami|milvusdb/|coreos/etcd|etcd-development/)" .Values.image.repository }}
{{- fail "image.repository names an image of etcd; this chart needs that of Quorate" }}
{{- end }}
{{- with .Values.survivor }}
{{- if not (regexMatch (printf "^%s-[0-%d](:.+)?$" (include "quorate.fullname" $) (sub $.Values.replicaCount 1)) .) }}
{{- fail (printf "survivor must name a pod, such as %s-0" (include "quorate.fullname" $)) }}
{{- end }}
{{- end }}
{{- $forces := or (has "--force-new-cluster" .Values.extraArgs) (has "--force-new-cluster=true" .Values.extraArgs) }}
{{- range .Values.extraEnvVars }}
{{- $forces = or $forces (and (eq .name "ETCD_FORCE_NEW_CLUSTER") (eq (toString .value) "true")) }}
{{- if and (eq .name "ETCD_REJOIN") (eq (toString .value) "false") (or $.Values.startFromSnapshot.enabled (and $.Values.backup.url (not $.Values.backup.startEmpty))) }}
{{- fail "ETCD_REJOIN=false needs backup.startEmpty with backup.url, and excludes startFromSnapshot" }}
{{- end }}
{{- end }}
{{- if and (gt (int .Values.replicaCount) 1) $forces }}
{{- fail "--force-new-cluster would make each pod a cluster of its own; set survivor" }}
{{- end }}
{{- if and .Values.backup.restore (not .Values.backup.url) }}
{{- fail "backup.restore needs backup.url" }}
{{- end }}
{{- if and .Values.backup.restore .Values.backup.revision .Values.backup.time }}
{{- fail "set backup.revision or backup.time, not both" }}
{{- end }}
{{- with .Values.startFromSnapshot }}
{{- if and .enabled (not (and .existingClaim .snapshotFilename)) }}
{{- fail "startFromSnapshot needs existingClaim and snapshotFilename" }}
{{- end }}
{{- if and .enabled (eq .existingClaim $.Values.backup.existingClaim) }}
{{- fail "startFromSnapshot.existingClaim must differ from backup.existingClaim" }}
{{- end }}
{{- if gt (len (without (list .enabled $.Values.backup.restore $.Values.backup.startEmpty) false)) 1 }}
{{- fail "set only one of startFromSnapshot.enabled, backup.restore and backup.startEmpty" }}
{{- end }}
{{- end }}
{{- if hasPrefix "file:" .Values.backup.url }}
{{- $isMounted := false }}
{{- range concat .Values.extraVolumeMounts (ternary list (list (dict "mountPath" "/backup")) (empty .Values.backup.existingClaim)) }}
{{- $isMounted = or $isMounted (hasPrefix (printf "file://%s/" (trimSuffix "/" .mountPath)) (print $.Values.backup.url "/")) }}
{{- end }}
{{- if not $isMounted }}
{{- fail "backup.url is not on a volume; with backup.existingClaim it begins with file:///backup" }}
{{- end }}
{{- end }}
{{- if gt (len (include "quorate.fullname" .)) 52 }}
{{- fail "the name of the release is too long for a StatefulSet; set fullnameOverride" }}
{{- end }}
