//! Compares the running digests of Quorate members all the time. A member whose state differs is found within seconds,
//! and stops.
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_core::{CorruptionMonitor, DigestComparison, Submission, SubmitResult, Verdict};
use quorate_proto::MemberId;
use quorate_transport::Transport;
use tokio::task::JoinSet;
use tokio::time::MissedTickBehavior;

use super::Monitor;
use crate::local_client::LocalClient;
use crate::queue::{Event, Queue};

/// Topic of a digest request. The body is the index, 8 bytes, big endian. An empty body requests the newest digest.
pub(super) const DIGEST_TOPIC: &str = "digest";
/// Topic of the message that tells a member that its state differs from that of a majority.
pub(super) const DIVERGED_TOPIC: &str = "diverged";

/// Time between two comparisons.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Number of times that a member checks itself after it was told that it differs, and pause between them. The other
/// members may not have applied the same index yet.
const SELF_CHECK_ATTEMPTS: u32 = 4;
const SELF_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// Longest time that the leader waits until the other member has checked itself.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(5);

/// A log index and the digest at this index.
///
/// **Shape** on the wire: index and digest, 8 bytes each, big endian; empty when the digest is not known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct DigestAt {
    index: u64,
    digest: u64,
}

impl DigestAt {
    fn encode(self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(16);
        bytes.put_u64(self.index);
        bytes.put_u64(self.digest);
        bytes.freeze()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (index, digest) = bytes.split_at_checked(8)?;
        Some(Self {
            index: u64::from_be_bytes(index.try_into().ok()?),
            digest: u64::from_be_bytes(digest.try_into().ok()?),
        })
    }
}

/// Returns this member's digest at an index; 0 means the newest. Returns `None` if the digest is not known.
async fn own_digest_at(client: &LocalClient, index: u64) -> Option<DigestAt> {
    match client
        .request(|token| Submission::Digest { token, index })
        .await
    {
        SubmitResult::Digest { index, digest } => digest.map(|digest| DigestAt { index, digest }),
        _ => None,
    }
}

/// Returns this member's encoded digest at the index in `body`, or its newest one if `body` has no index. The response
/// is empty if the digest is not known.
pub(super) async fn handle_digest_request(client: &LocalClient, body: &[u8]) -> Bytes {
    let index = body.try_into().map_or(0, u64::from_be_bytes);
    let digest = own_digest_at(client, index).await;
    digest.map_or_else(Bytes::new, DigestAt::encode)
}

/// Stops this member, because its state differs from that of a majority.
pub(super) fn stop_diverged(queue: &Queue) {
    queue.push(Event::Fatal(quorate_core::DIVERGED_MESSAGE.to_owned()));
}

/// Requests the digests of `others`, and returns true if this member's differs from that of a majority, or, without a
/// majority, from that of the leader, which reaches more members. The member checks this itself, because anyone who
/// reaches its port can claim that it has diverged.
pub(super) async fn has_diverged(
    client: &LocalClient,
    transport: &Transport,
    own: MemberId,
    leader: MemberId,
    others: &[MemberId],
) -> bool {
    let Some(own_digest) = own_digest_at(client, 0).await else {
        return false;
    };
    for _ in 0..SELF_CHECK_ATTEMPTS {
        let other_digests = digests_of(transport, others, own_digest.index, TIMEOUT).await;
        let comparison = DigestComparison::new(own, others.len() + 1);
        match comparison.verdict(
            own_digest.digest,
            digests_at_index(other_digests, own_digest.index),
        ) {
            Verdict::Own => return true,
            Verdict::Unknown(different) if different.contains(&leader) => return true,
            _ => {}
        }
        tokio::time::sleep(SELF_CHECK_INTERVAL).await;
    }
    false
}

/// Requests the digests of several members in parallel, at an index; 0 means the newest. Leaves out members of etcd,
/// and members that do not respond or have no such digest.
async fn digests_of(
    transport: &Transport,
    ids: &[MemberId],
    index: u64,
    timeout: Duration,
) -> Vec<(MemberId, DigestAt)> {
    let mut requests = JoinSet::new();
    for id in ids.iter().copied() {
        let transport = transport.clone();
        requests.spawn(async move { Some((id, digest_of(&transport, id, index, timeout).await?)) });
    }
    let mut digests: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    digests.sort_by_key(|(id, _)| *id);
    digests
}

/// Requests the digest of a Quorate member at an index; 0 means the newest. Returns `None` if it is not a connected
/// Quorate member, does not respond, or has no such digest.
async fn digest_of(
    transport: &Transport,
    id: MemberId,
    index: u64,
    timeout: Duration,
) -> Option<DigestAt> {
    // A request to an unreachable member would delay the comparison of the others.
    if !transport.is_quorate(id) || transport.active_since(id).is_none() {
        return None;
    }
    let body = if index == 0 {
        Bytes::new()
    } else {
        Bytes::copy_from_slice(&index.to_be_bytes())
    };
    let response = transport.exchange(id, DIGEST_TOPIC, body, timeout);
    DigestAt::decode(&response.await.ok()?)
}

