//! JSON format: Go's JSON of the client's structs. It differs from Protobuf's JSON, and in places from the messages.

use std::collections::BTreeMap;

use quorate_proto::authpb::Permission;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmResponse, AuthRoleAddResponse, AuthRoleDeleteResponse, AuthRoleGetResponse,
    AuthRoleGrantPermissionResponse, AuthRoleListResponse, AuthRoleRevokePermissionResponse,
    AuthStatusResponse, AuthUserAddResponse, AuthUserChangePasswordResponse,
    AuthUserDeleteResponse, AuthUserGetResponse, AuthUserGrantRoleResponse, AuthUserListResponse,
    AuthUserRevokeRoleResponse, DeleteRangeResponse, DowngradeInfo, DowngradeResponse,
    HashKvResponse, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
    LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveResponse, Member, MemberAddResponse,
    MemberListResponse, MemberPromoteResponse, MemberRemoveResponse, MemberUpdateResponse,
    MoveLeaderResponse, PutResponse, RangeResponse, ResponseHeader, ResponseOp, StatusResponse,
    TxnResponse, WatchResponse,
};
use quorate_proto::mvccpb::{Event, KeyValue};
use serde::ser::SerializeMap as _;
use serde::{Serialize, Serializer};

use super::{EndpointResult, Health, WatchOutput};
use crate::go::json::{Go, Json, is_empty, json_message, marshal};

/// Returns `value` as one line of JSON.
pub(crate) fn line(value: &impl Serialize) -> Vec<u8> {
    (marshal(value) + "\n").into_bytes()
}

json_message!(ResponseHeader { cluster_id "cluster_id", member_id "member_id", revision "revision", raft_term "raft_term" });
json_message!(KeyValue {
    key "key", create_revision "create_revision", mod_revision "mod_revision", version "version", value "value", lease "lease"
});
json_message!(Event { r#type "type", kv "kv", prev_kv "prev_kv" });
json_message!(RangeResponse { header "header", kvs "kvs", more "more", count "count" });
json_message!(PutResponse { header "header", prev_kv "prev_kv" });
json_message!(DeleteRangeResponse { header "header", deleted "deleted", prev_kvs "prev_kvs" });
json_message!(TxnResponse { header "header", succeeded "succeeded", responses "responses" });
json_message!(LeaseRevokeResponse { header "header" });
json_message!(LeaseStatus { id "id" });
json_message!(AlarmMember { member_id "memberID", alarm "alarm" });
json_message!(AlarmResponse { header "header", alarms "alarms" });
json_message!(Member {
    id "ID", name "name", peer_ur_ls "peerURLs", client_ur_ls "clientURLs", is_learner "isLearner"
});
json_message!(MemberAddResponse { header "header", member "member", members "members" });
json_message!(MemberRemoveResponse { header "header", members "members" });
json_message!(MemberUpdateResponse { header "header", members "members" });
json_message!(MemberPromoteResponse { header "header", members "members" });
json_message!(MemberListResponse { header "header", members "members" });
json_message!(MoveLeaderResponse { header "header" });
json_message!(DowngradeResponse { header "header", version "version" });
json_message!(DowngradeInfo { enabled "enabled", target_version "targetVersion" });
json_message!(HashKvResponse {
    header "header", hash "hash", compact_revision "compact_revision", hash_revision "hash_revision"
});
json_message!(StatusResponse {
    header "header", version "version", db_size "dbSize", leader "leader", raft_index "raftIndex", raft_term "raftTerm",
    raft_applied_index "raftAppliedIndex", errors "errors", db_size_in_use "dbSizeInUse", is_learner "isLearner",
    storage_version "storageVersion", db_size_quota "dbSizeQuota", downgrade_info "downgradeInfo"
});
json_message!(Permission { perm_type "permType", key "key", range_end "range_end" });
json_message!(AuthStatusResponse { header "header", enabled "enabled", auth_revision "authRevision" });
json_message!(AuthRoleAddResponse { header "header" });
json_message!(AuthRoleDeleteResponse { header "header" });
json_message!(AuthRoleGetResponse { header "header", perm "perm" });
json_message!(AuthRoleListResponse { header "header", roles "roles" });
json_message!(AuthRoleGrantPermissionResponse { header "header" });
json_message!(AuthRoleRevokePermissionResponse { header "header" });
json_message!(AuthUserAddResponse { header "header" });
json_message!(AuthUserDeleteResponse { header "header" });
json_message!(AuthUserGetResponse { header "header", roles "roles" });
json_message!(AuthUserListResponse { header "header", users "users" });
json_message!(AuthUserChangePasswordResponse { header "header" });
json_message!(AuthUserGrantRoleResponse { header "header" });
json_message!(AuthUserRevokeRoleResponse { header "header" });

/// Writes each response of a transaction inside a `Response` object.
impl Json for ResponseOp {
    fn write<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([("Response", OneOf(&self.response))])
    }
}

struct OneOf<'a>(&'a Option<Response>);

