//! Collects the state of the other members' quotas for the leader, which reports differences and ends NOSPACE alarms.
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use quorate_core::{Member, MemberStatus, QuotaUsage, Space};
use quorate_proto::MemberId;
use tokio::task::JoinSet;

use super::Monitor;
use crate::queue::Event;

/// Topic of the request. It has no body.
pub(super) const QUOTA_TOPIC: &str = "quota";

/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Encoding of a number that is absent.
const ABSENT: i64 = i64::MIN;

/// Returns this member's encoded quota usage, for the leader. The response is empty before the first tick.
pub(super) fn handle_quota_request(status: &MemberStatus) -> Bytes {
    status.quota_usage().map(encode).unwrap_or_default()
}

impl Monitor {
    /// Starts a task that requests the quota usage of other members and passes it to the raft loop, if `member` needs it.
    pub(crate) fn ask_quotas_when_due(&self, member: &mut Member) {
        if let Some(ids) = member.take_quota_request(|id| self.transport.is_quorate(id)) {
            let this = self.clone();
            self.runtime.spawn(async move {
                let reports = this.quotas_of(ids).await;
                this.queue.push(Event::MemberQuotas(reports));
            });
        }
    }

    /// Requests the quota usage of these members in parallel. It is `None` for a member that is not connected or gives no
    /// valid response.
    async fn quotas_of(&self, ids: Vec<MemberId>) -> Vec<(MemberId, Option<QuotaUsage>)> {
        let mut requests = JoinSet::new();
        for id in ids {
            let transport = self.transport.clone();
            requests.spawn(async move {
                // A request to an unreachable member would delay the reports of the others.
                if transport.active_since(id).is_none() {
                    return (id, None);
                }
                let response = transport.exchange(id, QUOTA_TOPIC, Bytes::new(), TIMEOUT);
                (id, response.await.ok().and_then(decode))
            });
        }
        requests.join_all().await
    }
}

/// Encodes a response.
///
/// **Shape**: the quota and the compacted revision, 8 bytes each, big endian, [`ABSENT`] for none; then 1 byte for the space
/// (0 sufficient, 1 full, 2 freed). Further bytes are ignored.
fn encode(usage: QuotaUsage) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i64(usage.limit_bytes.unwrap_or(ABSENT));
    bytes.put_i64(usage.compacted_revision.unwrap_or(ABSENT));
    bytes.put_u8(match usage.space {
        Space::Sufficient => 0,
        Space::Full => 1,
        Space::Freed => 2,
    });
    bytes.freeze()
}

fn decode(mut bytes: Bytes) -> Option<QuotaUsage> {
    let present = |number: i64| (number != ABSENT).then_some(number);
    Some(QuotaUsage {
        limit_bytes: present(bytes.try_get_i64().ok()?),
        compacted_revision: present(bytes.try_get_i64().ok()?),
        space: match bytes.try_get_u8().ok()? {
            0 => Space::Sufficient,
            1 => Space::Full,
            2 => Space::Freed,
            _ => return None,
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_usage_decodes_to_same_value_and_invalid_one_is_rejected() {
        for (limit_bytes, space, compacted_revision) in [
            (None, Space::Sufficient, Some(-1)),
            (Some(7), Space::Full, None),
            (Some(i64::MAX), Space::Freed, Some(9)),
        ] {
            let usage = QuotaUsage {
                limit_bytes,
                space,
                compacted_revision,
            };
            let bytes = encode(usage);
            assert_eq!(decode(bytes.clone()), Some(usage));
            assert!((0..bytes.len()).all(|len| decode(bytes.slice(..len)).is_none()));
        }
        assert_eq!(decode(Bytes::from_static(&[3; 17])), None);
    }
}
