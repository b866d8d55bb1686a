//! The service `Cluster`.
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_auth::{Operation, Stage};
use quorate_core::{Error, MemberChange, Submission, SubmitResult};
use quorate_frontend::{Call, Status, UnaryResponse};
use quorate_go_std::Url;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::context::{Context, decode};
use super::on_leader::run_on_leader;
use crate::leader_client::LeaderError;
use crate::raft_client::unexpected_result_status;

/// Maximum time to find out which member listens at a peer URL. Only a cluster with slow connections takes that long.
const PEER_URL_PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Handles `MemberList`.
pub(super) fn member_list(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MemberListRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        if request.linearizable {
            context.own_read_index().await?;
        }
        let identity = context.identity(&call).await?;
        context.authorize(&identity, &Operation::MemberList)?;
        let members = context.handles.view.members().to_vec();
        // As in etcd, responses of this service have no revision.
        Ok(context.encode(&pb::MemberListResponse {
            header: Some(context.header(0)),
            members,
        }))
    }))
}

/// Handles `MemberAdd`.
pub(super) fn member_add(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MemberAddRequest = decode(body)?;
    let peer_urls = parse_peer_urls(&request.peer_ur_ls).ok_or(Status::MEMBER_BAD_URLS)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let is_learner = request.is_learner;
        let change = MemberChange::Add {
            peer_urls,
            is_learner,
        };
        let (id, members) = change_members(&context, &call, change).await?;
        // The response shows the member as it was added, without attributes that it has published since.
        let added = members.iter().find(|m| m.id == id.0);
        let member = pb::Member {
            id: id.0,
            peer_ur_ls: added.map(|m| m.peer_ur_ls.clone()).unwrap_or_default(),
            is_learner,
            ..pb::Member::default()
        };
        Ok(context.encode(&pb::MemberAddResponse {
            header: Some(context.header(0)),
            member: Some(member),
            members,
        }))
    }))
}

/// Handles `MemberRemove`.
pub(super) fn member_remove(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MemberRemoveRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let change = MemberChange::Remove {
            id: MemberId(request.id),
        };
        let (_, members) = change_members(&context, &call, change).await?;
        Ok(context.encode(&pb::MemberRemoveResponse {
            header: Some(context.header(0)),
            members,
        }))
    }))
}

/// Handles `MemberUpdate`, which changes the peer URLs of a member.
pub(super) fn member_update(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MemberUpdateRequest = decode(body)?;
    // Differs from etcd: etcd accepts any URL. Its other members then crash when they apply the change, and at every
    // later start.
    let peer_urls = parse_peer_urls(&request.peer_ur_ls).ok_or(Status::MEMBER_BAD_URLS)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        let change = MemberChange::Update {
            id: MemberId(request.id),
            peer_urls,
        };
        let (_, members) = change_members(&context, &call, change).await?;
        Ok(context.encode(&pb::MemberUpdateResponse {
            header: Some(context.header(0)),
            members,
        }))
    }))
}

/// Authorizes and replicates a membership change. Returns the id of the changed member and the new list of members.
async fn change_members(
    context: &Context,
    call: &Call,
    change: MemberChange,
) -> Result<(MemberId, Vec<pb::Member>), Status> {
    let identity = context.identity(call).await?;
    context.authorize(&identity, &Operation::MemberChange)?;
    reject_urls_in_use(context, &change).await?;
    let submit = |token| Submission::ChangeMembers { token, change };
    match context.raft_client.submit(submit).await {
        SubmitResult::Members { id, members } => Ok((id, members)),
        other => Err(unexpected_result_status(other)),
    }
}

/// Probes the peer URLs of an added or updated member, and fails if another member responds there. URLs that are
/// written exactly like those of another member pass, since the raft loop rejects them. So do URLs that cannot be
/// probed.
///
/// Differs from etcd: etcd compares only the text of URLs, and would treat one process as two members.
pub(super) async fn reject_urls_in_use(
    context: &Context,
    change: &MemberChange,
) -> Result<(), Status> {
    let (updated_id, urls) = match change {
        MemberChange::Add { peer_urls, .. } => (None, peer_urls),
        MemberChange::Update { id, peer_urls } => (Some(*id), peer_urls),
        _ => return Ok(()),
    };
    let members = context.handles.view.members();
    let mut other_members = members
        .iter()
        .filter(|member| Some(MemberId(member.id)) != updated_id);
    let shares_url = |member: &pb::Member| member.peer_ur_ls.iter().any(|url| urls.contains(url));
    if other_members.any(shares_url) {
        // The raft loop rejects URLs that are written the same, with etcd's own error.
        return Ok(());
    }
    let Some(client) = &context.options.leader.0 else {
        return Ok(());
    };
    let probe = client.member_at(urls.clone(), updated_id, PEER_URL_PROBE_TIMEOUT);
    let Ok(Some(id)) = probe.await else {
        return Ok(());
    };
    let member = members.iter().find(|member| member.id == id.0);
    let name = member.map_or("", |member| &member.name);
    let status = Status::PEER_URL_EXIST;
    let text = format!("{}: member {name} ({id}) listens there", status.message());
    Err(Status::new(status.code(), text))
}

