//! Lines of the audit log for calls, and the warning about a large deletion.
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::http::request::Parts;
use hyper::{Response, StatusCode};
use quorate_auth::{Access, KeyRange};
use quorate_frontend::{Call, Method};
use quorate_insight::audit::{AuditLog, KEY_BYTES_MAX, Level, Line};
use quorate_insight::text::{common_prefix, escape_start, range_text, rollback_command};
use quorate_insight::traffic::{Client, Counts, address_text};
use quorate_proto::etcdserverpb as pb;

use super::call::ObservedCall;
use super::observer::Observer;
use super::request::{Described, ResponseHead, keys_in, target_of};
use crate::service::context::{Context, decode_ref};
use crate::service::credentials::{name_of_caller, verified_user};

/// Number of keys from which a deletion is large. So is one of several keys that leaves no more than it takes.
const LARGE_DELETION_KEYS: u64 = 100;
/// Most lines about large deletions that a thread logs in a second.
const DELETION_LINES_MAX: u64 = 20;
/// Most ranges that such a line names, and most bytes of each key in it.
const NAMED_RANGES_MAX: usize = 8;
const NAMED_BYTES_MAX: usize = 256;

/// Limit of the lines about large deletions.
#[derive(Default)]
pub(super) struct DeletionLines {
    /// Start of the current second, and the lines in it.
    second: Option<(Instant, u64)>,
    skipped: u64,
}

impl DeletionLines {
    /// Returns the number of lines that were skipped since the last one, if another one may be logged.
    fn admit(&mut self, now: Instant) -> Option<u64> {
        self.second
            .take_if(|(begun, _)| now - *begun >= Duration::from_secs(1));
        let (_, lines) = self.second.get_or_insert((now, 0));
        *lines += 1;
        if *lines > DELETION_LINES_MAX {
            self.skipped += 1;
            return None;
        }
        Some(std::mem::take(&mut self.skipped))
    }
}

fn user_of(observed: &ObservedCall) -> String {
    let context = &observed.context;
    let name = match observed.user.is_empty() {
        // The token may have waited for the log.
        true => &name_of_caller(context.auth(), context.now_ms(), &observed.call),
        false => &observed.user,
    };
    escape_start(name.as_bytes(), NAMED_BYTES_MAX)
}

/// Returns true if a call has failed, but may be applied all the same.
fn is_open(observed: &ObservedCall, result: &str) -> bool {
    observed.notes.replicated.is_some()
        && [
            "canceled",
            "timed out",
            "deadline",
            "leader changed",
            "stopped",
        ]
        .iter()
        .any(|text| result.contains(text))
}

/// Returns the user towards whose limit the line of a call counts. There is no limit if the call may have had an effect, and its
/// user may write some key, or read one if the call only reads. Such a user could fill the log in any case.
fn limited_user(observed: &ObservedCall, level: Level, result: &str) -> Option<String> {
    let has_effect = result == "ok" || is_open(observed, result);
    if has_effect && observed.could_write {
        return None;
    }
    let user = match (observed.method, result) {
        (Method::AuthAuthenticate, "ok") => decode_ref(&observed.body).map_or_else(
            |_| String::new(),
            |login: pb::AuthenticateRequest| login.name,
        ),
        _ => verified_user(&observed.context, &observed.call),
    };
    let auth = observed.context.auth();
    let has_rights = has_effect && auth.has_any_permission(&user, level != Level::All);
    (!has_rights).then(|| escape_start(user.as_bytes(), NAMED_BYTES_MAX))
}

