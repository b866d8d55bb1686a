//! The question to a peer URL: which cluster runs there, and what data has the member?
use std::time::Duration;

use bytes::Bytes;
use quorate_core::LineageSummary;
use quorate_proto::{ClusterId, etcdserverpb as pb};
use quorate_transport::{Newcomer, PeerClient};

use super::{HANDSHAKE_TOPIC, decode_summary};

/// Longest time for an answer, and the time that a member with data gives the others before it starts anyway.
pub(crate) const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// Answer of another member to one that starts.
#[derive(Clone, Debug)]
pub struct Answer {
    /// Peer URLs at which it was asked.
    pub urls: Vec<String>,
    /// True if no flag or file names these, and it has called from there.
    pub is_caller: bool,
    /// Its list of members.
    pub reply: Reply,
    /// Its lineage summary, unless it is etcd, or has no copy.
    pub summary: Option<LineageSummary>,
}

/// Reply of another member to the request for its list.
#[derive(Clone, Debug)]
pub enum Reply {
    /// There was none, or that member has not started although it has data.
    Silent,
    /// The member has not started either, and is empty.
    NotStarted,
    /// Its list, which may be outdated. It is empty if a new member has restarted before its first entry.
    Members(RunningCluster),
}

/// Id and members of a running cluster, as one of its members reports them.
#[derive(Clone, Debug, PartialEq)]
pub struct RunningCluster {
    /// Its id.
    pub cluster_id: ClusterId,
    /// Its members.
    pub members: Vec<pb::Member>,
}

impl Answer {
    pub(crate) fn list(&self) -> Option<&RunningCluster> {
        match &self.reply {
            Reply::Members(list) => Some(list),
            Reply::Silent | Reply::NotStarted => None,
        }
    }

    /// Returns its list of members, if it runs in this cluster.
    #[must_use]
    pub fn list_of(&self, cluster_id: u64) -> Option<&RunningCluster> {
        self.list().filter(|list| list.cluster_id.0 == cluster_id)
    }
}

/// Asks the member at `urls`, as [`ask`] does.
pub(crate) async fn ask_member(
    client: &PeerClient,
    sender: quorate_transport::Config,
    own_summary: Bytes,
    urls: Vec<String>,
    timeout: Duration,
) -> Answer {
    let (reply, summary) = ask(client, sender, own_summary, &urls, timeout).await;
    Answer {
        urls,
        is_caller: false,
        reply,
        summary,
    }
}

/// Requests one member's list, and then exchanges `own_summary` for its lineage summary. The list comes first, because
/// a running member accepts the second request only with its cluster ID. The summary is `None` if the member sends
/// none.
async fn ask(
    client: &PeerClient,
    mut sender: quorate_transport::Config,
    own_summary: Bytes,
    urls: &[String],
    timeout: Duration,
) -> (Reply, Option<LineageSummary>) {
    let reply = match client.known_members(urls, timeout).await {
        Ok((cluster_id, members)) => {
            sender.cluster_id = cluster_id;
            Reply::Members(RunningCluster {
                cluster_id,
                members,
            })
        }
        Err(error) if Newcomer::is_empty_in(&error) => return (Reply::NotStarted, None),
        // A member that is starting and has data sends no list, but may send its lineage summary.
        Err(error) if Newcomer::token_in(&error).is_some() => Reply::Silent,
        Err(_) => return (Reply::Silent, None),
    };
    let handshake = client.exchange(urls, &sender, HANDSHAKE_TOPIC, own_summary, None, timeout);
    match handshake.await {
        Ok(body) => (reply, decode_summary(&body)),
        Err(error) if error.is_unknown_topic() => (reply, None),
        // Count it as silent. A list without a summary would mean that it runs etcd.
        Err(_) => (Reply::Silent, None),
    }
}
