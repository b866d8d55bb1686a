//! The requests of a member that rejoins. `healing/rejoin/mod.rs` lists all steps.
use std::time::Duration;

use prost::Message as _;
use quorate_net::ms;
use quorate_proto::etcdserverpb::MemberListResponse;
use quorate_proto::{ClusterId, MemberId};
use quorate_transport::Error;

use super::{Asker, Voter, VoterReply};
use crate::data_dir::Note;
use crate::data_dir::bootstrap::Start;
use crate::healing::rejoin::Request;
use crate::healing::rejoin::voter::REJOIN_TOPIC;

/// Longest time for a voter's response, in timeouts of requests: it reads, asks the others, and makes two changes.
const VOTER_TIMEOUTS: u64 = 4;

/// Result of asking the voters for an id.
pub enum Admission {
    /// The member must store this note, and ask again.
    Lost(Note),
    /// It has an id.
    Join(Start),
    /// The voters cannot give it one.
    Replied(VoterReply),
    /// It must wait, for this reason.
    Refused(String),
}

/// Asks the voters in turn for a new ID, until one of them decides. If none does, reports the last refusal or else the
/// first connection error, and without either that no voter supports rejoins.
pub(crate) fn ask_voters(asker: &Asker<'_>, voters: &[Voter], request: &Request) -> Admission {
    let mut reason = None;
    for voter in voters {
        match ask_voter(asker, voter, request) {
            Ok(MemberListResponse { header: None, .. }) => {
                return Admission::Replied(VoterReply::NotListed);
            }
            Ok(MemberListResponse {
                header: Some(header),
                members,
            }) => {
                let cluster_id = ClusterId(header.cluster_id);
                // The ID 0 means that the voter will replace the old member, which is then the only one in the list.
                let old = members.first().map(|old| MemberId(old.id));
                return match MemberId(header.member_id) {
                    MemberId(0) => {
                        Admission::Lost(Note::new(cluster_id, old, Voter::urls_of(voters)))
                    }
                    member_id => Admission::Join(Start::Join {
                        member_id,
                        cluster_id,
                        members,
                    }),
                };
            }
            Err(error) if error.is_unknown_topic() => {}
            Err(error @ Error::Refused(_)) => reason = Some(error.to_string()),
            Err(error) => {
                reason.get_or_insert_with(|| format!("{}: {error}", voter.peer_urls.join(",")));
            }
        }
    }
    match reason {
        Some(reason) => Admission::Refused(reason),
        None => Admission::Replied(VoterReply::Unsupported),
    }
}

/// Sends the request to one voter. See [`REJOIN_TOPIC`] for the response.
fn ask_voter(
    asker: &Asker<'_>,
    voter: &Voter,
    request: &Request,
) -> Result<MemberListResponse, Error> {
    let request_ms = quorate_core::request_timeout_ms(ms(asker.config.election_timeout()));
    let timeout = Duration::from_millis(VOTER_TIMEOUTS * request_ms);
    let body = serde_json::to_vec(request).unwrap_or_default();
    let response = asker.request_change(voter, REJOIN_TOPIC, body.into(), timeout);
    MemberListResponse::decode(asker.block_on(response)?)
        .map_err(|_| Error::Malformed("list of members"))
}

/// Logs that the member has left its old id.
pub(crate) fn log_new_id(start: &Start, was_removed: bool) {
    let id = MemberId(start.identity().map_or(0, |identity| identity.member_id));
    match was_removed {
        true => {
            tracing::info!("local-member-id" = %id, "joining the cluster under a new ID, because the flags list this member")
        }
        false => {
            tracing::warn!("local-member-id" = %id, "rejoining the cluster under a new ID; check this member's disk")
        }
    }
}
