//! Ways in which a new member finds its cluster without `initial-cluster`.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::flag_set::FlagSet;
use crate::member_config::duration;
use crate::old_flags::has_only_v2_discovery;
use crate::tls_options::path;

/// Way to find the members of a new cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// Another cluster, at which the members register.
    Service(Box<DiscoveryService>),
    /// SRV records of DNS.
    Srv {
        /// Domain of the records.
        domain: String,
        /// Suffix of their service names; may be empty.
        service_name: String,
    },
    /// The discovery protocol of the v2 API, which is not supported. A member with data does not need it.
    V2,
}

/// Options of the connection to a discovery service.
#[derive(Clone, PartialEq, Eq)]
pub struct DiscoveryService {
    /// Endpoints of the service.
    pub endpoints: Vec<String>,
    /// Token of the new cluster. It replaces `initial-cluster-token`.
    pub token: String,
    /// Longest time to connect.
    pub dial_timeout: Duration,
    /// Longest time of a request.
    pub request_timeout: Duration,
    /// Time between pings.
    pub keepalive_time: Duration,
    /// Longest time for the response to a ping.
    pub keepalive_timeout: Duration,
    /// True if endpoints without a scheme are reached without TLS, unless there are certificates.
    pub insecure_transport: bool,
    /// True if any certificate of the service is accepted.
    pub insecure_skip_tls_verify: bool,
    /// File of the client certificate.
    pub cert: Option<PathBuf>,
    /// File of its key.
    pub key: Option<PathBuf>,
    /// File of the trusted authorities.
    pub cacert: Option<PathBuf>,
    /// User as `NAME` or `NAME:PASSWORD`; empty for none.
    pub user: String,
    /// Password of the user.
    pub password: String,
}

impl fmt::Debug for DiscoveryService {
    /// Prints only the endpoints, so that the token and the password stay out of logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("DiscoveryService");
        shown
            .field("endpoints", &self.endpoints)
            .finish_non_exhaustive()
    }
}

impl Discovery {
    /// Reads the flags. Returns `None` if they ask for no discovery.
    pub(crate) fn from_flags(flags: &FlagSet) -> Option<Self> {
        let text = |name| flags.text(name).to_owned();
        if has_only_v2_discovery(flags) {
            return Some(Self::V2);
        }
        if flags.list("discovery-endpoints").is_empty() {
            return (!flags.text("discovery-srv").is_empty()).then(|| Self::Srv {
                domain: text("discovery-srv"),
                service_name: text("discovery-srv-name"),
            });
        }
        Some(Self::Service(Box::new(DiscoveryService {
            endpoints: flags.list("discovery-endpoints").to_vec(),
            token: text("discovery-token"),
            dial_timeout: duration(flags, "discovery-dial-timeout"),
            request_timeout: duration(flags, "discovery-request-timeout"),
            keepalive_time: duration(flags, "discovery-keepalive-time"),
            keepalive_timeout: duration(flags, "discovery-keepalive-timeout"),
            insecure_transport: flags.bool("discovery-insecure-transport"),
            insecure_skip_tls_verify: flags.bool("discovery-insecure-skip-tls-verify"),
            cert: path(flags, "discovery-cert"),
            key: path(flags, "discovery-key"),
            cacert: path(flags, "discovery-cacert"),
            user: text("discovery-user"),
            password: text("discovery-password"),
        })))
    }
}
