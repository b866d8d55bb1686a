{{- /* Changes that the running cluster would not survive. Tools that only render the chart see no cluster, and pass. */ -}}
{{- $name := include "quorate.fullname" . }}
{{- $count := int .Values.replicaCount }}
{{- $kubectl := printf "kubectl -n %s" .Release.Namespace }}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $size := dig "spec" "replicas" $count $running | int }}
{{- $selectsComponent := ne (toString .Values.selectByComponent) "false" }}

{{- $ready := 0 }}
{{- $down := "" }}
{{- $isDownFirst := false }}
{{- range $number := until $size }}
{{- $pod := lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $number) }}
{{- if and $pod $selectsComponent (not (dig "metadata" "labels" "app.kubernetes.io/component" "" $pod)) }}
{{- fail "the running pods have no component label. Set selectByComponent=false" }}
{{- end }}
{{- $isReady := false }}
{{- range dig "status" "conditions" list $pod }}{{ $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}{{ end }}
{{- if $isReady }}{{ $ready = add1 $ready }}{{ else }}{{ $down = printf "%s-%d" $name $number }}{{ end }}
{{- $isDownFirst = or $isDownFirst (and $isReady (not (empty $down))) }}
{{- end }}

{{- with $running }}
{{- if ne $selectsComponent (hasKey .spec.selector.matchLabels "app.kubernetes.io/component") }}
{{- fail (printf "the selector of the StatefulSet cannot change. Set selectByComponent=%t" (not $selectsComponent)) }}
{{- end }}
{{- $container := first .spec.template.spec.containers }}
{{- $env := dict }}
{{- range $container.env }}{{ $_ := set $env .name (default "" .value) }}{{ end }}
{{- $template := include "quorate.podTemplate" $ }}

{{- if hasKey $env "MY_POD_NAME" }}
{{- if ne $size $count }}
{{- fail (printf "a migration cannot change the size. Migrate with replicaCount=%d, and scale afterward" $size) }}
{{- end }}
{{- end }}

{{- $before := get $env "ETCD_INITIAL_ADVERTISE_PEER_URLS" | replace "MY_POD_NAME" "POD_NAME" }}
{{- range (first (fromYaml $template).spec.containers).env }}
{{- if and $before (eq .name "ETCD_INITIAL_ADVERTISE_PEER_URLS") (ne $before (default $before .value)) }}
{{- fail (printf "the peer URLs would change from %s to %s, and the members could no longer reach each other. Restore a backup into a new release instead" $before .value) }}
{{- end }}
{{- end }}

{{- $claim := default (list dict) .spec.volumeClaimTemplates | first }}
{{- if ne (empty $claim) (not $.Values.persistence.enabled) }}
{{- fail "persistence.enabled cannot change. Restore a backup into a new release instead" }}
{{- end }}
{{- if $claim }}
{{- range $key, $value := dict "annotations" $claim.metadata.annotations "labels" $claim.metadata.labels "accessModes" $claim.spec.accessModes }}
{{- if ne (default "" $value | toJson) (get $.Values.persistence $key | default "" | toJson) }}
{{- fail (printf "persistence.%s is %s. To change it, run `%s delete statefulset --cascade=orphan %s`, and upgrade again" $key (toJson $value) $kubectl $name) }}
{{- end }}
{{- end }}
{{- $stored := $claim.spec.resources.requests.storage }}
{{- /* Kubernetes rewrites other spellings of a size. */}}
{{- if and (regexMatch "^[1-9][0-9]{0,2}Gi$" $.Values.persistence.size) (ne $stored $.Values.persistence.size) }}
{{- fail (printf "persistence.size is %s. To grow it, change each claim, run `%s delete statefulset --cascade=orphan %s`, and upgrade again" $stored $kubectl $name) }}
{{- end }}
{{- if ne (default "" $claim.spec.storageClassName) (include "quorate.storageClass" $ | trimPrefix "-") }}
{{- fail (printf "the storage class is %q, and cannot change" (default "" $claim.spec.storageClassName)) }}
{{- end }}
{{- end }}

{{- if and (ne (sha256sum $template) (dig "metadata" "annotations" "checksum/pods" "" .)) (ne (toString $.Values.updateStrategy.type) "OnDelete") }}
{{- if and (eq $size 2) (not $claim) }}
{{- fail "two members without volumes do not survive a rollout; first set replicaCount=3" }}
{{- end }}
{{- /* The controller replaces the pods from the last to the first, and does not look at those that it has not reached. */}}
{{- if and $isDownFirst (eq (int $ready) (int (add1 (div $size 2)))) }}
{{- fail (printf "%s is not ready, so a rollout would lose the quorum. Fix that pod first" $down) }}
{{- end }}
{{- end }}

{{- if and (lt $count $size) (not (dig "enabled" true (default dict $.Values.preUpgradeJob))) }}
{{- fail "scaling down needs the Job that removes members. Set preUpgradeJob.enabled=true" }}
{{- end }}

{{- if and (lt $count $size) (lt (int $ready) (int (min $count (add1 (div $size 2))))) }}
{{- fail "too few pods are ready to remove members. Recover the cluster at its current size first" }}
{{- end }}

{{- /* Helm 4 would refuse the new size only after the job has removed the members. */}}
{{- if and (lt $count $size) (semverCompare ">=4.0.0-0" $.Capabilities.HelmVersion.Version) }}
{{- range $index, $fields := .metadata.managedFields }}
{{- if eq (default "" $fields.subresource) "scale" }}
{{- fail (printf "%s has scaled the StatefulSet. Return its replica count to Helm: %s patch statefulset %s --type=json -p '[{\"op\":\"remove\",\"path\":\"/metadata/managedFields/%d\"}]'" $fields.manager $kubectl $name $index) }}
{{- end }}
{{- end }}
{{- end }}

{{- else }}
{{- if and .Release.IsUpgrade .Chart.IsRoot }}
{{- range (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if eq $.Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) }}
{{- fail (printf "this upgrade would replace the StatefulSet %s with an empty cluster. Set nameOverride=%s,fullnameOverride=%s" .metadata.name (get .spec.selector.matchLabels "app.kubernetes.io/name") .metadata.name) }}
{{- end }}
{{- end }}
{{- end }}
{{- $list := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-peers") | dig "data" "initial-cluster" "" }}
{{- $listed := splitList "," $list | len }}
{{- if and (gt $listed $count) (lookup "v1" "PersistentVolumeClaim" .Release.Namespace (printf "data-%s-%d" $name $count)) }}
{{- fail (printf "the volumes hold a cluster of %d members. Install with replicaCount=%d, and scale down afterward" $listed $listed) }}
{{- end }}
{{- end }}
