//! Collects a report from each other member for the leader. A report has two parts:
//!
//! - The quota usage. With it, the leader warns about different quotas, and clears NOSPACE alarms.
//! - The [`Condition`], which describes the member's health and resources. With it, the leader finds out how much free space a quorum
//!   has, and which members could take over the leadership.
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use quorate_core::{Condition, LeaderReport, Member, MemberStatus, QuotaUsage, Space};
use quorate_proto::MemberId;
use tokio::task::JoinSet;

use crate::peers::ClusterClient;
use crate::queue::{Event, Report};

/// Topic of the request. Its body is a [`LeaderReport`], or empty. The response is a [`QuotaUsage`] and then a [`Condition`].
pub(crate) const QUOTA_TOPIC: &str = "quota";

/// Longest time for a response.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Encoding of a number that is absent.
const ABSENT: i64 = i64::MIN;
/// Bits of the condition's flags in a response.
const DAMAGED_BIT: u8 = 1;
const AWAITS_REPAIR_BIT: u8 = 2;
const BEHIND_BIT: u8 = 4;

/// Passes the leader's report in `body`, if there is one, to this member's status, and returns this member's encoded
/// report. The response is empty before the first tick.
pub(crate) fn handle_quota_request(status: &MemberStatus, body: Bytes) -> Bytes {
    if let Some(report) = decode_request(body) {
        status.driver().handle_leader_report(report);
    }
    let report = status
        .quota_usage()
        .map(|usage| (usage, status.condition()));
    report.as_ref().map(encode).unwrap_or_default()
}

/// Starts a task that requests the reports of other members and passes them to the raft loop, if `member` needs them.
pub(crate) fn ask_quotas_when_due(cluster: &ClusterClient, member: &mut Member) {
    if let Some(ids) = member.take_quota_request(|id| cluster.transport.is_quorate(id)) {
        let client = cluster.clone();
        cluster.spawn(async move {
            let reports = reports_of(&client, ids).await;
            client.queue.push(Event::MemberReports(reports));
        });
    }
}

/// Requests the reports of these members in parallel. A report is `None` if the member is not connected or gives no
/// valid response. If this member leads, its requests carry its term and commit index.
pub(crate) async fn reports_of(
    cluster: &ClusterClient,
    ids: Vec<MemberId>,
) -> Vec<(MemberId, Option<Report>)> {
    let body = cluster
        .view
        .leader_report()
        .map(encode_request)
        .unwrap_or_default();
    let mut requests = JoinSet::new();
    for id in ids {
        let transport = cluster.transport.clone();
        let body = body.clone();
        requests.spawn(async move {
            // A request to an unreachable member would delay the reports of the others.
            if transport.active_since(id).is_none() {
                return (id, None);
            }
            let response = transport.exchange(id, QUOTA_TOPIC, body, TIMEOUT);
            (id, response.await.ok().and_then(decode))
        });
    }
    requests.join_all().await
}

/// Passes the quota usages and the conditions of the other members to this one. A member that has not responded has neither.
pub(crate) fn pass_reports(member: &mut Member, reports: Vec<(MemberId, Option<Report>)>) {
    let mut usages = Vec::new();
    let mut conditions = Vec::new();
    for (id, report) in reports {
        let (usage, condition) = report.unzip();
        usages.push((id, usage));
        conditions.push((id, condition));
    }
    member.handle_member_quotas(&usages);
    member.handle_member_conditions(conditions);
}

/// Encodes the body of a request.
///
/// **Shape**: term and commit index, each with 8 bytes, big endian. Further bytes are ignored.
fn encode_request(report: LeaderReport) -> Bytes {
    let numbers = [report.term, report.committed].into_iter();
    numbers.flat_map(u64::to_be_bytes).collect()
}

fn decode_request(mut bytes: Bytes) -> Option<LeaderReport> {
    Some(LeaderReport {
        term: bytes.try_get_u64().ok()?,
        committed: bytes.try_get_u64().ok()?,
    })
}

