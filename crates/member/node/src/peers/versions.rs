//! Requests for the versions of the other members.
use std::time::Instant;

use quorate_transport::Error;

use crate::peers::{ClusterClient, UnansweredRequests};
use crate::queue::Event;

/// Requests the versions of all other members, and passes them to the raft loop. Each has the time of a request.
///
/// Source: etcd v3.7.1 server/etcdserver/adapters.go `GetMembersVersions`.
pub(super) async fn ask(cluster: ClusterClient, unanswered: UnansweredRequests) {
    let requests = Vec::from_iter(cluster.other_members().into_iter().map(|(id, urls)| {
        let transport = cluster.transport.clone();
        let timeout = cluster.timeout;
        let request = async move { transport.versions_of(urls, timeout).await };
        (id, tokio::spawn(request))
    }));
    let mut versions = Vec::new();
    for (id, answer) in requests {
        let answer = answer.await.unwrap_or(Err(Error::Stopped));
        let is_warning_due =
            unanswered.record_answer("version", id, answer.is_ok(), Instant::now());
        if is_warning_due && let Err(error) = &answer {
            tracing::warn!("remote-member-id" = %id, error = %error, "failed to get version");
        }
        versions.push((id, answer.ok().map(|versions| versions.server)));
    }
    cluster.queue.push(Event::MemberVersions(versions));
}
