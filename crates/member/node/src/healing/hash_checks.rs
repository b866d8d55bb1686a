//! etcd's corruption checks, which compare the key-value hashes of the members.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_core::{Request, Submission, SubmitResult};
use quorate_mvcc::CompactionHash;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_transport::HashKv;

use crate::config::GoDuration;
use crate::error::StartError;
use crate::peers::{ClusterClient, UnansweredRequests};

/// A peer and its hash; `None` if it did not respond.
type PeerHash = (MemberId, Option<HashKv>);

/// Result of a comparison of hashes. `corrupt` contains the id 0 if nobody knows which member is corrupt.
#[derive(Debug, Default, PartialEq, Eq)]
struct HashComparison {
    corrupt: Vec<MemberId>,
    /// True if all members agree, and all were compared.
    all_agree: bool,
}

/// Runs the checks. Cheap to clone.
#[derive(Clone)]
pub(crate) struct HashChecker {
    cluster: ClusterClient,
    unanswered: UnansweredRequests,
}

impl HashChecker {
    pub(crate) fn new(cluster: ClusterClient) -> Self {
        Self {
            cluster,
            unanswered: UnansweredRequests::default(),
        }
    }

    /// Requests the key-value hash at `revision` from all other members at once, within the `limit` if there is one. The hash is
    /// `None` if the request failed.
    async fn hashes_of_others(&self, revision: i64, limit: Option<Duration>) -> Vec<PeerHash> {
        let ask = async |(id, urls)| match limit {
            Some(limit) => (
                id,
                self.cluster
                    .transport
                    .hash_kv_of(urls, revision, limit)
                    .await,
            ),
            None => (id, self.cluster.hash_of(id, revision).await),
        };
        let mut hashes = Vec::new();
        for (id, answer) in join_all(self.cluster.other_members().into_iter().map(ask)).await {
            let is_warning_due =
                self.unanswered
                    .record_answer("hash", id, answer.is_ok(), Instant::now());
            if is_warning_due && let Err(error) = &answer {
                tracing::warn!("remote-peer-id" = %id, "requested-revision" = revision, error = %error, "failed hash kv request");
            }
            hashes.push((id, answer.ok()));
        }
        hashes
    }

    /// Compares the key-value hashes of all members at the interval `every`, while this member leads.
    /// Source: etcd v3.7.1 server/etcdserver/corrupt.go PeriodicCheck.
    pub(crate) async fn check_periodically(self, every: Duration) {
        let interval = GoDuration::from(every);
        tracing::info!("local-member-id" = %self.cluster.view.member_id(), %interval, "enabled corruption checking");
        loop {
            tokio::time::sleep(every).await;
            if self.cluster.leads() {
                self.check_now().await;
            }
        }
    }

    /// Compares this member's key-value hash with those of the others once, and raises a CORRUPT alarm on a mismatch.
    async fn check_now(&self) {
        // All members begin at once. A compaction between their passes would leave nothing to compare.
        let revision = self.cluster.live.reader().current_revision();
        let own = self.cluster.own_hash(revision);
        let (Some(before), others) = tokio::join!(own, self.hashes_of_others(revision, None))
        else {
            return;
        };
        // After this linearizable read, this member has all that the others had applied, so none may be ahead of
        // `after`.
        let read = self
            .cluster
            .local_client
            .request(|token| Submission::ReadIndex { token })
            .await;
        if !matches!(read, SubmitResult::ReadReady) {
            return;
        }
        let Some(mut after) = self.cluster.own_hash(0).await else {
            return;
        };
        // After a compaction at revision 0, that is the stored hash, which has the compact revision from before it.
        after.compact_revision = self.cluster.live.reader().compact_revision();
        if let Some(id) =
            find_corrupt_member(self.cluster.view.member_id(), &before, &after, &others)
        {
            tracing::warn!("corrupt-peer-id" = %id, revision = before.hash_revision, "hashes of members must match");
            self.raise_corrupt_alarm(id).await;
        }
        tracing::info!(
            "number-of-peers-checked" = others.iter().filter(|(_, hash)| hash.is_some()).count(),
            "finished peer corruption check"
        );
    }

