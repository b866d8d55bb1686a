//! One member, with all that it has told.

use prost::Message as _;
use quorate_proto::etcdserverpb as pb;

use super::Waiting;
use crate::Metrics;
use crate::limits::Limited;
use crate::service::MemberActivity;
use crate::text::escape;

/// A member with its responses.
#[derive(Clone)]
pub struct Examined {
    /// The member.
    pub member: pb::Member,
    /// URL at which it was asked.
    pub endpoint: String,
    /// Its status, or the reason why it has told none.
    pub status: Result<pb::StatusResponse, String>,
    /// Its metrics.
    pub metrics: Option<Metrics>,
    /// Its release of Quorate, which may be empty; `None` if it has not responded as such a member.
    pub release: Option<String>,
    /// Its metrics of one to two minutes ago.
    pub earlier_metrics: Option<Metrics>,
    /// Its last index with the revision there, if it has told both at once.
    pub settled: Option<(u64, i64)>,
    /// True if it could not be asked, but has a connection to a member that could.
    pub is_only_connected: bool,
    /// True if its client port refuses connections.
    pub is_refusing: bool,
    /// True if its addresses were tried, and none accepts connections.
    pub is_closed: bool,
    /// Its data, if it has no status but has reported that to a peer.
    pub waiting: Option<Waiting>,
    /// True if it names a leader, and has failed a linearizable read.
    pub fails_reads: bool,
    /// True if it names a leader, and was asked for a linearizable read.
    pub was_read: bool,
    /// Time at which it has applied its newest revision, in milliseconds since 1970.
    pub newest_unix_ms: Option<u64>,
    /// Its prefixes that are at a limit, if it has told them.
    pub limits: Vec<Limited>,
}

impl Examined {
    /// Returns a member that has told nothing, for this reason.
    #[must_use]
    pub fn unseen(member: pb::Member, reason: String) -> Self {
        Self {
            endpoint: member.client_ur_ls.first().cloned().unwrap_or_default(),
            member,
            status: Err(reason),
            metrics: None,
            release: None,
            earlier_metrics: None,
            settled: None,
            is_only_connected: false,
            is_refusing: false,
            is_closed: false,
            waiting: None,
            fails_reads: false,
            was_read: false,
            newest_unix_ms: None,
            limits: Vec::new(),
        }
    }

    /// Returns the state of `member` from the `activity` that another member has relayed from it.
    #[must_use]
    pub fn through_peer(member: pb::Member, activity: &MemberActivity) -> Self {
        if let Some(error) = &activity.error {
            return Self {
                waiting: activity.waiting,
                ..Self::unseen(member, error.clone())
            };
        }
        Self {
            status: pb::StatusResponse::decode(&activity.status.0[..]).map_err(|e| e.to_string()),
            metrics: Some(Metrics::parse(&activity.metrics)),
            earlier_metrics: activity.earlier_metrics.as_deref().map(Metrics::parse),
            settled: activity.settled,
            release: Some(activity.release.clone()),
            newest_unix_ms: activity.newest_unix_ms,
            limits: activity.limits.clone(),
            ..Self::unseen(member, String::new())
        }
    }

    /// Returns whether its connection to a member is up, if its metrics tell that.
    #[must_use]
    pub fn reaches(&self, id: u64) -> Option<bool> {
        let id = format!("{id:x}");
        let mut links = self.metrics.as_ref()?.series("etcd_network_active_peers");
        let link = links.find(|(labels, _)| labels.last() == Some(&id.as_str()));
        link.map(|(_, active)| active > 0.0)
    }

    /// Returns whether it has a leader, if it has a status.
    #[must_use]
    pub fn has_leader(&self) -> Option<bool> {
        self.status.as_ref().ok().map(|status| status.leader != 0)
    }

    /// Returns true if it has reported nothing, neither itself nor through a peer.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.status.is_err() && self.waiting.is_none()
    }

    /// Returns the value of a metric, or 0 if it has none.
    pub(super) fn metric(&self, name: &str) -> f64 {
        let metrics = self.metrics.as_ref();
        metrics
            .and_then(|metrics| metrics.value(name))
            .unwrap_or(0.0)
    }

    pub(super) fn is_read_replica(&self) -> bool {
        self.metric("quorate_server_read_replica") > 0.0
    }

    /// Returns `name (id)` for messages, or `(id)` if the member has no name.
    pub(super) fn label(&self) -> String {
        format!(
            "{} ({:x})",
            escape(self.member.name.as_bytes()),
            self.member.id
        )
        .trim_start()
        .to_owned()
    }
}
