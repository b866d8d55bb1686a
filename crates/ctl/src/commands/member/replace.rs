//! The command `member replace`. Its steps follow from the list of members, so a second run goes on where the first has ended.

use std::time::Duration;

use futures_util::future::join_all;
use prost::Message;
use quorate_client::{CallError, RetryPolicy};
use quorate_core::{ReplacementStep as Step, replacement_steps};
use quorate_proto::etcdserverpb as pb;
use tokio::time::{Instant, sleep};

use super::{PEER_URLS, member_id, member_list, new_member_settings, peer_urls};
use crate::cli::block_on;
use crate::cli::command::Command;
use crate::cli::flags::Flag;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::metrics::fetch_metrics;
use crate::shared::endpoints::client_for_endpoint;
use crate::shared::prompt::Prompt;
use crate::terminal::{print, print_error};

const DRY_RUN: Flag<bool> = Flag::new("dry-run", "print the steps without running them");
const YES: Flag<bool> = Flag::new("yes", "skip the confirmation prompt");

pub(crate) const COMMAND: Command = Command::new(
    "replace <memberID> [options]",
    "Replaces a member with a new one; safe to retry",
    |call| block_on(replace(call)),
)
.flags(&[&DRY_RUN, &PEER_URLS, &YES])
.unabbreviated();

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a change is retried that the cluster refuses because of recent connections or an election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
const TRANSIENT_REFUSALS: [&str; 4] = [
    "etcdserver: unhealthy cluster",
    "etcdserver: can only promote a learner member which is in sync with leader",
    "etcdserver: no leader",
    "etcdserver: leader changed",
];

fn describe(step: Step) -> &'static str {
    match step {
        Step::Add => "add the new member as a learner",
        Step::Promote => "wait for the new member to start and catch up, then promote it",
        Step::Remove => "remove the old member, transferring leadership first if needed",
    }
}

/// Runs `member replace`: prints the remaining steps, asks for confirmation if anything looks unintended, and runs them.
async fn replace(invocation: Invocation) -> Outcome {
    let id = member_id(&invocation)?;
    let urls = peer_urls(&invocation)?;
    let mut ctx = invocation.connect().await?;
    // The client is created again without warnings, because refusals are expected here and this command reports them
    // itself.
    ctx.settings.warn = |_| {};
    ctx.client = quorate_client::Client::new(ctx.settings.clone()).await?;
    let members = list(&ctx).await?;
    let has_url = |member: &&pb::Member| member.peer_ur_ls.iter().any(|url| urls.contains(url));
    let old = members.iter().find(|member| member.id == id);
    let new = members
        .iter()
        .filter(|member| member.id != id)
        .find(has_url);
    let is_alive = match old {
        Some(old) => status_of(&ctx, old).await.is_some(),
        None => false,
    };
    if is_alive && old.as_ref().is_some_and(has_url) {
        return Err(Failure::error(
            "the old member is still running at these peer URLs; stop it first",
        ));
    }
    let steps = replacement_steps(old, is_alive, new);
    for (number, step) in (1..).zip(&steps) {
        print(format!("{number}. {}\n", describe(*step)).as_bytes());
    }
    let mut warnings = Vec::from_iter(warning_about_pair(&ctx, id, old, new).await);
    if old.is_some() && !is_alive && is_active_peer(&ctx, id).await {
        warnings.push(format!("Member {id:x} is unreachable from here but still connected to the cluster. It would be removed first."));
    }
    if new.is_none() && members.iter().any(|m| m.is_learner && m.id != id) {
        warnings.push(
            "The cluster already has a learner. Adding another fails unless --max-learners allows it."
                .to_owned(),
        );
    }
    if ctx.flags.get(&DRY_RUN) {
        warnings.iter().for_each(|warning| print_error(warning));
        return Ok(());
    }
    if !warnings.is_empty() {
        Prompt::default()
            .confirm(&ctx.flags, &format!("{} Continue?", warnings.join(" ")))
            .await?;
    }
    let mut new_id = new.map_or(0, |new| new.id);
    // The new member takes over the name of an old one that no longer runs.
    let name = match old {
        Some(old) if !is_alive && !old.name.is_empty() => Some(old.name.as_str()),
        _ => None,
    };
    for step in steps {
        match step {
            Step::Add => new_id = add(&ctx, &urls, name).await?,
            Step::Promote => promote(&ctx, new_id).await?,
            Step::Remove => remove(&ctx, id, new_id).await?,
        }
    }
    print(format!("Member {id:x} was replaced by {new_id:x}\n").as_bytes());
    Ok(())
}

