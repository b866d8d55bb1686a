//! Members tell each other their release, and what they can do. Nothing of it is replicated or stored.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_core::Member;
use quorate_proto::MemberId;
use quorate_transport::{Error, Transport};
use serde::{Deserialize, Serialize};

use crate::peers::ClusterClient;
use crate::{tasks, version};

/// Topic of the request. It has no body.
pub(crate) const CAPABILITIES_TOPIC: &str = "capabilities";

/// Capabilities of this release. A later one may add names, but keeps the meaning of each.
const OWN: [&str; 8] = [
    "backup",
    BOUND_PROPOSALS,
    "join",
    "quota",
    "repair",
    "running-digest",
    "state",
    "story",
];
/// A leader appends a proposal with a term in that term, or drops it.
const BOUND_PROPOSALS: &str = "bound-proposals";
/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Largest response, in bytes.
const RESPONSE_BYTES_MAX: usize = 16 << 10;

/// Release and capabilities of a Quorate member. Both are empty for a release that does not tell them.
///
/// **Shape** on the wire: a JSON object with these fields. Unknown fields are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capabilities {
    /// Release of the member's program.
    pub release: String,
    /// Names of what it can do.
    pub capabilities: BTreeSet<String>,
    /// Its `--leader-priority`; `None` for a release that has none.
    pub leader_priority: Option<i64>,
}

impl Capabilities {
    fn own(leader_priority: i64) -> Self {
        Self {
            leader_priority: Some(leader_priority),
            release: version::RELEASE.to_owned(),
            capabilities: OWN.map(str::to_owned).into(),
        }
    }

    /// Decodes the result of a request. A peer that refuses it, or sends an invalid or oversized response, has no
    /// capabilities. Returns `None` after any other failure, so that the request is retried.
    fn from_response(response: Result<Bytes, Error>) -> Option<Self> {
        match response {
            Ok(bytes) if bytes.len() > RESPONSE_BYTES_MAX => Some(Self::default()),
            Ok(bytes) => Some(serde_json::from_slice(&bytes).unwrap_or_default()),
            // An earlier release does not know the topic.
            Err(Error::Refused(_)) => Some(Self::default()),
            Err(_) => None,
        }
    }
}

/// Returns this member's response.
pub(crate) fn handle_capabilities_request(leader_priority: i64) -> Bytes {
    serde_json::to_vec(&Capabilities::own(leader_priority))
        .unwrap_or_default()
        .into()
}

/// Capabilities of the other members, each with the start of the connection for which they hold: a member may come back as
/// another program. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PeerCapabilities(Arc<Mutex<BTreeMap<MemberId, (Instant, Capabilities)>>>);

impl PeerCapabilities {
    /// Returns the capabilities that a member has told since its connection began to work, at `active_since`.
    pub(crate) fn get(&self, id: MemberId, active_since: Instant) -> Option<Capabilities> {
        let known = self.0.lock();
        let (since, capabilities) = known.get(&id)?;
        (*since == active_since).then(|| capabilities.clone())
    }

    /// Stores the capabilities of a member. Returns true if they differ from its earlier ones.
    fn insert(&self, id: MemberId, active_since: Instant, capabilities: &Capabilities) -> bool {
        let before = self
            .0
            .lock()
            .insert(id, (active_since, capabilities.clone()));
        before.is_none_or(|(_, before)| before != *capabilities)
    }

    /// Asks each other Quorate member for its capabilities, once for each connection.
    pub(crate) async fn collect(self, cluster: ClusterClient) {
        loop {
            tokio::time::sleep(tasks::CAPABILITIES.period).await;
            let others = cluster.other_members();
            let is_member = |id: &MemberId| others.iter().any(|(other, _)| other == id);
            self.0.lock().retain(|id, _| is_member(id));
            for (id, _) in others {
                self.ask(&cluster.transport, id).await;
            }
        }
    }

    /// Passes to the raft loop's `member` its own leader priority, those of the connected peers, and the set of
    /// connected peers that support `BOUND_PROPOSALS`.
    pub(super) fn pass_to(&self, member: &mut Member, transport: &Transport, own_priority: i64) {
        let known = self.0.lock();
        let mut priorities = BTreeMap::new();
        let mut binding = BTreeSet::new();
        for (id, (since, peer)) in known.iter() {
            // The capabilities hold only for the connection over which they were reported.
            if transport.active_since(*id) != Some(*since) {
                continue;
            }
            if let Some(priority) = peer.leader_priority {
                priorities.insert(*id, priority);
            }
            if peer.capabilities.contains(BOUND_PROPOSALS) {
                binding.insert(*id);
            }
        }
        member.set_leader_priorities(own_priority, priorities);
        member.set_binding_peers(binding);
    }

    /// Requests the capabilities of a connected Quorate member unless they are known, and logs them if they have
    /// changed.
    async fn ask(&self, transport: &Transport, id: MemberId) {
        let Some(since) = transport.active_since(id) else {
            return;
        };
        if !transport.is_quorate(id) || self.get(id, since).is_some() {
            return;
        }
        let response = transport.exchange(id, CAPABILITIES_TOPIC, Bytes::new(), TIMEOUT);
        let Some(peer) = Capabilities::from_response(response.await) else {
            return;
        };
        let has_changed = self.insert(id, since, &peer);
        if has_changed {
            let names = Vec::from_iter(peer.capabilities).join(",");
            tracing::info!("remote-peer-id" = %id, release = peer.release, capabilities = names, "peer runs Quorate");
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_transport::RejectReason;

    use super::*;

    #[test]
    fn responses_of_this_and_of_earlier_and_later_releases_are_read() {
        let read = |text: &'static str| Capabilities::from_response(Ok(text.into()));
        let own = Capabilities::from_response(Ok(handle_capabilities_request(1)));
        assert_eq!(own, Some(Capabilities::own(1)));
        let later = read(r#"{"release":"9.0.0","capabilities":["new"],"zone":"a"}"#).unwrap();
        assert_eq!(later.release, "9.0.0");
        assert!(later.capabilities.contains("new"));
        let unknown_topic = RejectReason::Other("unknown topic".to_owned());
        let earlier = Capabilities::from_response(Err(unknown_topic.into()));
        assert_eq!(earlier, Some(Capabilities::default()));
        assert_eq!(read("[1"), earlier);
        assert_eq!(Capabilities::from_response(Err(Error::Stopped)), None);
    }

    #[test]
    fn capabilities_hold_only_for_the_connection_on_which_they_were_told() {
        let known = PeerCapabilities::default();
        let own = Capabilities::own(1);
        let id = MemberId(2);
        let first = Instant::now();
        let second = first + tasks::CAPABILITIES.period;
        assert!(known.insert(id, first, &own));
        assert_eq!(known.get(id, first), Some(own.clone()));
        assert_eq!(known.get(id, second), None);
        assert!(!known.insert(id, second, &own));
    }
}
