# The names are those of Bitnami's chart for etcd, where it has them. Any other value is refused.

# Number of members, from 1 to 9. Change it only with Helm.
replicaCount: 3
# Removes the members beyond replicaCount in each upgrade. Helm finds out by itself when that is due;
# set it for one upgrade with tools that only render the chart.
alwaysPrune: false
nameOverride: ""
fullnameOverride: ""
clusterDomain: cluster.local
initialClusterToken: etcd-cluster-k8s

image:
  registry: localhost
  repository: quorate/etcd
  # Empty: the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

auth:
  rbac:
    # Turns authentication on, with the user root.
    create: true
    # A cluster without a password needs this to be true.
    allowNoneAuthentication: true
    # Empty: a random one, which is kept in the secret of the release. A later change has no effect on the user.
    rootPassword: ""
    existingSecret: ""
    existingSecretPasswordKey: etcd-root-password
  client:
    secureTransport: false
    useAutoTLS: false
    # Requires certificates of clients.
    enableAuthentication: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""
  peer:
    secureTransport: false
    useAutoTLS: false
    enableAuthentication: false
    existingSecret: ""
    certFilename: cert.pem
    certKeyFilename: key.pem
    caFilename: ""

certManager:
  # An issuer that fills in ca.crt. It serves each side that has secureTransport, and no other source of certificates.
  issuerRef: {}

persistence:
  enabled: true
  size: 8Gi
  # "-" stands for no class.
  storageClass: ""
  accessModes: [ReadWriteOnce]
  annotations: {}

backup:
  # s3://BUCKET/PREFIX, or file:///backup with existingClaim.
  url: ""
  endpoint: ""
  region: ""
  retention: 7d
  # Secret with AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  existingSecret: ""
  # Secret whose entry `keys` encrypts the archive.
  keySecret: ""
  # Claim that all members can write to. It is mounted at /backup.
  existingClaim: ""
  # A single member with an empty volume starts from the archive.
  restore: false

console:
  enabled: true
  edits: false

metrics:
  # Annotates the pods for Prometheus. Port 2381 serves metrics in any case.
  enabled: false
  podMonitor:
    enabled: false
    interval: 30s
    additionalLabels: {}
  prometheusRule:
    enabled: false
    additionalLabels: {}
  # A config map that Grafana's sidecar finds.
  dashboard:
    enabled: false

autoCompactionMode: ""
autoCompactionRetention: ""
logLevel: info
# Any other setting, as ETCD_* variables or as flags.
extraEnvVars: []
extraArgs: []

service:
  type: ClusterIP
  annotations: {}
pdb:
  create: true
networkPolicy:
  # Lets only the members reach the peer port, which needs no login.
  enabled: true

resources:
  requests: {cpu: 100m, memory: 256Mi}
podSecurityContext:
  enabled: true
  fsGroup: 1001
  fsGroupChangePolicy: OnRootMismatch
containerSecurityContext:
  enabled: true
  runAsUser: 1001
  runAsGroup: 1001
  runAsNonRoot: true
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
  seccompProfile: {type: RuntimeDefault}
serviceAccount:
  # An account that exists, for example one that may write to the bucket.
  name: ""
podLabels: {}
podAnnotations: {}
priorityClassName: ""
nodeSelector: {}
tolerations: []
affinity: {}
# Empty: over zones and over nodes, as far as possible.
topologySpreadConstraints: []