/// Returns a warning if the old and the new member are in a state that an interrupted run may leave, but that may also
/// mean a mistyped ID or URL.
async fn warning_about_pair(
    ctx: &Connected,
    id: u64,
    old: Option<&pb::Member>,
    new: Option<&pb::Member>,
) -> Option<String> {
    match (old, new) {
        (None, None) => Some(format!("There is no member {id:x}.")),
        (Some(_), Some(new)) if !new.is_learner => {
            Some(format!("Voter {:x} already uses these peer URLs.", new.id))
        }
        (None, Some(new)) if new.is_learner && !new.client_ur_ls.is_empty() => {
            // The new member may be a read replica, which is meant to stay a learner. Other learners refuse this call.
            let request = pb::MemberListRequest { linearizable: true };
            let list: Result<pb::MemberListResponse, _> =
                call_member(ctx, new, "Cluster/MemberList", request).await;
            list.ok()
                .map(|_| format!("The read replica {:x} would become a voter.", new.id))
        }
        _ => None,
    }
}

/// Returns true if the metrics of an endpoint show a connection to the member.
async fn is_active_peer(ctx: &Connected, id: u64) -> bool {
    let id = format!("{id:x}");
    let timeout = ctx.flags.get(&COMMAND_TIMEOUT);
    let endpoints = ctx.settings.endpoints.iter();
    let metrics = join_all(endpoints.map(|url| fetch_metrics(&ctx.settings, url, timeout))).await;
    let mut peers = metrics
        .iter()
        .flatten()
        .flat_map(|m| m.series("etcd_network_active_peers"));
    peers.any(|(labels, count)| labels.last() == Some(&id.as_str()) && count > 0.0)
}

/// Adds a learner with the peer URLs `urls`, prints the settings for starting it, and returns its ID. The settings call
/// it `name`, or by its ID if that is `None`.
async fn add(ctx: &Connected, urls: &[String], name: Option<&str>) -> Outcome<u64> {
    let request = pb::MemberAddRequest {
        peer_ur_ls: urls.to_vec(),
        is_learner: true,
    };
    let added: pb::MemberAddResponse = change(ctx, "Cluster/MemberAdd", request).await?;
    let id = added.member.map_or(0, |member| member.id);
    let settings = new_member_settings(ctx, name.unwrap_or(&format!("{id:x}")), &added.members, id);
    print(format!("Added {id:x}. Start it with an empty data directory and either --join or these settings:\n{settings}\n").as_bytes());
    Ok(id)
}

