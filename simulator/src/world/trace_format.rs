//! Texts of the trace for requests, messages, events and log events.
use std::fmt::Write as _;

use quorate_core::{DowngradeAction, LogEvent, MemberChange, MemberChangeKind, Submission};
use quorate_proto::MemberId;
use quorate_proto::raftpb::Message;

use super::Event;
use crate::model::tag_of;

/// Describes a request to a member.
pub(super) fn format_submission(submission: &Submission) -> String {
    match submission {
        Submission::Propose(proposal) => {
            let mark = proposal.raw.as_ref().and_then(|bytes| tag_of(bytes));
            let mark = mark.map_or_else(String::new, |mark| format!(", mark {mark}"));
            format!("replicate {:?}{mark}", proposal.request)
        }
        Submission::ReadIndex { .. } => "make sure that a read misses nothing".to_owned(),
        Submission::LeaseRenew { id, .. } => format!("renew lease {}", id.0),
        Submission::LeaseTimeToLive { id, keys, .. } => {
            let keys = if *keys { ", and its keys" } else { "" };
            format!("say how long lease {} lasts{keys}", id.0)
        }
        Submission::LeaseLeases { .. } => "list all leases".to_owned(),
        Submission::LeaseKeys { id: Some(id), .. } => format!("list the keys of lease {}", id.0),
        Submission::LeaseKeys { id: None, .. } => "list the keys of all leases".to_owned(),
        Submission::ChangeMembers { change, .. } => format_change(change),
        Submission::Downgrade {
            action, version, ..
        } => match action {
            DowngradeAction::Validate => format!("say whether a downgrade to {version} may begin"),
            DowngradeAction::Enable => format!("begin a downgrade to {version}"),
            DowngradeAction::Cancel => "end the downgrade".to_owned(),
        },
        Submission::Digest { index, .. } => format!("give its digest at entry {index}"),
        Submission::MoveLeader { target, .. } => format!("let member {target} lead"),
        Submission::Cancel { token } => format!("forget request {}", token.0),
    }
}

fn format_change(change: &MemberChange) -> String {
    match change {
        MemberChange::Add {
            peer_urls,
            is_learner,
        } => {
            let what = if *is_learner { "learner" } else { "voter" };
            format!("add a {what} at {}", peer_urls.join(", "))
        }
        MemberChange::Remove { id } => format!("remove member {id}"),
        MemberChange::Update { id, peer_urls } => {
            format!("note that member {id} is at {}", peer_urls.join(", "))
        }
        MemberChange::Promote { id } => format!("let learner {id} vote"),
    }
}

/// Describes a message briefly.
pub(super) fn format_message(message: &Message) -> String {
    let mut text = message.r#type().as_str_name().to_owned();
    let mut add = |name: &str, value: u64| {
        if value > 0 {
            // Writing to a string never fails.
            let _ = write!(text, ", {name} {value}");
        }
    };
    add("term", message.term.unwrap_or(0));
    add("index", message.index.unwrap_or(0));
    add("term there", message.log_term.unwrap_or(0));
    add("entries", message.entries.len() as u64);
    add("commit", message.commit.unwrap_or(0));
    add(
        "refused, last",
        u64::from(message.reject == Some(true)) * message.reject_hint.unwrap_or(0).max(1),
    );
    text
}

/// Describes an event as an action of its member.
pub(super) fn format_event(event: &Event) -> String {
    let text = match event {
        Event::Deliver(delivery) => {
            let message = format_message(&delivery.message);
            return format!("hears from m{}: {message}", delivery.from);
        }
        Event::SnapshotChunk { number, .. } => {
            return format!("receives a piece of state {number}");
        }
        Event::SnapshotSent { to, ok } => {
            let has = if *ok { "has" } else { "has not" };
            return format!("hears that its snapshot {has} reached member {to}");
        }
        Event::Gone(id) => return format!("is refused by member {id}"),
        Event::Unreachable(id) => return format!("hears that member {id} cannot be reached"),
        Event::Fatal(why) => return format!("is to end: {why}"),
        Event::MemberList(list) => return format!("hears who the members are from {}", list.from),
        Event::Fault(kind) => return format!("meets a fault: {}", kind.name()),
        Event::Alarm(alarm) => return format!("hears alarm {alarm}"),
        Event::Compare(step) => return format!("compares members: {:?}", step.task),
        Event::MemberQuotas(_) => "hears the quotas of others",
        Event::Inquire(_) => "waits for its first start",
        Event::Decide(_) => "decides how to start",
        Event::Introduce(id) => return format!("exchanges summaries with {id}"),
        Event::Rejoin(_) => "goes on with a rejoin",
        Event::Tick => "hears its clock tick",
        Event::Inbox => "reads what it is asked",
        Event::WriteLog => "writes its log",
        Event::Flush => "flushes its database",
        Event::LongWrite => "finishes a long write",
        Event::Compact => "compacts some of its history",
        Event::ReadLog => "reads its log for a follower",
        Event::List => "finishes a long list",
        Event::ReadFeed => "has its feed read",
        Event::Defragment => "defragments some of its database",
        Event::SaveSnapshot => "saves a snapshot of its log",
        Event::PrepareSegment => "prepares a log segment",
        Event::InstallSnapshot => "begins to install a snapshot",
        Event::Watch => "looks for news for its watchers",
        Event::MemberVersions => "hears the versions of others",
        Event::RemovalNotice => "hears that it is removed",
        Event::Start => "is to start",
        Event::ReplaceWithOlder => "is to give way to an older version",
        Event::Kill => "is to be killed",
        Event::Operator => "hears from the operator",
    };
    text.to_owned()
}

