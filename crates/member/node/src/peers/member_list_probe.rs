//! Requests the member list of members that contact this one, but about which it knows too little. The list shows
//! whether this member has lost its data.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_core::{HasStarted, MemberStatus, Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_proto::raftpb::{Message, MessageType};
use quorate_transport::PeerClient;
use tokio::time::timeout;

use super::PeerAddresses;
use crate::queue::{Event, LocalClient, Queue};

/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Time between two requests to the same member.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Number of failed requests after which a member gets the next one when it makes contact again.
const FAILURES_MAX: usize = 5;
/// Largest number of members with a request in progress. Others get a request when they make contact again.
const PROBES_MAX: usize = 16;
/// Largest number of proposals of one member that wait for its member list. A member that has not published itself serves no clients,
/// and proposes little.
const HELD_PROPOSALS_MAX: usize = 16;

/// Requests the member lists of other members. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MemberListProbe {
    view: Arc<MemberStatus>,
    addresses: PeerAddresses,
    local_client: LocalClient,
    queue: Queue,
    client: PeerClient,
    state: Arc<Mutex<ProbeState>>,
}

#[derive(Default)]
struct ProbeState {
    /// Members with a request in progress.
    in_progress: BTreeSet<MemberId>,
    /// Members whose proposals do not wait: they have published themselves here, or their list was requested.
    checked: BTreeSet<MemberId>,
    /// Proposals that wait for the first response of their member.
    held: BTreeMap<MemberId, Vec<Message>>,
}

impl MemberListProbe {
    pub(crate) fn new(
        view: Arc<MemberStatus>,
        addresses: PeerAddresses,
        local_client: LocalClient,
        queue: Queue,
        local_address: Option<std::net::IpAddr>,
        tls: quorate_tls::ClientTls,
        dialer: quorate_net::Dialer,
    ) -> Self {
        Self {
            view,
            addresses,
            local_client,
            queue,
            client: PeerClient::new(dialer, TIMEOUT, local_address, Some(tls)),
            state: Arc::default(),
        }
    }

    /// Starts a task that requests the member list of `id` at `urls`, and repeats that until the member is known here
    /// (see `is_known`) or `FAILURES_MAX` requests have failed. Its held proposals are released after each attempt,
    /// even a failed one. Must be called in a running tokio runtime.
    ///
    /// Returns true if such a task is running now, and false if none is needed or possible.
    pub(crate) fn probe_if_unknown(&self, id: MemberId, urls: Vec<String>) -> bool {
        if urls.is_empty() || self.is_known(id) {
            return false;
        }
        {
            let in_progress = &mut self.state.lock().in_progress;
            if in_progress.contains(&id) {
                return true;
            }
            if in_progress.len() >= PROBES_MAX {
                return false;
            }
            in_progress.insert(id);
        }
        let this = self.clone();
        tokio::spawn(async move {
            // Allow `TIMEOUT` for each URL, so that one that does not respond leaves time for the next.
            let time_max = urls.iter().map(|_| TIMEOUT).sum();
            let mut failures = 0;
            while !this.is_known(id) && failures < FAILURES_MAX {
                this.client.prefetch_addresses(&urls).await;
                let fetched = timeout(time_max, this.fetch_member_list(id, &urls)).await;
                if fetched != Ok(true) {
                    failures += 1;
                }
                this.release_proposals(id);
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            this.state.lock().in_progress.remove(&id);
            this.release_proposals(id);
        });
        true
    }

    /// Holds back proposals of members that have not published themselves here until their member lists are checked,
    /// and returns the other messages. Without the check, a member with data that was lost here would publish itself
    /// again, and hide the loss. Drops proposals beyond `HELD_PROPOSALS_MAX` per member. Must be called in a running
    /// tokio runtime.
    pub(crate) fn hold_proposals(&self, mut messages: Vec<Message>) -> Vec<Message> {
        let from_unchecked = |message: &mut Message| {
            message.r#type() == MessageType::MsgProp
                && !self.check_known_member(MemberId(message.from()))
        };
        for message in messages.extract_if(.., from_unchecked) {
            let id = MemberId(message.from());
            {
                let mut state = self.state.lock();
                let held = state.held.entry(id).or_default();
                if held.len() < HELD_PROPOSALS_MAX {
                    held.push(message);
                }
            }
            if !self.probe_if_unknown(id, self.addresses.urls_of(id)) {
                self.release_proposals(id);
            }
        }
        messages
    }

    /// Returns true if proposals of `id` need not wait for its member list: it was checked, has published itself, or is
    /// not in the local list, in which case the raft loop decides. Marks a published member as checked.
    fn check_known_member(&self, id: MemberId) -> bool {
        if self.state.lock().checked.contains(&id) {
            return true;
        }
        if self.addresses.urls_of(id).is_empty() {
            return true;
        }
        let is_known = self.is_known(id);
        if is_known {
            self.state.lock().checked.insert(id);
        }
        is_known
    }

    /// Marks a member as checked, and passes its held proposals to the raft loop.
    fn release_proposals(&self, id: MemberId) {
        let held = {
            let mut state = self.state.lock();
            state.checked.insert(id);
            state.held.remove(&id)
        };
        self.queue.push_messages(held.unwrap_or_default());
    }

    /// Returns true if the member is in the local member list, has published its client URLs, and is not ignored.
    fn is_known(&self, id: MemberId) -> bool {
        let members = self.view.members();
        let known = members.iter().find(|m| m.id == id.0);
        known.is_some_and(HasStarted::has_started)
            && self.view.ignored_peers().iter().all(|peer| peer.id != id)
    }

    /// Requests the member list of `id`, and passes it to the raft loop twice: at once, and again after a linearizable
    /// read, when this member's own list is known to be current. The second time is skipped if the read fails, or if
    /// the other member's list has changed meanwhile. Returns false if the member does not respond, or is in another
    /// cluster.
    async fn fetch_member_list(&self, id: MemberId, urls: &[String]) -> bool {
        let Ok((cluster, members)) = self.client.members(urls, TIMEOUT).await else {
            return false;
        };
        if cluster != self.view.cluster_id() {
            return false;
        }
        let member_list_event = |is_read_since| Event::MemberList {
            from: id,
            members: members.clone(),
            is_read_since,
        };
        self.queue.push(member_list_event(false));
        let read = |token| Submission::ReadIndex { token };
        if !matches!(
            self.local_client.request(read).await,
            SubmitResult::ReadReady
        ) {
            return true;
        }
        // The read waits for a leader. Meanwhile the other member may have discarded its files and started anew.
        let second_response = self.client.members(urls, TIMEOUT / 4).await;
        let has_changed = second_response.is_ok_and(|(_, current)| current != members);
        if !has_changed {
            self.queue.push(member_list_event(true));
        }
        true
    }
}
