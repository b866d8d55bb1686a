//! Requests for all methods, with the conditions for their callers.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, encode_key, encode_varint};
use quorate_frontend::Method;
use quorate_proto::{FieldType, MessageDescriptor, MethodDescriptor};
use serde_json::{Value, json};

use super::model::Need;
use super::model::Need::{Admin, AdminOrAlice, AnyUser, NoInvalidToken, Read, Write};
use crate::member::MEMBER;

/// Kinds of key ranges: single keys, a prefix, two regions, all keys from one on, and all keys.
const RANGES: [(&str, &str); 6] = [
    ("a", ""),
    ("b1", ""),
    ("a", "b"),
    ("a", "c"),
    ("b", "\0"),
    ("\0", "\0"),
];

#[derive(Debug)]
pub(super) struct Request {
    pub(super) method: Method,
    /// Path below `/v3/`; empty if the gateway does not have the method.
    pub(super) path: &'static str,
    pub(super) json: Value,
    pub(super) needs: Vec<Need>,
}

impl Request {
    pub(super) fn new(method: Method, path: &'static str, json: Value, needs: Vec<Need>) -> Self {
        Self {
            method,
            path,
            json,
            needs,
        }
    }
}

/// Returns the JSON of a field with these bytes.
pub(super) fn bytes(text: &str) -> String {
    STANDARD.encode(text)
}

/// Returns the requests in the order in which they must be sent. None changes users or roles, but for the last.
pub(super) fn all_requests() -> Vec<Request> {
    let mut all = lease_and_lock_requests();
    all.extend(member_requests());
    for (key, end) in RANGES {
        all.extend(key_requests(key, end));
    }
    all.extend(auth_requests());
    all
}

/// Lease 9 has the key `b1`, and lease 8 leads the election `c`.
#[rustfmt::skip]
fn lease_and_lock_requests() -> Vec<Request> {
    let new = Request::new;
    let name = json!({"name": bytes("c")});
    let key = bytes("c/8");
    let former = json!({"leader": {"name": bytes("c"), "key": key, "rev": 1, "lease": 8}});
    vec![
        new(Method::LeaseGrant, "lease/grant", json!({"ID": 9, "TTL": 1_000}), vec![AnyUser]),
        new(Method::LeaseRevoke, "lease/revoke", json!({"ID": 99}), vec![AnyUser]),
        new(Method::LeaseKeepAlive, "lease/keepalive", json!({"ID": 9}), vec![Write("b1", "")]),
        new(Method::LeaseTimeToLive, "lease/timetolive", json!({"ID": 9}), vec![AnyUser]),
        new(Method::LeaseTimeToLive, "lease/timetolive", json!({"ID": 9, "keys": true}), vec![Read("b1", "")]),
        new(Method::LeaseLeases, "lease/leases", json!({}), vec![Read("b1", ""), Read("c/8", "")]),
        new(Method::KvPut, "kv/put", json!({"key": bytes("c/8"), "lease": 8, "prev_kv": true}), vec![Write("c/8", ""), Read("c/8", "")]),
        new(Method::LockLock, "lock/lock", json!({"name": bytes("a"), "lease": 7}), vec![Read("a/", "a0"), Write("a/7", "")]),
        new(Method::LockUnlock, "lock/unlock", json!({"key": bytes("a/7")}), vec![Write("a/7", "")]),
        new(Method::ElectionCampaign, "election/campaign", json!({"name": bytes("c"), "lease": 8}), vec![Read("c/", "c0"), Write("c/8", "")]),
        new(Method::ElectionLeader, "election/leader", name.clone(), vec![Read("c/", "c0")]),
        new(Method::ElectionObserve, "election/observe", name, vec![Read("c/", "c0")]),
        new(Method::ElectionProclaim, "election/proclaim", former.clone(), vec![Read("c/8", ""), Write("c/8", "")]),
        new(Method::ElectionResign, "election/resign", former, vec![Read("c/8", ""), Write("c/8", "")]),
    ]
}

#[rustfmt::skip]
fn member_requests() -> Vec<Request> {
    let new = Request::new;
    let none = || json!({});
    let other = || json!({"ID": 1});
    let urls = || json!({"ID": 1, "peerURLs": ["http://p:1"]});
    vec![
        new(Method::KvCompact, "kv/compaction", json!({"revision": 1_000_000}), vec![Admin]),
        new(Method::ClusterMemberList, "cluster/member/list", none(), vec![AnyUser]),
        new(Method::ClusterMemberAdd, "cluster/member/add", urls(), vec![Admin]),
        new(Method::ClusterMemberUpdate, "cluster/member/update", urls(), vec![Admin]),
        new(Method::ClusterMemberRemove, "cluster/member/remove", other(), vec![Admin]),
        new(Method::ClusterMemberPromote, "cluster/member/promote", other(), vec![Admin]),
        new(Method::MaintenanceAlarm, "maintenance/alarm", none(), vec![AnyUser]),
        new(Method::MaintenanceAlarm, "maintenance/alarm", json!({"action": 2, "alarm": 1}), vec![Admin]),
        new(Method::MaintenanceStatus, "maintenance/status", none(), vec![AnyUser]),
        new(Method::MaintenanceDefragment, "maintenance/defragment", none(), vec![Admin]),
        new(Method::MaintenanceHash, "maintenance/hash", none(), vec![Admin]),
        new(Method::MaintenanceHashKv, "maintenance/hashkv", none(), vec![Admin]),
        new(Method::MaintenanceSnapshot, "maintenance/snapshot", none(), vec![Admin]),
        new(Method::MaintenanceMoveLeader, "maintenance/transfer-leadership", json!({"targetID": MEMBER}), vec![Admin]),
        new(Method::MaintenanceDowngrade, "maintenance/downgrade", json!({"version": "3.6"}), vec![Admin]),
        new(Method::HealthCheck, "", none(), vec![]),
        new(Method::HealthList, "", none(), vec![]),
        new(Method::HealthWatch, "", none(), vec![]),
        new(Method::ReflectionV1, "", json!({"list_services": "*"}), vec![]),
        new(Method::ReflectionV1Alpha, "", json!({"list_services": "*"}), vec![]),
    ]
}