/// Describes an event for the log of a member.
pub(super) fn format_log_event(event: &LogEvent) -> String {
    match event {
        LogEvent::BecameLeader { term } => format!("leads in term {term}"),
        LogEvent::LeaderChanged {
            before,
            leader,
            term,
        } => {
            let who = match leader {
                0 => "nobody".to_owned(),
                id => format!("member {}", MemberId(*id)),
            };
            let before = match before {
                0 => String::new(),
                id => format!("; member {} led before", MemberId(*id)),
            };
            format!("sees {who} lead in term {term}{before}")
        }
        LogEvent::ElectionAdvanced { ticks, links } => {
            format!("brings its first election forward by {ticks} ticks; active links: {links}")
        }
        LogEvent::TransferStarted { to } => {
            format!("begins to hand over to member {}", MemberId(*to))
        }
        LogEvent::TransferFinished { to, took_ms } => {
            let to = MemberId(*to);
            format!("has handed over to member {to} in {took_ms} ms")
        }
        LogEvent::SlowDisk { to } => {
            let to = MemberId(*to);
            format!("hands over to member {to}, since its own disk is slow")
        }
        LogEvent::HandsOverToLeave { to } => {
            let to = MemberId(*to);
            format!("hands over to member {to}, since it is to be removed")
        }
        LogEvent::LateHeartbeat { exceeded_ms } => {
            format!("sends its heartbeats {exceeded_ms} ms too late")
        }
        LogEvent::ReadIndexLate {
            request_id,
            retry_ms,
        } => format!("has no answer to read {request_id} yet; asks again, and in {retry_ms} ms"),
        LogEvent::ReadIndexTimedOut => "gives up reads that have waited too long".to_owned(),
        LogEvent::MessageRefused { from, why } => {
            format!("refuses a message of member {}: {why}", MemberId(*from))
        }
        other => format_membership_event(other),
    }
}

/// Describes a log event about members and versions, and leaves all others to `format_maintenance_event`.
fn format_membership_event(event: &LogEvent) -> String {
    match event {
        LogEvent::Published => "has told the cluster about itself".to_owned(),
        LogEvent::MemberChanged {
            kind,
            id,
            urls,
            is_learner,
        } => {
            let what = if *is_learner { "learner" } else { "voter" };
            let id = MemberId(*id);
            let urls = urls.join(", ");
            match kind {
                MemberChangeKind::Added => format!("adds {what} {id} at {urls}"),
                MemberChangeKind::Promoted => format!("lets learner {id} vote"),
                MemberChangeKind::Removed => format!("removes {what} {id}"),
                MemberChangeKind::Updated => format!("notes that {what} {id} is at {urls}"),
            }
        }
        LogEvent::ChangeApplied { kind, id } => {
            format!("has applied {kind} for member {}, as asked", MemberId(*id))
        }
        LogEvent::ChangeRejected {
            change,
            lacks_started,
            voters,
            started,
            connected,
            ..
        } => {
            let change = format_change(change);
            match lacks_started {
                true => {
                    format!("does not {change}: too few voters have started, {started} of {voters}")
                }
                false => format!("does not {change}: too few voters are connected, {connected}"),
            }
        }
        LogEvent::LearnerBehind { matched, leader } => {
            format!("does not let a learner vote yet: it has entry {matched}, its leader {leader}")
        }
        LogEvent::ConfigurationChanged { voters, learners } => {
            let voters = format_ids(voters);
            let learners = format_ids(learners);
            format!("has these voters now: {voters}; learners: {learners}")
        }
        LogEvent::ConfigurationRefused(why) => format!("refuses a change of members: {why}"),
        LogEvent::VersionProposed { before, version } => {
            let before = or_none(before);
            format!("wants the cluster's version to be {version}; before: {before}")
        }
        LogEvent::VersionUpdated(version) => format!("has set the cluster's version to {version}"),
        LogEvent::VersionNotUpdated(why) => format!("has not set the cluster's version: {why}"),
        LogEvent::ClusterVersion { before, version } => {
            let before = or_none(before);
            format!("notes that the cluster's version is {version}; before: {before}")
        }
        LogEvent::StorageVersion { before, version } => {
            let before = or_none(before);
            let version = or_none(version);
            format!("sets its storage version to {version}; before: {before}")
        }
        LogEvent::StorageVersionKept { version, needed } => {
            let version = or_none(version);
            format!("cannot set its storage version to {version} yet: its log needs {needed}")
        }
        LogEvent::Downgraded(version) => format!("sees that all members run version {version}"),
        other => format_maintenance_event(other),
    }
}

