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

/// Returns the author of a call's writes, if the member keeps authors. `user` is verified, or else empty.
pub(in crate::service) fn author_of(context: &Context, call: &Call, user: &str) -> Option<Author> {
    let observer = context.observer.as_ref()?;
    if !observer.keeps_statistics && observer.insight.audit.is_none() {
        return None;
    }
    let origin = call.origin();
    let has_client = origin.connection != 0;
    let user = match user {
        _ if !has_client => "",
        "" => call.common_name().unwrap_or_default(),
        user => user,
    };
    Some(Author {
        user: user.to_owned(),
        remote: has_client.then_some(origin.remote),
        method: call.method_name,
    })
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
fn is_open(observed: &ObservedCall, error: &Status) -> bool {
    let is_undecided = matches!(error.code(), Code::Canceled | Code::DeadlineExceeded)
        || UNDECIDED
            .iter()
            .any(|known| known.message() == error.message());
    observed.notes.replicated.is_some() && is_undecided
}

/// Returns the user towards whose limit the line of a call counts. There is no limit if the call may have had an effect, and its
/// user may write some key, or read one if the call only reads. Such a user could fill the log in any case.
fn limited_user(observed: &ObservedCall, level: Level, error: Option<&Status>) -> Option<String> {
    let has_effect = error.is_none_or(|error| is_open(observed, error));
    if has_effect && observed.could_write {
        return None;
    }
    let user = match (observed.method, error) {
        (Method::AuthAuthenticate, None) => decode_ref(&observed.body).map_or_else(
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
    error: Option<&Status>,
    head: Option<ResponseHead>,
    succeeded: Option<bool>,
) {
    let method = observed.method;
    let own = observed.call.insight.map(|own| format!("Insight{own:?}"));
    let target = match (method, head) {
        _ if let Some(own) = observed.call.insight => {
            (rules(own).audit_target)(observed.body.clone())
        }
        (Method::KvTxn | Method::WatchWatch, _) => String::new(),
        _ if !request.ranges.is_empty() => String::new(),
        (Method::LeaseGrant, Some(head)) => format!("ID={:016x}", head.number),
        _ => target_of(method, &observed.body),
    };
    let mut ranges = Vec::from_iter(request.ranges.iter().map(|r| (&r.key, &r.end)));
    ranges.dedup();
    let named = ranges.iter().take(KEYS_MAX);
    let line = Line {
        user: &user_of(observed),
        address: &address_text(observed.call.origin().remote),
        method: own.as_deref().unwrap_or(method.name()),
        keys: &Vec::from_iter(named.map(|(key, end)| range_text(key, end, KEY_BYTES_MAX))),
        more_keys: ranges.len().saturating_sub(KEYS_MAX),
        target: &target,
        result: &escape_start(
            error.map_or("ok", Status::message).as_bytes(),
            NAMED_BYTES_MAX,
        ),
        header_revision: head.and_then(|head| head.revision),
        deleted: head.filter(|_| request.has_deletion).map(|_| 0),
        succeeded,
        ..Line::default()
    };
    match limited_user(observed, request.level, error) {
        Some(user) => log.record_limited(unix_ms, &user, &line),
        None => log.record(unix_ms, &line),
    }
}
