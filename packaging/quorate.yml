# Sample for `quorate --config-file`. When a configuration file is used, flags and ETCD_* variables are ignored.
# The keys are the same as in etcd's configuration file. Durations are integers in nanoseconds.
name: m1
data-dir: /var/lib/quorate/default

listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: m1=http://127.0.0.1:2380
initial-cluster-state: new

auto-compaction-mode: periodic
auto-compaction-retention: 1h

# For https URLs. Without TLS, anyone who can reach a port can read and write all data.
#client-transport-security:
#  cert-file: /etc/quorate/server.pem
#  key-file: /etc/quorate/server.key
#  trusted-ca-file: /etc/quorate/ca.pem
#  client-cert-auth: true
#peer-transport-security:
#  cert-file: /etc/quorate/peer.pem
#  key-file: /etc/quorate/peer.key
#  trusted-ca-file: /etc/quorate/ca.pem
#  client-cert-auth: true