pub(super) fn write_line(
    log: &AuditLog,
    unix_ms: u64,
    observed: &ObservedCall,
    request: &Described,
    (result, head, succeeded): (&str, Option<ResponseHead>, Option<bool>),
) {
    let (method, own) = (
        observed.method,
        observed.call.insight.map(|own| format!("Insight{own:?}")),
    );
    let target = match (method, head) {
        _ if own.is_some() => prost::Message::decode(observed.body.clone()).map_or_else(
            |_| String::new(),
            |json: Bytes| escape_start(&json, KEY_BYTES_MAX),
        ),
        (Method::KvTxn | Method::WatchWatch, _) => String::new(),
        _ if !request.ranges.is_empty() => String::new(),
        (Method::LeaseGrant, Some(head)) => format!("ID={:x}", head.number),
        _ => target_of(method, &observed.body),
    };
    let line = Line {
        user: &user_of(observed),
        address: &address_text(observed.call.origin().remote),
        method: own.as_deref().unwrap_or(method.name()),
        keys: &Vec::from_iter(
            request
                .ranges
                .iter()
                .map(|(key, end)| range_text(key, end, KEY_BYTES_MAX)),
        ),
        more_keys: request.more_ranges,
        target: &target,
        result: &escape_start(result.as_bytes(), NAMED_BYTES_MAX),
        revision: head.and_then(|head| head.revision),
        deleted: head
            .filter(|_| request.has_deletion)
            .map(|_| observed.notes.deleted),
        succeeded,
    };
    match limited_user(observed, request.level, result) {
        Some(user) => log.record_limited(unix_ms, &user, &line),
        None => log.record(unix_ms, &line),
    }
}

/// Returns the number of keys that a request for the deletion of a range would delete now, and the revision.
pub(super) fn keys_to_delete(context: &Context, body: &Bytes) -> Option<(u64, i64)> {
    let request = decode_ref(body)
        .ok()
        .filter(|request: &pb::DeleteRangeRequest| !request.range_end.is_empty())?;
    let revision = context.reader().current_revision();
    Some((keys_in(context, &request.key, &request.range_end), revision))
}

/// Logs a deletion if it is large. One whose client has not waited for the result may be applied all the same.
pub(super) fn log_deletion(
    observer: &Observer,
    observed: &ObservedCall,
    request: &Described,
    (result, head): (&str, Option<ResponseHead>),
) {
    // Writes are authorized when they are applied, so that of anybody can be left open.
    let is_open = is_open(observed, result) && may_delete(observed, request);
    let revision = head.and_then(|head| head.revision);
    let (count, before) = match (revision, observed.found) {
        (Some(revision), _) => (observed.notes.deleted, revision - 1),
        (None, Some(found)) if is_open => found,
        (None, _) => return,
    };
    let is_large = count >= LARGE_DELETION_KEYS
        || count > 1 && count >= observed.context.reader().keys_total() as u64;
    if !is_large || request.deletions.is_empty() {
        return;
    }
    let Some(skipped) = observer.deletion_lines.borrow_mut().admit(Instant::now()) else {
        return;
    };
    let named = request.deletions.iter().take(NAMED_RANGES_MAX);
    let named = named.map(|(key, end)| range_text(key, end, NAMED_BYTES_MAX));
    let more = (request.deletions.len() > NAMED_RANGES_MAX).then(|| "…".to_owned());
    tracing::warn!(
        user = user_of(observed),
        remote = address_text(observed.call.origin().remote),
        range = Vec::from_iter(named.chain(more)).join(", "),
        count,
        revision,
        undo = undo_command(&request.deletions, before, revision),
        "skipped-lines" = (skipped > 0).then_some(skipped),
        "{}",
        if is_open {
            "a client may have deleted many keys"
        } else {
            "a client has deleted many keys"
        }
    );
}

/// Returns true if the caller has the permission for the deletions of its request.
fn may_delete(observed: &ObservedCall, request: &Described) -> bool {
    let (context, ranges) = (&observed.context, request.deletions.iter());
    let accesses = ranges.map(|(key, range_end)| Access::Write(KeyRange { key, range_end }));
    let (auth, user) = (context.auth(), verified_user(context, &observed.call));
    let identity = auth.identity_of_common_name(&user);
    auth.authorize_accesses(&identity, &Vec::from_iter(accesses), |_| Vec::new())
        .is_ok()
}

