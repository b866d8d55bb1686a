//! Settings of a transport: identity, versions and timeouts.
use std::net::IpAddr;
use std::time::Duration;

use quorate_proto::{ClusterId, MemberId};

/// Settings of a [`Transport`](crate::Transport).
#[derive(Clone, Debug)]
pub struct Config {
    /// Id of this member.
    pub member_id: MemberId,
    /// Id of the cluster. Members of other clusters are rejected.
    pub cluster_id: ClusterId,
    /// Version of this member, as `major.minor.patch`.
    pub server_version: String,
    /// Oldest version of other members that this one accepts.
    pub min_cluster_version: String,
    /// URLs on which other members reach this one. They are sent with every request, for members that do not know this one yet.
    pub peer_urls: Vec<String>,
    /// Election timeout. The limits for a connection and for a response grow with it. Attempts to connect are at most this far
    /// apart, so a repaired link is used again within one election timeout.
    pub election_timeout: Duration,
    /// Maximum time without received bytes. It applies to the body of a request, to an idle connection, and to a stream whose
    /// peer sends link heartbeats often enough. This member sends at least three link heartbeats in this time.
    ///
    /// Differs from etcd, whose dialing side never times out: its timeout transport sets both `Dial` and `DialContext`, and Go
    /// then ignores `Dial`.
    pub read_timeout: Duration,
    /// Maximum time for which a write may be blocked.
    pub write_timeout: Duration,
    /// Minimum time between two attempts to open a stream. After failures it doubles up to half an election timeout.
    pub redial_interval: Duration,
    /// Interval between two probes of a peer.
    pub probe_interval: Duration,
    /// Maximum time without progress while a snapshot is sent or received. The receiver has ten times as long to store the
    /// snapshot and acknowledge it.
    pub snapshot_timeout: Duration,
    /// True if streams, POST requests and snapshots have checksums for members that support them. Members of etcd do not.
    pub checksums: bool,
    /// Local address for outgoing connections. The system chooses one if this is `None`.
    pub local_address: Option<IpAddr>,
}

/// Default read and write timeout of a connection.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/peer.go `DefaultConnReadTimeout`, `DefaultConnWriteTimeout`.
pub(crate) const CONNECTION_TIMEOUT_DEFAULT: Duration = Duration::from_secs(5);
/// Number of link heartbeats in the time after which a peer closes a silent stream.
pub(crate) const HEARTBEATS_PER_TIMEOUT: u32 = 3;
/// Minimum interval between link heartbeats, however short the read timeout is.
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(1);

/// Returns the time limit for a TCP connection to a peer.
///
/// Source: etcd v3.7.1 server/config/config.go `PeerDialTimeout`.
#[must_use]
pub fn dial_timeout(election_timeout: Duration) -> Duration {
    Duration::from_secs(1) + election_timeout
}

impl Config {
    /// Returns the default settings, which are etcd's.
    #[must_use]
    pub fn new(member_id: MemberId, cluster_id: ClusterId) -> Self {
        Self {
            member_id,
            cluster_id,
            server_version: "3.7.1".to_owned(),
            min_cluster_version: "3.0.0".to_owned(),
            peer_urls: Vec::new(),
            election_timeout: Duration::from_secs(1),
            read_timeout: CONNECTION_TIMEOUT_DEFAULT,
            write_timeout: CONNECTION_TIMEOUT_DEFAULT,
            redial_interval: Duration::from_millis(100),
            probe_interval: Duration::from_secs(4),
            snapshot_timeout: Duration::from_secs(30),
            checksums: true,
            local_address: None,
        }
    }

    /// Returns the time that a peer has to accept a stream, or to respond to a message, a probe, a snapshot or a batch of lease
    /// requests. It is the timeout of a client's request.
    ///
    /// Source: etcd v3.7.1 server/config/config.go `ReqTimeout`. Differs from etcd, which has no limit for a peer that accepts the
    /// connection for a stream, a message or a probe but does not respond.
    pub(crate) fn response_timeout(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.election_timeout
    }

    /// Returns the interval between two link heartbeats: a third of the read timeout or of its default, whichever is shorter.
    ///
    /// Differs from etcd, where a longer read timeout increases the interval. Peers that do not know this timeout would close the
    /// streams.
    pub(crate) fn link_heartbeat_interval(&self) -> Duration {
        let interval = self.read_timeout.min(CONNECTION_TIMEOUT_DEFAULT) / HEARTBEATS_PER_TIMEOUT;
        interval.max(HEARTBEAT_INTERVAL_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_heartbeat_interval_is_a_third_of_shorter_read_timeout() {
        let interval = |read_timeout| {
            let config = Config {
                read_timeout,
                ..Config::new(MemberId(1), ClusterId(1))
            };
            config.link_heartbeat_interval()
        };
        assert_eq!(
            interval(Duration::from_secs(60)),
            CONNECTION_TIMEOUT_DEFAULT / 3
        );
        assert_eq!(interval(Duration::from_secs(3)), Duration::from_secs(1));
        assert_eq!(interval(Duration::from_nanos(1)), HEARTBEAT_INTERVAL_MIN);
    }
}
