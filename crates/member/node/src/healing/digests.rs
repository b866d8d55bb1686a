//! Requests for the running digests of Quorate members, and their responses.
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use quorate_core::{DigestResponse, Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_transport::RejectReason;
use tokio::task::JoinSet;

use crate::peers::ClusterClient;
use crate::queue::LocalClient;

/// Topic of a request for the newest digest. It has no body.
pub(crate) const DIGEST_TOPIC: &str = "running-digest";

/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);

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

/// Returns this member's newest digest, encoded. The response is empty if the digest is not known.
///
/// # Errors
/// No entry is applied yet, as in a new member that waits for its first snapshot. An empty response would count as a
/// difference, and make all members read all their keys for a full comparison.
pub(crate) async fn handle_digest_request(cluster: &ClusterClient) -> Result<Bytes, RejectReason> {
    if cluster.view.applied() == 0 {
        return Err(RejectReason::Other("no entry is applied yet".to_owned()));
    }
    let digest = own_digest_at(&cluster.local_client, 0).await;
    Ok(digest.map_or_else(Bytes::new, DigestAt::encode))
}

/// Requests the digests of these members in parallel, and compares each with its own at the same index. Leaves out
/// members that do not respond.
pub(crate) async fn digest_responses(
    cluster: &ClusterClient,
    ids: Vec<MemberId>,
) -> Vec<DigestResponse> {
    let mut requests = JoinSet::new();
    for id in ids {
        let cluster = cluster.clone();
        requests.spawn(async move { digest_response(&cluster, id).await });
    }
    let mut responses: Vec<_> = requests.join_all().await.into_iter().flatten().collect();
    responses.sort_by_key(|response| response.id);
    responses
}

/// Compares the newest digest of the member `id` with this member's digest at the same index. Returns `None` if that
/// member does not respond. No difference is reported if this member has no digest at that particular index.
async fn digest_response(cluster: &ClusterClient, id: MemberId) -> Option<DigestResponse> {
    let response = cluster
        .transport
        .exchange(id, DIGEST_TOPIC, Bytes::new(), TIMEOUT);
    let theirs = DigestAt::decode(&response.await.ok()?);
    let applied = cluster.view.applied();
    let own_newest = own_digest_at(&cluster.local_client, 0).await;
    let differs_at = if let Some(theirs) = theirs
        && own_newest.is_some()
    {
        let own = own_digest_at(&cluster.local_client, theirs.index).await;
        let differs = own.is_some_and(|own| own != theirs);
        differs.then_some(theirs.index)
    } else {
        // A digest is unknown after a restore or a conversion from etcd. Only a comparison of the full states can then
        // show that the members agree, so this counts as a difference.
        Some(applied)
    };
    Some(DigestResponse { id, differs_at })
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