/// Handles `MemberPromote`. A failed authorization counts as a failed promotion in the metrics.
pub(super) fn member_promote(
    context: &Rc<Context>,
    call: Call,
    body: Bytes,
) -> Result<UnaryResponse, Status> {
    let request: pb::MemberPromoteRequest = decode(body)?;
    let context = context.clone();
    Ok(UnaryResponse::later(async move {
        authorize_promotion(&context, &call)
            .await
            .inspect_err(|error| context.handles.view.promotions().record_failure(error))?;
        let members = promote(&context, &call, MemberId(request.id)).await?;
        Ok(context.encode(&pb::MemberPromoteResponse {
            header: Some(context.header(0)),
            members,
        }))
    }))
}

/// Checks that the caller may change members, and waits a limited time until all committed entries are applied.
async fn authorize_promotion(context: &Context, call: &Call) -> Result<(), Error> {
    let identity = context.resolve_identity(call).await.map_err(Error::Auth)?;
    let no_lease_keys = |_| Vec::new();
    let operation = Operation::MemberChange;
    let authorized = context
        .auth()
        .authorize(&identity, Stage::Door, &operation, no_lease_keys);
    authorized.map_err(Error::Auth)?;
    let caught_up = context.wait_applied_index().await;
    caught_up.map_err(|_| Error::TimeoutWaitApplied)
}

/// Promotes a learner, and returns the new list of members. Forwards the request if another member leads, and repeats
/// it until the timeout if the leader is unavailable.
///
/// Source: etcd v3.7.1 server/etcdserver/server.go PromoteMember.
async fn promote(context: &Context, call: &Call, id: MemberId) -> Result<Vec<pb::Member>, Status> {
    let token = call.metadata.token.as_deref().map(str::to_owned);
    let promoted = run_on_leader(
        context,
        |token| Submission::ChangeMembers {
            token,
            change: MemberChange::Promote { id },
        },
        |outcome| {
            context.handles.view.promotions().record_outcome(&outcome);
            match outcome {
                SubmitResult::Members { members, .. } => Ok(members),
                other => Err(other),
            }
        },
        |client, leader, timeout| client.promote(leader, id, token.clone(), timeout),
        // A promotion is not sent to a new leader while the old one may still respond.
        false,
    );
    promoted.await?.map_err(|error| match error {
        LeaderError::NotFound => Status::MEMBER_NOT_FOUND,
        LeaderError::NotLearner => Status::MEMBER_NOT_LEARNER,
        LeaderError::LearnerNotReady => Status::LEARNER_NOT_READY,
        // The request was repeated until its time was over.
        LeaderError::Unavailable(_) => Status::TIMEOUT,
    })
}

/// Validates peer URLs and returns them as members print them. Returns `None` if the list is empty or a URL is invalid.
///
/// Source: etcd v3.7.1 client/pkg/types/urls.go NewURLs.
fn parse_peer_urls(texts: &[String]) -> Option<Vec<String>> {
    let parse = |text: &String| Some(Url::parse_for_member(text).ok()?.to_string());
    let urls: Vec<String> = texts.iter().map(parse).collect::<Option<_>>()?;
    (!urls.is_empty()).then_some(urls)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_are_checked_as_etcd_does() {
        let check = |texts: &[&str]| {
            parse_peer_urls(&texts.iter().map(|t| (*t).to_owned()).collect::<Vec<_>>())
        };
        let urls = check(&["HTTP://B:2", " http://a:1 ", "unix://x"]).unwrap();
        assert_eq!(urls, ["http://B:2", "http://a:1", "unix://x"]);
        assert!(check(&["https://[::1]:2380"]).is_some());
        assert!(check(&["http://u:p@a:99999?x#y"]).is_some());
        assert!(check(&["unix:///run/a", "unixs://localhost:1"]).is_some());
        for bad in [
            "a:1",
            "ftp://a:1",
            "http://a",
            "http://a:1/",
            "http://{{ip}}:2380",
            "http://a%zz:2380",
            "http://[zz]:2380",
            "http://a:1/x",
            "http://::1:1",
            "http://a:x",
            "unix://{{ip}}",
            "unix://a:x",
            "unix:///a%zz",
            "",
        ] {
            assert!(check(&[bad]).is_none(), "{bad}");
        }
        assert!(check(&[]).is_none());
    }
}