/// Describes a log event about stored data, or an unknown one.
fn format_maintenance_event(event: &LogEvent) -> String {
    match event {
        LogEvent::SnapshotTriggered {
            index,
            before,
            is_forced,
        } => {
            let early = if *is_forced { ", before its time" } else { "" };
            format!("begins snapshot {index}{early}; the last one was {before}")
        }
        LogEvent::SnapshotSaved { index } => format!("has saved snapshot {index}"),
        LogEvent::SnapshotInstalled {
            index,
            applied_before,
        } => {
            format!("has installed snapshot {index}; {applied_before} entries were applied before")
        }
        LogEvent::QuotaExceeded => "is asked to put more than its quota allows".to_owned(),
        LogEvent::SpaceFreed { id } => format!("ends the NOSPACE alarm of {id:x}"),
        LogEvent::AutoCompactionStarted { revision } => {
            format!("begins to compact by itself at revision {revision}")
        }
        LogEvent::AutoCompacted { revision, took_ms } => {
            format!("has compacted by itself at revision {revision} in {took_ms} ms")
        }
        LogEvent::AutoCompactionFailed {
            revision,
            retry_ms,
            error,
        } => format!(
            "cannot compact by itself at revision {revision}, tries again in {retry_ms} ms: {error}"
        ),
        LogEvent::SlowApply {
            took_ns,
            expected_ns,
            request,
            error,
        } => {
            let error = error
                .as_ref()
                .map_or_else(String::new, |e| format!(": {e}"));
            format!("takes {took_ns} ns, more than {expected_ns}, to apply {request}{error}")
        }
        LogEvent::FailedApply {
            took_ns,
            request,
            error,
        } => format!("cannot apply {request}, after {took_ns} ns: {error}"),
        LogEvent::LeasesExpired { count } => format!("ends leases that nobody renewed: {count}"),
        // The enum may get new variants.
        other => format!("says {other:?}"),
    }
}

fn or_none(text: &str) -> &str {
    if text.is_empty() { "none" } else { text }
}

fn format_ids(ids: &[u64]) -> String {
    let ids: Vec<_> = ids.iter().map(|id| MemberId(*id).to_string()).collect();
    or_none(&ids.join(", ")).to_owned()
}

#[cfg(test)]
mod tests {
    use quorate_auth::Identity;
    use quorate_core::{Proposal, Request, Token};
    use quorate_proto::etcdserverpb::LeaseRevokeRequest;

    use super::*;
    use crate::model::tagged;

    #[test]
    fn requests_are_printed_with_their_tags() {
        let revoke = LeaseRevokeRequest { id: 5 };
        let proposal = Submission::Propose(Proposal {
            token: Token(1),
            raw: Some(tagged(&revoke, 22)),
            request: Request::LeaseRevoke(revoke),
            identity: Identity::NONE,
            added_bytes: 0,
        });
        let text = "replicate LeaseRevoke(LeaseRevokeRequest { id: 5 }), mark 22";
        assert_eq!(format_submission(&proposal), text);
        let target = MemberId(0xab);
        let token = Token(2);
        let lead = Submission::MoveLeader { token, target };
        assert_eq!(format_submission(&lead), "let member ab lead");
    }

    #[test]
    fn events_are_printed_as_readable_text() {
        assert_eq!(format_event(&Event::WriteLog), "writes its log");
        let to = MemberId(0xab);
        let ok = false;
        let text = "hears that its snapshot has not reached member ab";
        assert_eq!(format_event(&Event::SnapshotSent { to, ok }), text);
        let installed = LogEvent::SnapshotInstalled {
            index: 370,
            applied_before: 282,
        };
        let text = "has installed snapshot 370; 282 entries were applied before";
        assert_eq!(format_log_event(&installed), text);
        let changed = LogEvent::ConfigurationChanged {
            voters: vec![1, 0xab],
            learners: Vec::new(),
        };
        let text = "has these voters now: 1, ab; learners: none";
        assert_eq!(format_log_event(&changed), text);
    }
}
