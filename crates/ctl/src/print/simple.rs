//! The simple format.

use std::io::Write as _;

use quorate_proto::authpb::{Permission, permission::Type};
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    AlarmResponse, AuthRoleGetResponse, AuthStatusResponse, AuthUserGetResponse,
    DeleteRangeResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseTimeToLiveResponse, PutResponse, RangeResponse, TxnResponse,
};
use quorate_proto::mvccpb::{KeyValue, event::EventType};

use super::{EndpointResult, Health, Printer, WatchOutput};
use crate::range::prefix_end;
use crate::terminal::{escape_name, escape_name_text};

/// Writes a line to a vector, which cannot fail.
macro_rules! line {
    ($out:expr, $($arg:tt)*) => {{
        let _ = writeln!($out, $($arg)*);
    }};
}
pub(super) use line;

/// Writes `bytes` and a line end. If `hex` is true, each byte is written as `\xNN`.
fn bytes_line(bytes: &[u8], hex: bool, out: &mut Vec<u8>) {
    if hex {
        for byte in bytes {
            let _ = write!(out, "\\x{byte:02x}");
        }
    } else {
        out.extend_from_slice(bytes);
    }
    out.push(b'\n');
}

/// Writes the key and the value on a line each, or only the value with `--print-value-only`.
fn key_value(printer: &Printer, kv: &KeyValue, out: &mut Vec<u8>) {
    if !printer.value_only {
        if printer.hex {
            bytes_line(&kv.key, true, out);
        } else {
            bytes_line(&escape_name(&kv.key), false, out);
        }
    }
    bytes_line(&kv.value, printer.hex, out);
}

pub(super) fn put(printer: &Printer, answer: &PutResponse, out: &mut Vec<u8>) {
    line!(out, "OK");
    if let Some(kv) = &answer.prev_kv {
        key_value(printer, kv, out);
    }
}

pub(super) fn range(printer: &Printer, answer: &RangeResponse, out: &mut Vec<u8>) {
    for kv in &answer.kvs {
        key_value(printer, kv, out);
    }
}

pub(super) fn delete(printer: &Printer, answer: &DeleteRangeResponse, out: &mut Vec<u8>) {
    line!(out, "{}", answer.deleted);
    for kv in &answer.prev_kvs {
        key_value(printer, kv, out);
    }
}

pub(super) fn txn(printer: &Printer, answer: &TxnResponse, out: &mut Vec<u8>) {
    line!(
        out,
        "{}",
        if answer.succeeded {
            "SUCCESS"
        } else {
            "FAILURE"
        }
    );
    for op in &answer.responses {
        line!(out, "");
        match &op.response {
            Some(Response::ResponseRange(answer)) => range(printer, answer, out),
            Some(Response::ResponsePut(answer)) => put(printer, answer, out),
            Some(Response::ResponseDeleteRange(answer)) => delete(printer, answer, out),
            Some(Response::ResponseTxn(answer)) => txn(printer, answer, out),
            None => line!(out, "unexpected response"),
        }
    }
}