impl Serialize for OneOf<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        match self.0 {
            Some(Response::ResponseRange(range)) => {
                object.serialize_entry("response_range", &Go(range))?
            }
            Some(Response::ResponsePut(put)) => object.serialize_entry("response_put", &Go(put))?,
            Some(Response::ResponseDeleteRange(delete)) => {
                object.serialize_entry("response_delete_range", &Go(delete))?
            }
            Some(Response::ResponseTxn(txn)) => object.serialize_entry("response_txn", &Go(txn))?,
            None => {}
        }
        object.end()
    }
}

pub(super) fn watch(output: &WatchOutput) -> impl Serialize {
    #[derive(Serialize)]
    #[serde(rename_all = "PascalCase")]
    struct Watch<'a> {
        header: Go<'a, Option<ResponseHeader>>,
        events: Go<'a, Option<Vec<Event>>>,
        compact_revision: i64,
        canceled: bool,
        created: bool,
        cancel_reason: &'a str,
    }
    Watch {
        header: Go(&output.header),
        events: Go(&output.events),
        compact_revision: output.compact_revision,
        canceled: output.canceled,
        created: false,
        cancel_reason: &output.cancel_reason,
    }
}

impl WatchOutput {
    /// Returns the message for the Protobuf format.
    pub(super) fn to_message(&self) -> WatchResponse {
        WatchResponse {
            header: self.header,
            events: self.events.clone().unwrap_or_default(),
            compact_revision: self.compact_revision,
            canceled: self.canceled,
            ..WatchResponse::default()
        }
    }
}

/// A response about leases. The fields of its header stand directly in the object.
#[derive(Serialize)]
struct Lease<'a, T> {
    #[serde(flatten)]
    header: Go<'a, Option<ResponseHeader>>,
    #[serde(flatten)]
    fields: T,
}

#[derive(Serialize)]
#[serde(rename_all = "UPPERCASE")]
struct Granted<'a> {
    id: i64,
    ttl: i64,
    #[serde(rename = "Error", skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

pub(super) fn lease_grant(answer: &LeaseGrantResponse) -> impl Serialize {
    let fields = Granted {
        id: answer.id,
        ttl: answer.ttl,
        error: Some(&answer.error),
    };
    let header = Go(&answer.header);
    Lease { header, fields }
}

pub(super) fn lease_keep_alive(answer: &LeaseKeepAliveResponse) -> impl Serialize {
    let fields = Granted {
        id: answer.id,
        ttl: answer.ttl,
        error: None,
    };
    let header = Go(&answer.header);
    Lease { header, fields }
}

pub(super) fn lease_time_to_live(answer: &LeaseTimeToLiveResponse) -> impl Serialize {
    #[derive(Serialize)]
    #[serde(rename_all = "kebab-case")]
    struct TimeToLive<K> {
        id: i64,
        ttl: i64,
        granted_ttl: i64,
        keys: Option<K>,
    }
    let fields = TimeToLive {
        id: answer.id,
        ttl: answer.ttl,
        granted_ttl: answer.granted_ttl,
        // An empty list is written as `null`, like Go's nil slice.
        keys: (!answer.keys.is_empty()).then_some(Go(&answer.keys)),
    };
    let header = Go(&answer.header);
    Lease { header, fields }
}

pub(super) fn lease_list(answer: &LeaseLeasesResponse) -> impl Serialize {
    let fields = BTreeMap::from([("leases", Go(&answer.leases))]);
    let header = Go(&answer.header);
    Lease { header, fields }
}

/// A header with its IDs in hexadecimal.
#[derive(Serialize)]
struct HexHeader {
    cluster_id: String,
    member_id: String,
    #[serde(skip_serializing_if = "is_empty")]
    revision: i64,
    #[serde(skip_serializing_if = "is_empty")]
    raft_term: u64,
}

/// A member with its ID in hexadecimal.
fn hex_member(member: &Member) -> impl Serialize + use<> {
    #[derive(Serialize)]
    struct HexMember {
        #[serde(rename = "ID")]
        id: String,
        #[serde(flatten, serialize_with = "Json::write")]
        others: Member,
    }
    HexMember {
        id: format!("{:x}", member.id),
        others: Member {
            id: 0,
            ..member.clone()
        },
    }
}

/// Returns a list of members, perhaps after one was `added`, with IDs in hexadecimal.
pub(super) fn hex_members(
    header: Option<&ResponseHeader>,
    added: Option<&Member>,
    members: &[Member],
) -> impl Serialize {
    #[derive(Serialize)]
    struct HexMembers<M> {
        header: Option<HexHeader>,
        #[serde(skip_serializing_if = "Option::is_none")]
        member: Option<M>,
        members: Vec<M>,
    }
    HexMembers {
        header: header.map(|header| HexHeader {
            cluster_id: format!("{:x}", header.cluster_id),
            member_id: format!("{:x}", header.member_id),
            revision: header.revision,
            raft_term: header.raft_term,
        }),
        member: added.map(hex_member),
        members: members.iter().map(hex_member).collect(),
    }
}