    /// Compares the members' hashes of compactions at the interval `every`, while this member leads.
    /// Source: etcd v3.7.1 server/etcdserver/corrupt.go CompactHashCheck.
    pub(crate) async fn check_compactions(self, every: Duration) {
        let mut checked = 0;
        loop {
            tokio::time::sleep(every).await;
            if self.cluster.leads() {
                self.check_compactions_now(&mut checked).await;
            }
        }
    }

    /// Compares the hashes of compactions after revision `checked` with the other members, newest first. Stops at the
    /// first mismatch, for which it raises CORRUPT alarms, or at the first revision on which all agree, which it stores
    /// in `checked`.
    async fn check_compactions_now(&self, checked: &mut i64) {
        let own = self.cluster.view.member_id();
        let timeout = GoDuration::from(self.cluster.timeout);
        tracing::info!("local-member-id" = %own, %timeout, "starting compact hash check");
        let hashes = self.cluster.live.reader().compaction_hashes();
        let checked_before = *checked;
        let mut count = 0;
        let newest_first = hashes.iter().rev();
        for hash in newest_first.take_while(|hash| hash.revision > checked_before) {
            let others = self
                .hashes_of_others(hash.revision, Some(self.cluster.timeout))
                .await;
            if others.is_empty() {
                continue;
            }
            count += 1;
            let verdict = compare_compaction_hashes(own, hash, &others);
            for id in &verdict.corrupt {
                tracing::error!(
                    "leader-id" = %own, "leader-revision" = hash.revision, "leader-hash" = hash.hash, "corrupt-peer-id" = %id,
                    "Detected compaction hash mismatch"
                );
                self.raise_corrupt_alarm(*id).await;
            }
            if verdict.all_agree {
                *checked = hash.revision;
                tracing::info!(
                    "number-of-peers-checked" = others.len(),
                    revision = hash.revision,
                    "successfully checked hash on whole cluster"
                );
            }
            if verdict.all_agree || !verdict.corrupt.is_empty() {
                break;
            }
        }
        tracing::info!(
            "number-of-hashes-checked" = count,
            "finished compaction hash check"
        );
    }

    /// Proposes a CORRUPT alarm for the member `id`; 0 means that the corrupt member is unknown. A failure is only
    /// logged.
    async fn raise_corrupt_alarm(&self, id: MemberId) {
        let request = Request::Alarm(pb::AlarmRequest {
            action: AlarmAction::Activate.into(),
            member_id: id.0,
            alarm: pb::AlarmType::Corrupt.into(),
        });
        if let Err(error) = self.cluster.propose_as_root(request).await {
            tracing::error!(error = %error, "cannot raise the CORRUPT alarm");
        }
    }
}

/// Returns the leader (`own`) if its hashes from `before` and `after` asking the others differ at the same revision.
/// Otherwise returns the first member that is ahead of the leader in revision or compact revision, or has another hash
/// at the same compact revision.
fn find_corrupt_member(
    own: MemberId,
    before: &quorate_mvcc::HashKv,
    after: &quorate_mvcc::HashKv,
    others: &[PeerHash],
) -> Option<MemberId> {
    let is_same_state = before.hash_revision == after.hash_revision
        && before.compact_revision == after.compact_revision;
    if is_same_state && before.hash != after.hash {
        return Some(own);
    }
    others.iter().find_map(|(id, hash)| {
        let hash = hash.as_ref()?;
        let is_ahead =
            hash.revision > after.revision || hash.compact_revision > after.compact_revision;
        let differs = hash.compact_revision == before.compact_revision && hash.hash != before.hash;
        (is_ahead || differs).then_some(*id)
    })
}

/// Compares the hash of a compaction with those of the members that have the same compact revision. Members that differ
/// from a majority are corrupt. If hashes differ and none has a majority, the id 0 is reported as corrupt.
fn compare_compaction_hashes(
    own: MemberId,
    hash: &CompactionHash,
    others: &[PeerHash],
) -> HashComparison {
    let mut by_hash: BTreeMap<u32, Vec<MemberId>> = BTreeMap::from([(hash.hash, vec![own])]);
    let mut compared = 0;
    for (id, other) in others {
        if let Some(other) = other
            && other.compact_revision == hash.compact_revision
        {
            compared += 1;
            by_hash.entry(other.hash).or_default().push(*id);
        }
    }
    if by_hash.len() == 1 {
        return HashComparison {
            corrupt: Vec::new(),
            all_agree: compared == others.len(),
        };
    }
    // `others` lacks this member, so this is more than half of all members.
    let quorum = others.len().div_ceil(2) + 1;
    let majority = by_hash.iter().find(|(_, ids)| ids.len() >= quorum);
    let corrupt = match majority.map(|(hash, _)| *hash) {
        None => vec![MemberId(0)],
        Some(majority_hash) => {
            by_hash.remove(&majority_hash);
            by_hash.into_values().flatten().collect()
        }
    };
    HashComparison {
        corrupt,
        all_agree: false,
    }
}