/// Waits until the learner has started and caught up, and promotes it.
async fn promote(ctx: &Connected, id: u64) -> Outcome {
    print_error(&format!(
        "Waiting for {id:x}. If interrupted, run the same command again."
    ));
    // The cluster's commit index in the previous round, which the learner must have applied.
    let mut committed = u64::MAX;
    loop {
        let members = list(ctx).await?;
        let learner = members.iter().find(|member| member.id == id);
        let learner = learner.ok_or_else(|| {
            Failure::error("the new member was removed before it could be promoted")
        })?;
        if !learner.is_learner {
            return Ok(());
        }
        let has_started = !learner.client_ur_ls.is_empty();
        let has_caught_up = match status_of(ctx, learner).await {
            Some(status) => status.raft_applied_index >= committed,
            // Its client port is unreachable, so only the leader's check on promotion applies. That allows a lag of a
            // tenth of the log.
            None => true,
        };
        if has_started && has_caught_up {
            let promoted: Outcome<pb::MemberPromoteResponse> = change(
                ctx,
                "Cluster/MemberPromote",
                pb::MemberPromoteRequest { id },
            )
            .await;
            let Err(failure) = promoted else {
                return Ok(());
            };
            // A member that was started with `--join` may have promoted itself.
            let is_voter = list(ctx).await?.iter().any(|m| m.id == id && !m.is_learner);
            return if is_voter { Ok(()) } else { Err(failure) };
        }
        let status: pb::StatusResponse =
            change(ctx, "Maintenance/Status", pb::StatusRequest::default()).await?;
        committed = status.raft_index;
        sleep(POLL_INTERVAL).await;
    }
}

/// Removes the member `id`. If it leads, first transfers the leadership to `successor`, or else to another voter.
async fn remove(ctx: &Connected, id: u64, successor: u64) -> Outcome {
    let members = list(ctx).await?;
    let other_voters = members
        .iter()
        .filter(|member| member.id != id && !member.is_learner);
    // `true` sorts last, so this picks the successor if it is a voter.
    let transferee = other_voters.max_by_key(|member| member.id == successor);
    if let Some(old) = members.iter().find(|member| member.id == id)
        && let Some(status) = status_of(ctx, old).await
        && status.leader == id
        && let Some(transferee) = transferee
    {
        let request = pb::MoveLeaderRequest {
            target_id: transferee.id,
        };
        let moved: Result<pb::MoveLeaderResponse, _> =
            call_member(ctx, old, "Maintenance/MoveLeader", request).await;
        moved?;
    }
    let _: pb::MemberRemoveResponse =
        change(ctx, "Cluster/MemberRemove", pb::MemberRemoveRequest { id }).await?;
    Ok(())
}

async fn list(ctx: &Connected) -> Outcome<Vec<pb::Member>> {
    Ok(member_list(ctx, true).await?.members)
}

/// Calls a method, and retries it for [`RETRY_TIMEOUT`] while the cluster refuses it for a transient reason.
async fn change<Q, A>(ctx: &Connected, method: &str, request: Q) -> Outcome<A>
where
    Q: Message + Clone + 'static,
    A: Message + Default + 'static,
{
    let deadline = Instant::now() + RETRY_TIMEOUT;
    let is_transient = |error: &CallError| TRANSIENT_REFUSALS.iter().any(|text| error.is(text));
    loop {
        let result = ctx
            .client
            .call(method, &request, ctx.deadline(), RetryPolicy::NonRepeatable)
            .await;
        match result {
            Err(error) if is_transient(&error) && Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result.map_err(Failure::from),
        }
    }
}

/// Returns the status from the member's first client URL. Returns `None` if it has no URL, the call fails, or another
/// member responds.
async fn status_of(ctx: &Connected, member: &pb::Member) -> Option<pb::StatusResponse> {
    if member.client_ur_ls.is_empty() {
        return None;
    }
    let status: pb::StatusResponse = call_member(
        ctx,
        member,
        "Maintenance/Status",
        pb::StatusRequest::default(),
    )
    .await
    .ok()?;
    (status.header?.member_id == member.id).then_some(status)
}

/// Calls a method at the first client URL of `member`.
async fn call_member<Q, A>(
    ctx: &Connected,
    member: &pb::Member,
    method: &str,
    request: Q,
) -> Result<A, CallError>
where
    Q: Message + Clone + 'static,
    A: Message + Default + 'static,
{
    let url = member.client_ur_ls.first().map_or("", String::as_str);
    let client = client_for_endpoint(&ctx.settings, url).await?;
    client
        .call(method, &request, ctx.deadline(), RetryPolicy::NonRepeatable)
        .await
}
