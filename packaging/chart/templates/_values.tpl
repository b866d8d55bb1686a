{{/* Names of all values, by the table that has them. The schema cannot refuse others, because a parent may have its own. */}}
{{- define "quorate.knownValues" -}}
"": >-
  global enabled replicaCount preUpgradeJob alwaysPrune survivor selectByComponent nameOverride fullnameOverride clusterDomain initialClusterToken commonLabels
  commonAnnotations image auth certManager persistence backup startFromSnapshot console metrics autoCompactionMode autoCompactionRetention logLevel
  extraEnvVars extraArgs extraEnvVarsCM extraEnvVarsSecret extraVolumes extraVolumeMounts initContainers sidecars service pdb
  networkPolicy resources podSecurityContext containerSecurityContext serviceAccount podLabels podAnnotations priorityClassName
  nodeSelector tolerations podAntiAffinityPreset nodeAffinityPreset affinity topologySpreadConstraints minReadySeconds updateStrategy
  readinessProbe livenessProbe startupProbe terminationGracePeriodSeconds
image: registry repository tag digest pullPolicy pullSecrets
auth: rbac client peer
auth.rbac: create allowNoneAuthentication rootPassword formerRootPassword existingSecret existingSecretPasswordKey
auth.client: &tls secureTransport useAutoTLS enableAuthentication existingSecret certFilename certKeyFilename caFilename
auth.peer: *tls
preUpgradeJob: enabled
certManager: issuerRef
persistence: enabled size storageClass accessModes annotations labels
backup: url endpoint region retention existingSecret keySecret existingClaim restore startEmpty timeline revision time
startFromSnapshot: enabled existingClaim snapshotFilename
console: enabled edits
metrics: enabled podMonitor prometheusRule dashboard
metrics.podMonitor: enabled interval additionalLabels
metrics.prometheusRule: enabled additionalLabels
metrics.dashboard: enabled
service: >-
  type port ports nodePorts annotations headless clusterIP externalIPs externalTrafficPolicy loadBalancerClass loadBalancerIP
  loadBalancerSourceRanges sessionAffinity sessionAffinityConfig
service.ports: client
service.nodePorts: client
service.headless: annotations
pdb: create minAvailable maxUnavailable
networkPolicy: enabled
serviceAccount: create name annotations labels
nodeAffinityPreset: type key values
{{- end -}}

{{/* Returns {value: V} as JSON, with "" for a value that is not set. Takes the values, and a path with dots. */}}
{{- define "quorate.valueAt" -}}
{{- $value := first . -}}
{{- range last . | splitList "." | compact -}}
{{- if kindIs "map" $value }}{{ $value = get $value . }}{{ else }}{{ $value = "" }}{{ end -}}
{{- end -}}
{{- dict "value" $value | toJson -}}
{{- end -}}
