{{/*
The values of Bitnami's charts 8 to 12 that this chart lacks. Each must be empty, or have the `only` value that describes this chart.
The settings below a feature that is not `enabled` have no effect in either chart.
*/}}
{{- define "quorate.unsupportedValues" -}}
args: {advice: "use extraArgs"}
auth.token.enabled: {only: false, advice: "set ETCD_AUTH_TOKEN in extraEnvVars"}
auth.token.privateKey: {advice: "mount the keys with extraVolumes, and set ETCD_AUTH_TOKEN in extraEnvVars"}
auth.token.signMethod: {}
auth.token.ttl: {}
auth.token.type: {only: "simple", advice: "set ETCD_AUTH_TOKEN in extraEnvVars"}
automountServiceAccountToken: {only: false}
command: {advice: "use extraArgs"}
configuration: {advice: "use extraEnvVars"}
containerPorts.client: {only: 2379}
containerPorts.metrics: {only: 2381}
containerPorts.peer: {only: 2380}
customLivenessProbe: {}
customReadinessProbe: {}
customStartupProbe: {}
defrag.enabled: {only: false, advice: "members defragment themselves"}
diagnosticMode.enabled: {only: false}
disasterRecovery.enabled: {only: false, advice: "set backup.url"}
existingConfigmap: {advice: "use extraEnvVars"}
extraDeploy: {advice: "put these objects into the parent"}
extraVolumeClaimTemplates: {}
hostAliases: {advice: "use names that DNS has"}
image.debug: {only: false, advice: "set logLevel"}
initialClusterState: {only: "new", advice: "members find the state out by themselves"}
kubeVersion: {}
lifecycleHooks: {advice: "members need no hooks"}
maxProcs: {advice: "set resources.limits.cpu"}
metrics.podAnnotations: {advice: "use podAnnotations"}
metrics.podMonitor.namespace: {}
metrics.podMonitor.relabelings: {}
metrics.podMonitor.scheme: {only: "http"}
metrics.podMonitor.scrapeTimeout: {}
metrics.podMonitor.tlsConfig: {}
metrics.prometheusRule.namespace: {}
metrics.prometheusRule.rules: {}
metrics.useSeparateEndpoint: {only: false, advice: "port 2381 serves the metrics"}
namespaceOverride: {}
networkPolicy.allowExternal: {only: true, advice: "write your own policy, and set networkPolicy.enabled=false"}
networkPolicy.allowExternalEgress: {only: true, advice: "write your own policy"}
networkPolicy.extraEgress: {advice: "write your own policy"}
networkPolicy.extraIngress: {advice: "write your own policy"}
networkPolicy.ingressNSMatchLabels: {advice: "write your own policy"}
networkPolicy.ingressNSPodMatchLabels: {advice: "write your own policy"}
persistence.existingClaim: {advice: "each member has its own claim"}
persistence.selector: {advice: "bind the claims beforehand"}
persistentVolumeClaimRetentionPolicy.enabled: {only: false, advice: "claims are always kept"}
podAffinityPreset: {advice: "set affinity"}
podManagementPolicy: {only: "Parallel"}
preUpgradeJob.affinity: {}
preUpgradeJob.annotations: {}
preUpgradeJob.containerSecurityContext: {}
preUpgradeJob.nodeAffinityPreset: {}
preUpgradeJob.nodeSelector: {}
preUpgradeJob.podAffinityPreset: {}
preUpgradeJob.podAnnotations: {}
preUpgradeJob.podAntiAffinityPreset: {}
preUpgradeJob.podLabels: {}
preUpgradeJob.podSecurityContext: {}
preUpgradeJob.resources: {}
preUpgradeJob.resourcesPreset: {}
preUpgradeJob.startDelay: {}
preUpgradeJob.tolerations: {}
removeMemberOnContainerTermination: {only: false, advice: "a member keeps its id"}
resourcesPreset: {only: "none", advice: "set resources"}
runtimeClassName: {}
schedulerName: {}
service.clientPortNameOverride: {}
service.enabled: {only: true}
service.extraPorts: {}
service.metricsPortNameOverride: {}
service.nodePorts.metrics: {}
service.nodePorts.peer: {}
service.peerPortNameOverride: {}
service.ports.metrics: {}
service.ports.peer: {only: 2380}
serviceAccount.automountServiceAccountToken: {only: false}
shareProcessNamespace: {only: false}
usePasswordFiles: {only: false}
volumePermissions.enabled: {only: false, advice: "use podSecurityContext.fsGroup, or initContainers"}
{{- end -}}