pub(super) fn watch(printer: &Printer, answer: &WatchOutput, out: &mut Vec<u8>) {
    for event in answer.events.iter().flatten() {
        line!(out, "{}", event_type(event.r#type()));
        if let Some(kv) = &event.prev_kv {
            key_value(printer, kv, out);
        }
        key_value(printer, &event.kv.clone().unwrap_or_default(), out);
    }
}

/// Returns the name of an event type.
pub(crate) fn event_type(kind: EventType) -> &'static str {
    match kind {
        EventType::Put => "PUT",
        EventType::Delete => "DELETE",
    }
}

pub(super) fn lease_grant(answer: &LeaseGrantResponse, out: &mut Vec<u8>) {
    line!(
        out,
        "lease {:016x} granted with TTL({}s)",
        answer.id,
        answer.ttl
    );
}

pub(super) fn lease_keep_alive(answer: &LeaseKeepAliveResponse, out: &mut Vec<u8>) {
    line!(
        out,
        "lease {:016x} keepalived with TTL({})",
        answer.id,
        answer.ttl
    );
}

/// Writes the granted and the remaining TTL of a lease, and its attached keys if `keys` is true. For an expired lease,
/// writes only that it has expired.
pub(super) fn lease_time_to_live(answer: &LeaseTimeToLiveResponse, keys: bool, out: &mut Vec<u8>) {
    // A server reports a lease that does not exist with these two values.
    if answer.granted_ttl == 0 && answer.ttl == -1 {
        line!(out, "lease {:016x} already expired", answer.id);
        return;
    }
    let _ = write!(
        out,
        "lease {:016x} granted with TTL({}s), remaining({}s)",
        answer.id, answer.granted_ttl, answer.ttl
    );
    if keys {
        let keys: Vec<_> = answer.keys.iter().map(|key| escape_name(key)).collect();
        out.extend_from_slice(b", attached keys([");
        out.extend_from_slice(&keys.join(&b' '));
        out.extend_from_slice(b"])");
    }
    out.push(b'\n');
}

pub(super) fn lease_list(answer: &LeaseLeasesResponse, out: &mut Vec<u8>) {
    line!(out, "found {} leases", answer.leases.len());
    for lease in &answer.leases {
        line!(out, "{:016x}", lease.id);
    }
}

/// Writes a line for each alarm. Like Protobuf's text format, it omits fields that are zero.
pub(super) fn alarm(answer: &AlarmResponse, out: &mut Vec<u8>) {
    for member in &answer.alarms {
        let mut parts = Vec::new();
        if member.member_id != 0 {
            parts.push(format!("memberID:{}", member.member_id));
        }
        if member.alarm != 0 {
            parts.push(format!("alarm:{}", member.alarm().as_str_name()));
        }
        line!(out, "{}", parts.join(" "));
    }
}

/// Writes the permissions of a role, in one list for reading and one for writing.
pub(super) fn role_get(role: &[u8], answer: &AuthRoleGetResponse, out: &mut Vec<u8>) {
    out.extend_from_slice(b"Role ");
    bytes_line(&escape_name(role), false, out);
    // The root role may access all keys without any stored permission.
    let has_implicit_access = role == b"root" && answer.perm.is_empty();
    for (heading, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
        line!(out, "{heading}");
        if has_implicit_access {
            line!(out, "\t[, <open ended>");
        }
        let granted = |p: &&Permission| p.perm_type() == kind || p.perm_type() == Type::Readwrite;
        for permission in answer.perm.iter().filter(granted) {
            permission_line(permission, out);
        }
    }
}

/// Writes the keys of a permission as `KEY`, `[KEY, END)` or `[KEY, <open ended>`, and notes if the range is a prefix.
fn permission_line(permission: &Permission, out: &mut Vec<u8>) {
    let key = &permission.key;
    let end = &permission.range_end;
    let shown = escape_name(key);
    out.push(b'\t');
    match end.as_ref() {
        b"" => out.extend_from_slice(&shown),
        end => {
            out.push(b'[');
            out.extend_from_slice(&shown);
            out.extend_from_slice(b", ");
            if end == b"\0" {
                out.extend_from_slice(b"<open ended>");
            } else {
                out.extend_from_slice(&escape_name(end));
                out.push(b')');
            }
            if prefix_end(key) == *end && !key.is_empty() {
                out.extend_from_slice(b" (prefix ");
                out.extend_from_slice(&shown);
                out.push(b')');
            }
        }
    }
    out.push(b'\n');
}

pub(super) fn user_get(user: &[u8], answer: &AuthUserGetResponse, out: &mut Vec<u8>) {
    out.extend_from_slice(b"User: ");
    bytes_line(&escape_name(user), false, out);
    out.extend_from_slice(b"Roles:");
    for role in &answer.roles {
        let _ = write!(out, " {}", escape_name_text(role));
    }
    out.push(b'\n');
}

pub(super) fn names(names: &[String], out: &mut Vec<u8>) {
    for name in names {
        line!(out, "{}", escape_name_text(name));
    }
}

pub(super) fn auth_status(answer: &AuthStatusResponse, out: &mut Vec<u8>) {
    line!(out, "Authentication Status: {}", answer.enabled);
    line!(out, "AuthRevision: {}", answer.auth_revision);
}

/// Writes each row as a line, with commas between its cells.
pub(super) fn rows(rows: &[Vec<String>], out: &mut Vec<u8>) {
    for row in rows {
        let cells: Vec<_> = row.iter().map(|cell| escape_name_text(cell)).collect();
        line!(out, "{}", cells.join(", "));
    }
}

/// Lists the healthy endpoints. The command prints the others on standard error.
pub(super) fn endpoint_health(answers: &[EndpointResult<Health>], out: &mut Vec<u8>) {
    for result in answers
        .iter()
        .filter(|result| result.response.error.is_empty())
    {
        let took = &result.response.took;
        line!(
            out,
            "{} is healthy: successfully committed proposal: took = {took}",
            result.endpoint
        );
    }
}