/// Returns the digests that are at this index, and leaves out the others.
fn digests_at_index(
    digests: Vec<(MemberId, DigestAt)>,
    index: u64,
) -> impl Iterator<Item = (MemberId, u64)> {
    let matching = digests
        .into_iter()
        .filter(move |(_, point)| point.index == index);
    matching.map(|(id, point)| (id, point.digest))
}

impl Monitor {
    /// Starts a task that compares the members' digests every `COMPARE_INTERVAL` while this member leads, and acts on a
    /// confirmed difference.
    pub(super) fn compare_digests(&self) {
        let this = self.clone();
        self.runtime.spawn(async move {
            let mut corruption_monitor = CorruptionMonitor::default();
            let mut interval = tokio::time::interval(COMPARE_INTERVAL);
            interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                interval.tick().await;
                let verdict = this.compare_if_leading().await;
                // Only a verdict of a majority is confirmed at once. Without a majority, a member that lags may still
                // decide which state is right, so the next round confirms it.
                let is_proven = matches!(verdict, Verdict::Own | Verdict::Others(_));
                let mut confirmed = corruption_monitor.confirm(verdict);
                if is_proven && confirmed.is_none() {
                    confirmed = corruption_monitor.confirm(this.compare_if_leading().await);
                }
                if let Some(verdict) = confirmed {
                    this.handle_verdict(&verdict).await;
                }
            }
        });
    }

    /// Compares this member's digests with those of the others if it leads. Otherwise returns `Verdict::Agreed`.
    async fn compare_if_leading(&self) -> Verdict {
        if self.leads() {
            self.compare_now().await
        } else {
            Verdict::Agreed
        }
    }

    /// Compares this member's digests with those of the other members, and returns which have diverged.
    /// [`DigestComparison`] has the rules.
    async fn compare_now(&self) -> Verdict {
        let (own, members) = (self.view.member_id(), self.view.members());
        // Members without client URLs in this member's list are not compared. They may hold entries that a majority has
        // lost, and must not be stopped for that.
        let published = members.iter().filter(|m| !m.client_ur_ls.is_empty());
        let others = published.map(|m| MemberId(m.id)).filter(|id| *id != own);
        let others: Vec<MemberId> = others.collect();
        let mut comparison = DigestComparison::new(own, members.len());
        // A member that does not respond, or has no digest at the index, is compared at another time.
        for (_, theirs) in digests_of(&self.transport, &others, 0, TIMEOUT).await {
            if let Some(own) = own_digest_at(&self.local_client, theirs.index).await {
                comparison.add_digest(theirs.index, own.digest, theirs.digest);
            }
        }
        let Some(compare_index) = comparison.compare_index() else {
            return Verdict::Agreed;
        };
        // A snapshot that was installed meanwhile may have removed this digest.
        let Some(own_digest) = own_digest_at(&self.local_client, compare_index).await else {
            return Verdict::Agreed;
        };
        let theirs = digests_of(&self.transport, &others, compare_index, TIMEOUT).await;
        comparison.verdict(own_digest.digest, digests_at_index(theirs, compare_index))
    }

    /// Acts on a confirmed comparison: stops this member or tells others to stop if they diverged, or raises a CORRUPT
    /// alarm if no majority agrees.
    async fn handle_verdict(&self, verdict: &Verdict) {
        match verdict {
            Verdict::Agreed => {}
            Verdict::Own => {
                tracing::error!("this member's state differs from that of a majority");
                stop_diverged(&self.queue);
            }
            Verdict::Others(ids) => {
                for id in ids {
                    tracing::error!("member-id" = %id, "a member's state differs from that of a majority; it is told to stop");
                    let response =
                        self.transport
                            .exchange(*id, DIVERGED_TOPIC, Bytes::new(), NOTIFY_TIMEOUT);
                    if let Err(e) = response.await {
                        tracing::error!("member-id" = %id, error = %e, "cannot tell it");
                    }
                }
            }
            Verdict::Unknown(ids) => {
                tracing::error!(
                    ?ids,
                    "members hold different states, and no majority says which is right"
                );
                self.raise_corrupt_alarm(MemberId(0)).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_digest_decodes_to_same_value_and_invalid_one_is_rejected() {
        let point = DigestAt {
            index: 7,
            digest: u64::MAX - 1,
        };
        assert_eq!(DigestAt::decode(&point.encode()), Some(point));
        for garbage in [&b""[..], b"1234567", b"12345678", b"12345678123456789"] {
            assert_eq!(DigestAt::decode(garbage), None);
        }
    }
}
