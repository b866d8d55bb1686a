//! Lines of the audit log for calls, and the warning about a large deletion.
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::Response;
use hyper::http::request::Parts;
use quorate_frontend::{Call, Method};
use quorate_insight::audit::{AuditLog, KEY_BYTES_MAX, Level, Line};
use quorate_insight::text::{common_prefix, escape_start, is_prefix, range_text, shell_word};
use quorate_insight::traffic::{Client, Counts, address_text};
use quorate_proto::etcdserverpb as pb;

use super::call::ObservedCall;
use super::observer::Observer;
use super::request::{Described, ResponseHead, keys_in, target_of};
use crate::service::context::{Context, decode_ref};
use crate::service::credentials::name_of_caller;

/// Number of keys from which a deletion is large. So is one of several keys that leaves no more than it takes.
const LARGE_DELETION_KEYS: u64 = 100;
/// Most lines about large deletions that a thread logs in a second.
const DELETION_LINES_MAX: u64 = 20;
/// Most ranges that such a line names.
const NAMED_RANGES_MAX: usize = 8;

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
    match observed.user.is_empty() {
        // The token may have waited for the log.
        true => name_of_caller(
            observed.context.auth(),
            observed.context.now_ms(),
            &observed.call,
        ),
        false => observed.user.clone(),
    }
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
        target: &target,
        result,
        revision: head.and_then(|head| head.revision),
        deleted: head
            .and(request.deletions.first())
            .map(|_| observed.notes.deleted),
        succeeded,
    };
    log.record(unix_ms, &line);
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
    let is_open = observed.notes.replicated.is_some()
        && ["canceled", "timed out", "deadline"]
            .iter()
            .any(|text| result.contains(text));
    let (count, before) = match (head.and_then(|head| head.revision), observed.found) {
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
    let named = &request.deletions[..request.deletions.len().min(NAMED_RANGES_MAX)];
    let each = |text: &dyn Fn(&[u8], &[u8]) -> String, separator| {
        let texts = named.iter().map(|(key, end)| text(key, end));
        let more = (named.len() < request.deletions.len()).then(|| "…".to_owned());
        Vec::from_iter(texts.chain(more)).join(separator)
    };
    tracing::warn!(
        user = user_of(observed),
        remote = address_text(observed.call.origin().remote),
        range = each(&|key, end| range_text(key, end, KEY_BYTES_MAX), ", "),
        count,
        revision = head.and_then(|head| head.revision),
        undo = each(&|key, end| undo_command(key, end, before), "; "),
        "skipped-lines" = (skipped > 0).then_some(skipped),
        "{}",
        if is_open {
            "a client may have deleted many keys"
        } else {
            "a client has deleted many keys"
        }
    );
}

/// Returns the command that restores a range. If that would reach other keys too, it only lists its changes.
fn undo_command(key: &[u8], end: &[u8], revision: i64) -> String {
    let prefix = common_prefix(key, end);
    let is_exact = is_prefix(key, end) && prefix.len() <= KEY_BYTES_MAX;
    let prefix = &prefix[..prefix.len().min(KEY_BYTES_MAX)];
    let caution = if is_exact { "" } else { " --dry-run" };
    format!(
        "quoratectl rollback {} --to-revision {revision}{caution}",
        shell_word(prefix)
    )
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
    let (level, counts) = match (head.method.is_safe(), path.contains("/v2/keys")) {
        (true, _) => (
            Level::All,
            Counts {
                reads: 1.0,
                ..Counts::default()
            },
        ),
        (false, is_key) => (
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
        log.record((observer.insight.unix_time_ms)(), &line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_changes_nothing_outside_the_deleted_range() {
        for (key, end, command) in [
            ("/a/", "/a0", "'/a/' --to-revision 7"),
            ("\0", "\0", "'' --to-revision 7"),
            ("/m/", "/n2", "'/' --to-revision 7 --dry-run"),
            ("/lock", "", "'/lock' --to-revision 7 --dry-run"),
            ("/m", "\0", "'' --to-revision 7 --dry-run"),
        ] {
            assert_eq!(
                undo_command(key.as_bytes(), end.as_bytes(), 7),
                format!("quoratectl rollback {command}")
            );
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
