//! Lines of the audit log for calls. A call that makes a revision has the line of that revision, which the raft loop writes.
use quorate_core::Author;
use quorate_frontend::{Call, Code, Method, Status};
use quorate_insight::audit::{AuditLog, KEY_BYTES_MAX, KEYS_MAX, Level, Line};
use quorate_insight::text::{escape_start, range_text};
use quorate_insight::traffic::address_text;
use quorate_proto::etcdserverpb as pb;

use super::call::ObservedCall;
use super::request::{Described, ResponseHead, target_of};
use super::table::rules;
use crate::service::context::{Context, decode_ref};
use crate::service::credentials::{name_of_caller, verified_user};

/// Most bytes of a name or an error in a line.
const NAMED_BYTES_MAX: usize = 256;

/// Errors that do not tell whether a proposal is applied. The lock and election services replace their codes.
const UNDECIDED: [Status; 6] = [
    Status::LEADER_CHANGED,
    Status::STOPPED,
    Status::TIMEOUT,
    Status::TIMEOUT_DUE_TO_LEADER_FAIL,
    Status::TIMEOUT_DUE_TO_CONNECTION_LOST,
    Status::TIMEOUT_WAIT_APPLIED_INDEX,
];

/// Returns the author of a call's writes, or `None` if the member keeps neither statistics nor an audit log. `user` is
/// the verified user. If it is empty, the common name of the call's certificate is used.
pub(in crate::service) fn author_of(context: &Context, call: &Call, user: &str) -> Option<Author> {
    let observer = context.observer.as_ref()?;
    if !observer.keeps_statistics && observer.insight.audit.is_none() {
        return None;
    }
    let origin = call.origin();
    // Connection 0 stands for calls that the member makes itself.
    let has_client = origin.connection != 0;
    let user = if !has_client {
        ""
    } else if user.is_empty() {
        call.common_name().unwrap_or_default()
    } else {
        user
    };
    Some(Author {
        user: user.to_owned(),
        remote: has_client.then_some(origin.remote),
        method: call.method_name,
    })
}

/// Returns the escaped user name for the audit line of a call.
fn user_of(observed: &ObservedCall) -> String {
    let context = &observed.context;
    let name = if observed.user.is_empty() {
        // The token may have been unknown at the start of the call, until more of the log was applied.
        &name_of_caller(context.auth(), context.now_ms(), &observed.call)
    } else {
        &observed.user
    };
    escape_start(name.as_bytes(), NAMED_BYTES_MAX)
}

/// Returns true if a call has failed with `error`, but its proposal has reached the raft loop and may still be applied.
fn may_still_apply(observed: &ObservedCall, error: &Status) -> bool {
    let was_proposed = observed.notes.replicated.is_some();
    let has_caller_left = matches!(error.code(), Code::Canceled | Code::DeadlineExceeded);
    let is_undecided = UNDECIDED
        .iter()
        .any(|status| status.message() == error.message());
    was_proposed && (has_caller_left || is_undecided)
}

/// Returns the user towards whose rate limit the line of a call counts, or `None` if the line is not limited.
///
/// There is no limit if the call may have had an effect, and its user may write some key, or read one if the call only
/// reads (`level` is then `Level::All`). Such a user could fill the log in any case. A successful login counts towards
/// the user who has logged in.
fn limited_user(observed: &ObservedCall, level: Level, error: Option<&Status>) -> Option<String> {
    let may_have_effect = match error {
        Some(error) => may_still_apply(observed, error),
        None => true,
    };
    if may_have_effect && observed.could_write {
        return None;
    }
    let is_successful_login = observed.method == Method::AuthAuthenticate && error.is_none();
    let user = if is_successful_login {
        let login = decode_ref::<pb::AuthenticateRequest>(&observed.body);
        login.map(|login| login.name).unwrap_or_default()
    } else {
        verified_user(&observed.context, &observed.call)
    };
    let auth = observed.context.auth();
    let needs_write_permission = level != Level::All;
    if may_have_effect && auth.has_any_permission(&user, needs_write_permission) {
        return None;
    }
    Some(escape_start(user.as_bytes(), NAMED_BYTES_MAX))
}

/// Returns the text that names the target of a call, such as a lease or a user. It is empty for calls that name keys.
fn target_text(observed: &ObservedCall, request: &Described, head: Option<ResponseHead>) -> String {
    if let Some(insight_method) = observed.call.insight {
        let audit_target = rules(insight_method).audit_target;
        return audit_target(observed.body.clone());
    }
    let method = observed.method;
    if matches!(method, Method::KvTxn | Method::WatchWatch) || !request.ranges.is_empty() {
        return String::new();
    }
    match head {
        // The response has the lease ID even if the request has left the choice to the server.
        Some(head) if method == Method::LeaseGrant => format!("ID={:016x}", head.number),
        _ => target_of(method, &observed.body),
    }
}

/// Writes the audit line of a call that has ended, subject to the rate limit of `limited_user`.
///
/// `error` is the status of a failed call, and `head` has the first fields of a successful call's response. `succeeded`
/// tells which branch a transaction has taken.
pub(super) fn write_line(
    log: &AuditLog,
    unix_ms: u64,
    observed: &ObservedCall,
    request: &Described,
    error: Option<&Status>,
    head: Option<ResponseHead>,
    succeeded: Option<bool>,
) {
    let insight_name = observed
        .call
        .insight
        .map(|method| format!("Insight{method:?}"));
    let target = target_text(observed, request, head);
    let mut ranges = Vec::from_iter(request.ranges.iter().map(|range| (&range.key, &range.end)));
    ranges.dedup();
    let keys: Vec<_> = ranges
        .iter()
        .take(KEYS_MAX)
        .map(|(key, end)| range_text(key, end, KEY_BYTES_MAX))
        .collect();
    let result = error.map_or("ok", Status::message);
    // A deletion that removes keys creates a revision, and has the line of that revision instead.
    let has_deleted_nothing = head.is_some() && request.has_deletion;
    let line = Line {
        user: &user_of(observed),
        address: &address_text(observed.call.origin().remote),
        method: insight_name.as_deref().unwrap_or(observed.method.name()),
        keys: &keys,
        more_keys: ranges.len().saturating_sub(KEYS_MAX),
        target: &target,
        result: &escape_start(result.as_bytes(), NAMED_BYTES_MAX),
        header_revision: head.and_then(|head| head.revision),
        deleted: has_deleted_nothing.then_some(0),
        succeeded,
        ..Line::default()
    };
    match limited_user(observed, request.level, error) {
        Some(user) => log.record_limited(unix_ms, &user, &line),
        None => log.record(unix_ms, &line),
    }
}
