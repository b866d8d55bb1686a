{{/* Names of all values, by the table that has them. The schema cannot refuse others, because a parent may have its own. */}}
{{- define "quorate.knownValues" -}}
"": >-
  global enabled replicaCount preUpgradeJob alwaysPrune survivor selectByComponent nameOverride fullnameOverride clusterDomain initialClusterToken commonLabels
  commonAnnotations image auth certManager persistence backup startFromSnapshot console metrics autoCompactionMode autoCompactionRetention logLevel
  extraEnvVars extraArgs extraEnvVarsCM extraEnvVarsSecret extraVolumes extraVolumeMounts initContainers sidecars service pdb
  networkPolicy resources podSecurityContext containerSecurityContext serviceAccount podLabels podAnnotations priorityClassName
  nodeSelector tolerations podAntiAffinityPreset nodeAffinityPreset affinity topologySpreadConstraints minReadySeconds updateStrategy
image: registry repository tag digest pullPolicy pullSecrets
auth: rbac client peer
auth.rbac: create allowNoneAuthentication rootPassword formerRootPassword existingSecret existingSecretPasswordKey
auth.client: &tls secureTransport useAutoTLS enableAuthentication existingSecret certFilename certKeyFilename caFilename
auth.peer: *tls
preUpgradeJob: enabled
certManager: issuerRef
persistence: enabled size storageClass accessModes annotations
backup: url endpoint region retention existingSecret keySecret existingClaim restore startEmpty timeline revision time
startFromSnapshot: enabled existingClaim snapshotFilename
console: enabled edits
metrics: enabled podMonitor prometheusRule dashboard
metrics.podMonitor: enabled interval additionalLabels
metrics.prometheusRule: enabled additionalLabels
metrics.dashboard: enabled
service: type port annotations
pdb: create
networkPolicy: enabled
serviceAccount: name
nodeAffinityPreset: type key values
{{- end -}}

{{/* Values of Bitnami's chart that ask for something which this chart does not do, each with what it does instead. */}}
{{- define "quorate.unsupportedValues" -}}
disasterRecovery.enabled: set backup.url
auth.token.privateKey.existingSecret: mount the keys with extraVolumes, and set ETCD_AUTH_TOKEN in extraEnvVars
configuration: use extraEnvVars
existingConfigmap: use extraEnvVars
command: use extraArgs
args: use extraArgs
lifecycleHooks: members need no hooks
hostAliases: use names that DNS has
podAffinityPreset: set affinity
schedulerName: the default scheduler places the pods
runtimeClassName: the default runtime runs the pods
extraDeploy: put these objects into the parent
persistence.selector: bind the claims beforehand
persistence.existingClaim: each member has a claim of its own
persistentVolumeClaimRetentionPolicy.enabled: claims are always kept
networkPolicy.extraIngress: write a policy of your own
networkPolicy.extraEgress: write a policy of your own
service.loadBalancerSourceRanges: write a service of your own
service.ports.client: set service.port
{{- end -}}

{{/* Returns {value: V} as JSON. Takes the values, and a path with dots. */}}
{{- define "quorate.valueAt" -}}
{{- $value := first . | toJson | fromJson -}}
{{- range last . | splitList "." | compact -}}
{{- if kindIs "map" $value }}{{ $value = get $value . }}{{ else }}{{ $value = "" }}{{ end -}}
{{- end -}}
{{- dict "value" $value | toJson -}}
{{- end -}}