/// Checks before a member serves clients that its data matches that of the other members.
///
/// # Errors
/// Returns an error if another member has a different hash at the same revision.
/// Source: etcd v3.7.1 server/etcdserver/corrupt.go InitialCheck.
pub(crate) async fn check_at_start(checker: &HashChecker) -> Result<(), StartError> {
    let own = checker.cluster.view.member_id();
    let timeout = GoDuration::from(checker.cluster.timeout);
    tracing::info!("local-member-id" = %own, %timeout, "starting initial corruption check");
    let Some(hash) = checker.cluster.own_hash(0).await else {
        return Err(StartError::NoHash(own));
    };
    // The member serves no clients meanwhile, so it waits no longer than etcd.
    let limit = Some(checker.cluster.timeout);
    let others = checker.hashes_of_others(hash.hash_revision, limit).await;
    let differs =
        |other: &HashKv| other.compact_revision == hash.compact_revision && other.hash != hash.hash;
    let differing_peer = others
        .iter()
        .find(|(_, other)| other.as_ref().is_some_and(differs));
    if let Some((id, _)) = differing_peer {
        tracing::warn!(
            "local-member-id" = %own, "local-member-revision" = hash.hash_revision, "local-member-hash" = hash.hash,
            "remote-peer-id" = %id, "found different hash values from remote peer"
        );
        let why = StartError::Inconsistent(own);
        tracing::error!(error = %why, "checkInitialHashKV failed");
        return Err(why);
    }
    tracing::info!("local-member-id" = %own, "initial corruption checking passed; no corruption");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(hash: u32) -> CompactionHash {
        CompactionHash {
            hash,
            compact_revision: 5,
            revision: 9,
        }
    }

    fn peer(id: u64, hash: u32, compact_revision: i64) -> PeerHash {
        let hash = HashKv {
            revision: 20,
            hash,
            compact_revision,
            hash_revision: 9,
        };
        (MemberId(id), Some(hash))
    }

    #[test]
    fn majority_of_members_decides_which_compaction_hash_is_corrupt() {
        let own = MemberId(1);
        let compare = |others: &[PeerHash]| compare_compaction_hashes(own, &stored(7), others);
        let good = compare(&[peer(2, 7, 5), peer(3, 7, 5)]);
        assert!(good.all_agree && good.corrupt.is_empty());
        // A member without a response causes another check of this revision.
        assert!(!compare(&[peer(2, 7, 5), (MemberId(3), None)]).all_agree);
        assert!(!compare(&[peer(2, 7, 5), peer(3, 8, 4)]).all_agree);
        assert_eq!(
            compare(&[peer(2, 7, 5), peer(3, 8, 5)]).corrupt,
            [MemberId(3)]
        );
        assert_eq!(compare(&[peer(2, 8, 5), peer(3, 8, 5)]).corrupt, [own]);
        assert_eq!(
            compare(&[peer(2, 8, 5), peer(3, 9, 5)]).corrupt,
            [MemberId(0)]
        );
        assert_eq!(compare(&[peer(2, 8, 5)]).corrupt, [MemberId(0)]);
    }

    #[test]
    fn periodic_check_finds_member_whose_hash_differs_from_leader() {
        let hash = |hash| quorate_mvcc::HashKv {
            hash,
            compact_revision: 5,
            hash_revision: 20,
            revision: 20,
        };
        let check =
            |after, others: &[PeerHash]| find_corrupt_member(MemberId(1), &hash(7), &after, others);
        assert_eq!(check(hash(7), &[peer(2, 7, 5), peer(3, 9, 4)]), None);
        assert_eq!(check(hash(8), &[]), Some(MemberId(1)));
        assert_eq!(check(hash(7), &[peer(2, 8, 5)]), Some(MemberId(2)));
        assert_eq!(check(hash(7), &[peer(2, 7, 6)]), Some(MemberId(2)));
    }
}