/// Response to a change of the members.
pub(crate) trait Members {
    /// Returns the new member if the change has added one.
    fn added(&self) -> Option<&Member> {
        None
    }
    /// Returns all members after the change.
    fn members(&self) -> &[Member];
}

impl Members for MemberAddResponse {
    fn added(&self) -> Option<&Member> {
        self.member.as_ref()
    }
    fn members(&self) -> &[Member] {
        &self.members
    }
}

impl Members for MemberRemoveResponse {
    fn members(&self) -> &[Member] {
        &self.members
    }
}

impl Members for MemberUpdateResponse {
    fn members(&self) -> &[Member] {
        &self.members
    }
}

impl Members for MemberPromoteResponse {
    fn members(&self) -> &[Member] {
        &self.members
    }
}

pub(super) fn endpoint_health(results: &[EndpointResult<Health>]) -> impl Serialize {
    #[derive(Serialize)]
    struct Endpoint<'a> {
        endpoint: &'a str,
        #[serde(flatten)]
        health: &'a Health,
    }
    nil_if_empty(results.iter().map(|result| Endpoint {
        endpoint: &result.endpoint,
        health: &result.response,
    }))
}

/// Returns the responses of endpoints, each in a field with this name.
pub(super) fn endpoint_results<T: Json>(
    name: &'static str,
    results: &[EndpointResult<T>],
) -> impl Serialize {
    #[derive(Serialize)]
    struct Endpoint<'a, R> {
        #[serde(rename = "Endpoint")]
        endpoint: &'a str,
        #[serde(flatten)]
        response: BTreeMap<&'static str, R>,
    }
    nil_if_empty(results.iter().map(|result| Endpoint {
        endpoint: &result.endpoint,
        response: BTreeMap::from([(name, Go(&result.response))]),
    }))
}

/// The hash of a file.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OfflineHash {
    pub(super) hash: u32,
    pub(super) hash_revision: i64,
    pub(super) compact_revision: i64,
}

fn nil_if_empty<T>(items: impl Iterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|items| !items.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(value: &impl Serialize) -> String {
        String::from_utf8(line(value)).unwrap()
    }

    fn header() -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: 1,
            member_id: 2,
            revision: 3,
            raft_term: 4,
        })
    }

    #[test]
    fn txn_json_wraps_each_response() {
        let answer = TxnResponse {
            header: header(),
            succeeded: true,
            responses: vec![
                ResponseOp {
                    response: Some(Response::ResponsePut(PutResponse::default())),
                },
                ResponseOp { response: None },
            ],
        };
        assert_eq!(
            text(&Go(&answer)),
            "{\"header\":{\"cluster_id\":1,\"member_id\":2,\"revision\":3,\"raft_term\":4},\"succeeded\":true,\
             \"responses\":[{\"Response\":{\"response_put\":{}}},{\"Response\":{}}]}\n"
        );
    }

    #[test]
    fn lease_json_has_header_fields_at_top_level() {
        let granted = LeaseGrantResponse {
            header: header(),
            id: 5,
            ttl: 6,
            error: String::new(),
        };
        assert_eq!(
            text(&lease_grant(&granted)),
            "{\"cluster_id\":1,\"member_id\":2,\"revision\":3,\"raft_term\":4,\"ID\":5,\"TTL\":6,\"Error\":\"\"}\n"
        );
        let gone = LeaseTimeToLiveResponse {
            header: None,
            id: 5,
            ttl: -1,
            ..LeaseTimeToLiveResponse::default()
        };
        assert_eq!(
            text(&lease_time_to_live(&gone)),
            "{\"id\":5,\"ttl\":-1,\"granted-ttl\":0,\"keys\":null}\n"
        );
    }

    #[test]
    fn watch_json_keeps_empty_fields() {
        assert_eq!(
            text(&watch(&WatchOutput::default())),
            "{\"Header\":null,\"Events\":null,\"CompactRevision\":0,\"Canceled\":false,\"Created\":false,\"CancelReason\":\"\"}\n"
        );
    }

    #[test]
    fn member_list_json_can_have_hexadecimal_ids() {
        let member = Member {
            id: 255,
            ..Member::default()
        };
        assert_eq!(
            text(&hex_members(header().as_ref(), None, &[member])),
            "{\"header\":{\"cluster_id\":\"1\",\"member_id\":\"2\",\"revision\":3,\"raft_term\":4},\"members\":[{\"ID\":\"ff\"}]}\n"
        );
    }
}