#[rustfmt::skip]
fn key_requests(key: &'static str, end: &'static str) -> Vec<Request> {
    let new = Request::new;
    let range = || json!({"key": bytes(key), "range_end": bytes(end)});
    let nested = json!({"failure": [{"request_txn": {"success": [{"request_delete_range": range()}]}}]});
    vec![
        new(Method::KvRange, "kv/range", range(), vec![Read(key, end)]),
        new(Method::KvRangeStream, "", range(), vec![Read(key, end)]),
        new(Method::WatchWatch, "watch", json!({"create_request": range()}), vec![Read(key, end)]),
        new(Method::KvTxn, "kv/txn", json!({"compare": [range()]}), vec![Read(key, end)]),
        new(Method::KvTxn, "kv/txn", nested, vec![Write(key, end)]),
        new(Method::KvPut, "kv/put", json!({"key": bytes(key)}), vec![Write(key, "")]),
        new(Method::KvDeleteRange, "kv/deleterange", range(), vec![Write(key, end)]),
    ]
}

#[rustfmt::skip]
fn auth_requests() -> Vec<Request> {
    let new = Request::new;
    let none = || json!({});
    let name = |name| json!({"name": name});
    let role = |role| json!({"role": role});
    let perm = json!({"key": bytes("a")});
    vec![
        new(Method::AuthAuthenticate, "auth/authenticate", json!({"name": "alice", "password": "pw"}), vec![]),
        new(Method::AuthStatus, "auth/status", none(), vec![NoInvalidToken]),
        new(Method::AuthEnable, "auth/enable", none(), vec![Admin]),
        new(Method::AuthUserAdd, "auth/user/add", name("alice"), vec![Admin]),
        new(Method::AuthUserGet, "auth/user/get", name("root"), vec![Admin]),
        new(Method::AuthUserGet, "auth/user/get", name("alice"), vec![AdminOrAlice]),
        new(Method::AuthUserList, "auth/user/list", none(), vec![Admin]),
        new(Method::AuthUserDelete, "auth/user/delete", name("root"), vec![Admin]),
        new(Method::AuthUserChangePassword, "auth/user/changepw", json!({"name": "alice", "hashedPassword": "!"}), vec![Admin]),
        new(Method::AuthUserGrantRole, "auth/user/grant", json!({"user": "alice", "role": "x"}), vec![Admin]),
        new(Method::AuthUserRevokeRole, "auth/user/revoke", json!({"name": "alice", "role": "x"}), vec![Admin]),
        new(Method::AuthRoleAdd, "auth/role/add", name("r"), vec![Admin]),
        new(Method::AuthRoleGet, "auth/role/get", role("x"), vec![Admin]),
        new(Method::AuthRoleGet, "auth/role/get", role("r"), vec![AdminOrAlice]),
        new(Method::AuthRoleList, "auth/role/list", none(), vec![Admin]),
        new(Method::AuthRoleDelete, "auth/role/delete", role("x"), vec![Admin]),
        new(Method::AuthRoleGrantPermission, "auth/role/grant", json!({"name": "x", "perm": perm}), vec![Admin]),
        new(Method::AuthRoleRevokePermission, "auth/role/revoke", role("x"), vec![Admin]),
        new(Method::AuthDisable, "auth/disable", none(), vec![Admin]),
    ]
}

/// Returns the Protobuf message of a request.
pub(super) fn encode(request: &Request) -> Vec<u8> {
    let types = MethodDescriptor::find(request.method.path()).unwrap();
    encode_message(&request.json, types.input)
}

fn encode_message(json: &Value, message: &MessageDescriptor) -> Vec<u8> {
    let mut out = Vec::new();
    for (name, values) in json.as_object().unwrap() {
        // Like the gateway, this ignores unknown fields.
        let Some(field) = message.field_by_name(name) else {
            continue;
        };
        for value in values
            .as_array()
            .map_or(std::slice::from_ref(values), Vec::as_slice)
        {
            let content = match field.field_type {
                FieldType::Message(inner) => encode_message(value, inner.get()),
                FieldType::Bytes => STANDARD.decode(value.as_str().unwrap()).unwrap(),
                FieldType::String => value.as_str().unwrap().into(),
                _ => {
                    encode_key(field.number, WireType::Varint, &mut out);
                    encode_varint(
                        value.as_u64().or(value.as_bool().map(u64::from)).unwrap(),
                        &mut out,
                    );
                    continue;
                }
            };
            prost::encoding::bytes::encode(field.number, &content, &mut out);
        }
    }
    out
}