/// Returns the command that undoes the revision of a deletion. Its prefix covers all ranges, and only spares it from reading other
/// keys. If the revision is unknown, the command lists the changes since the one `before`.
fn undo_command(ranges: &[(Bytes, Bytes)], before: i64, revision: Option<i64>) -> String {
    let prefixes = ranges.iter().map(|(key, end)| common_prefix(key, end));
    let prefix = prefixes
        .reduce(|all, one| &all[..all.iter().zip(one).take_while(|(a, b)| a == b).count()])
        .unwrap_or_default();
    let command = rollback_command(&prefix[..prefix.len().min(NAMED_BYTES_MAX)]);
    match revision {
        Some(revision) => format!("{command} --to-revision {before} --until-revision {revision}"),
        None => format!("{command} --to-revision {before} --dry-run"),
    }
}

/// Counts and audits a request of the v2 API. `user` returns the name that it claims.
pub(in crate::service) fn observe_v2<B>(
    context: &Context,
    call: &Call,
    user: impl Fn() -> Option<String>,
    head: &Parts,
    response: &Response<B>,
) {
    let Some(observer) = context.observer.get() else {
        return;
    };
    let (path, remote) = (head.uri.path(), call.origin().remote);
    let is_key = path.trim_start_matches('/').starts_with("v2/keys");
    let (level, counts) = match head.method.is_safe() {
        true => (
            Level::All,
            Counts {
                reads: 1.0,
                ..Counts::default()
            },
        ),
        false => (
            if is_key { Level::Writes } else { Level::Admin },
            Counts {
                writes: 1.0,
                ..Counts::default()
            },
        ),
    };
    let user = || {
        user()
            .or_else(|| call.common_name().map(str::to_owned))
            .unwrap_or_default()
    };
    if let Some(weight) = observer.weigh(Instant::now(), &counts) {
        observer.record(
            Client::new(&user(), remote, call.library()),
            &[(path, "")],
            &counts,
            weight,
        );
    }
    if let Some(log) = observer
        .insight
        .audit
        .as_ref()
        .filter(|log| level <= log.level)
    {
        let (status, index) = (response.status(), response.headers().get("x-etcd-index"));
        let line = Line {
            user: &escape_start(user().as_bytes(), KEY_BYTES_MAX),
            address: &address_text(remote),
            method: &format!("v2 {}", head.method),
            keys: &[escape_start(path.as_bytes(), KEY_BYTES_MAX)],
            result: if status.is_success() {
                "ok"
            } else {
                status.as_str()
            },
            revision: index.and_then(|index| index.to_str().ok()?.parse().ok()),
            ..Line::default()
        };
        // The cluster fails only after the request was authorized. Statistics and lists of members need no right.
        let is_authorized = status.is_success() || status == StatusCode::INTERNAL_SERVER_ERROR;
        let unix_ms = (observer.insight.unix_time_ms)();
        let is_account = ["/v2/auth/users", "/v2/auth/roles"]
            .iter()
            .any(|start| path.starts_with(start));
        match is_authorized && (is_key || is_account || level == Level::Admin) {
            true => log.record(unix_ms, &line),
            false => log.record_limited(unix_ms, "", &line),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_names_one_revision_and_a_prefix_of_all_ranges() {
        for (ranges, prefix) in [
            (&[("/a/", "/a0")][..], "'/a/'"),
            (&[("\0", "\0")], "''"),
            (&[("/m/", "/n2")], "'/'"),
            (&[("/a/b/", "/a/b0"), ("/a/lock", "")], "'/a/'"),
        ] {
            let ranges = Vec::from_iter(
                ranges
                    .iter()
                    .map(|(key, end)| (Bytes::from(*key), Bytes::from(*end))),
            );
            let start = format!("quoratectl rollback {prefix} --to-revision 7");
            assert_eq!(
                undo_command(&ranges, 7, Some(8)),
                format!("{start} --until-revision 8")
            );
            assert_eq!(undo_command(&ranges, 7, None), format!("{start} --dry-run"));
        }
    }

    #[test]
    fn next_line_counts_those_beyond_the_limit() {
        let (mut lines, now) = (DeletionLines::default(), Instant::now());
        let admitted = (0..DELETION_LINES_MAX + 3).filter_map(|_| lines.admit(now));
        assert_eq!(admitted.count() as u64, DELETION_LINES_MAX);
        assert_eq!(lines.admit(now + Duration::from_secs(1)), Some(3));
    }
}