/// Encodes a response.
///
/// **Shape**, big endian. Further bytes are ignored.
///
/// | bytes | content |
/// |---|---|
/// | 8 | quota; [`ABSENT`] for none |
/// | 8 | [`ABSENT`], and ignored. A leader of release 0.1.6 then discards no history for this member |
/// | 1 | space: 0 sufficient, 1 full, 2 freed |
/// | 8 | room on the disk |
/// | 1 | bits: 1 damaged, 2 awaits a repair, 4 behind |
/// | 2, then 8 each | number and ids of the members that it does not reach |
fn encode((usage, condition): &Report) -> Bytes {
    let mut bytes = BytesMut::new();
    bytes.put_i64(usage.limit_bytes.unwrap_or(ABSENT));
    bytes.put_i64(ABSENT);
    bytes.put_u8(match usage.space {
        Space::Sufficient => 0,
        Space::Full => 1,
        Space::Freed => 2,
    });
    bytes.put_u64(condition.room_bytes);
    let bit_if = |is_set: bool, bit: u8| if is_set { bit } else { 0 };
    bytes.put_u8(
        bit_if(condition.is_damaged, DAMAGED_BIT)
            | bit_if(condition.awaits_repair, AWAITS_REPAIR_BIT)
            | bit_if(condition.is_behind, BEHIND_BIT),
    );
    let count = u16::try_from(condition.unreached.len()).unwrap_or(u16::MAX);
    bytes.put_u16(count);
    for id in &condition.unreached[..count.into()] {
        bytes.put_u64(id.0);
    }
    bytes.freeze()
}

/// Decodes a response; see [`encode`].
fn decode(mut bytes: Bytes) -> Option<Report> {
    let limit_bytes = bytes.try_get_i64().ok()?;
    bytes.try_get_i64().ok()?;
    let usage = QuotaUsage {
        limit_bytes: (limit_bytes != ABSENT).then_some(limit_bytes),
        space: match bytes.try_get_u8().ok()? {
            0 => Space::Sufficient,
            1 => Space::Full,
            2 => Space::Freed,
            _ => return None,
        },
    };
    let room_bytes = bytes.try_get_u64().ok()?;
    let bits = bytes.try_get_u8().ok()?;
    let unreached_count = bytes.try_get_u16().ok()?;
    let mut unreached = Vec::new();
    for _ in 0..unreached_count {
        unreached.push(MemberId(bytes.try_get_u64().ok()?));
    }
    let condition = Condition {
        room_bytes,
        is_damaged: bits & DAMAGED_BIT != 0,
        awaits_repair: bits & AWAITS_REPAIR_BIT != 0,
        is_behind: bits & BEHIND_BIT != 0,
        unreached,
    };
    Some((usage, condition))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_report_decodes_to_same_value_and_invalid_one_is_rejected() {
        for (n, (limit_bytes, space)) in (0..).zip([
            (None, Space::Sufficient),
            (Some(7), Space::Full),
            (Some(i64::MAX), Space::Freed),
        ]) {
            let usage = QuotaUsage { limit_bytes, space };
            let condition = Condition {
                room_bytes: n << 40,
                is_damaged: n == 0,
                awaits_repair: n == 1,
                is_behind: n == 2,
                unreached: (0..n).map(MemberId).collect(),
            };
            let report = (usage, condition);
            let bytes = encode(&report);
            assert_eq!(decode(bytes.clone()), Some(report));
            for len in 0..bytes.len() {
                assert_eq!(decode(bytes.slice(..len)), None);
            }
        }
        assert_eq!(decode(Bytes::from_static(&[3; 64])), None);
    }

    #[test]
    fn request_has_the_report_of_a_leader_or_nothing() {
        let report = LeaderReport {
            term: 2,
            committed: 3,
        };
        for tail in [&[][..], &[7; 8]] {
            let request = [&encode_request(report), tail].concat();
            assert_eq!(decode_request(request.into()), Some(report));
        }
        assert_eq!(decode_request(Bytes::new()), None);
    }
}
