//! Entries with a request to etcd's v2 store. etcd before 3.6 also publishes members and sets the cluster version with them.
//!
//! Source: etcd v3.5.37 api/etcdserverpb/etcdserver.proto `Request`, server/etcdserver/server.go `applyEntryNormal`,
//! server/etcdserver/apply_v2.go `Put`. Differs from etcd 3.7, which cannot apply them: a cluster of etcd 3.5 may be
//! migrated member by member.
use bytes::Bytes;
use prost::Message as _;
use quorate_proto::membershippb::{
    Attributes, ClusterMemberAttrSetRequest, ClusterVersionSetRequest,
};
use serde::Deserialize;

/// Field of the method. No request of the v3 API has it.
pub(crate) const METHOD_FIELD: u64 = 2;
const METHODS: [&[u8]; 7] = [
    b"PUT", b"POST", b"DELETE", b"QGET", b"SYNC", b"GET", b"HEAD",
];

/// Meaning of an entry with a request to the v2 store.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum V2Request {
    /// A member publishes its name and client URLs.
    Attributes(ClusterMemberAttrSetRequest),
    /// The leader sets the cluster version.
    Version(ClusterVersionSetRequest),
    /// A client of the v2 API writes a key. Quorate does not store these keys.
    KeyWrite,
    /// Any other request, such as a read or a deletion.
    Other,
}

/// The only field that both a v2 request and an `InternalRaftRequest` have as bytes: the method, or a whole v2 request.
#[derive(prost::Message)]
struct Method {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
}

#[derive(prost::Message)]
struct Fields {
    #[prost(bytes = "bytes", tag = "2")]
    method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    value: Bytes,
}

#[derive(Deserialize)]
struct AttributesJson {
    name: Option<String>,
    #[serde(rename = "clientURLs")]
    client_urls: Option<Vec<String>>,
}

impl V2Request {
    /// Decodes the data of a normal entry. Returns `None` if it is no valid request to the v2 store.
    pub fn decode(data: &Bytes) -> Option<Self> {
        // Field 2 is the method of a bare v2 request, or the whole v2 request inside an `InternalRaftRequest`.
        let field_2 = Method::decode(data.clone()).ok()?.method;
        let is_bare = METHODS.contains(&field_2.as_ref());
        let request = if is_bare { data.clone() } else { field_2 };
        let fields = Fields::decode(request).ok()?;
        // The v2 store keeps cluster data under `/0`, and the keys of clients under `/1`. The longest path of interest has four
        // segments, and a fifth shows that a path is longer.
        let path = String::from_utf8_lossy(&fields.path);
        let segments: Vec<&str> = path.split('/').skip(1).take(5).collect();
        Some(match (&fields.method[..], &segments[..]) {
            (b"PUT", ["0", "version"]) => Self::Version(ClusterVersionSetRequest {
                ver: String::from_utf8(fields.value.to_vec()).ok()?,
            }),
            (b"PUT", ["0", "members", id, "attributes"]) => {
                let json: AttributesJson = serde_json::from_slice(&fields.value).ok()?;
                Self::Attributes(ClusterMemberAttrSetRequest {
                    member_id: u64::from_str_radix(id, 16).ok()?,
                    member_attributes: Some(Attributes {
                        name: json.name.unwrap_or_default(),
                        client_urls: json.client_urls.unwrap_or_default(),
                    }),
                })
            }
            (b"PUT" | b"POST", ["1", ..]) => Self::KeyWrite,
            (method, _) if METHODS.contains(&method) => Self::Other,
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Request;
    use crate::internal_raft_request::{self, Content};

    /// Encodes a request as etcd 3.5 does: with an id, and with the fields after the value even if they are zero.
    fn entry(method: &'static str, path: &'static str, value: &'static str) -> Bytes {
        let fields = Fields {
            method: method.into(),
            path: path.into(),
            value: value.into(),
        };
        let zeros = b"\x28\0\x32\0\x38\0\x48\0\x50\0\x58\0\x60\0\x68\0\x70\0\x78\0\x80\x01\0";
        [b"\x08\x07", &fields.encode_to_vec()[..], zeros]
            .concat()
            .into()
    }

    fn content(data: &Bytes) -> Content {
        internal_raft_request::decode(data).unwrap().content
    }

    #[test]
    fn attributes_and_version_of_etcd_3_5_are_applied_as_their_v3_requests() {
        let json = r#"{"name":"m1","clientURLs":["http://a:1"]}"#;
        let published = Request::ClusterMemberAttrSet(ClusterMemberAttrSetRequest {
            member_id: 0xab,
            member_attributes: Some(Attributes {
                name: "m1".into(),
                client_urls: vec!["http://a:1".into()],
            }),
        });
        let data = entry("PUT", "/0/members/ab/attributes", json);
        assert_eq!(content(&data), Content::Request(Box::new(published)));
        let ver = "3.5.0".to_owned();
        let version = Request::ClusterVersionSet(ClusterVersionSetRequest { ver });
        let data = entry("PUT", "/0/version", "3.5.0");
        let nested = Method {
            method: data.clone(),
        };
        assert_eq!(content(&data), Content::Request(Box::new(version)));
        assert_eq!(content(&nested.encode_to_vec().into()), content(&data));
    }

    #[test]
    fn other_v2_requests_have_no_effect_and_malformed_ones_are_unknown() {
        for (data, meaning) in [
            (entry("PUT", "/1/0/version", "9"), V2Request::KeyWrite),
            (entry("POST", "/1", "x"), V2Request::KeyWrite),
            (entry("DELETE", "/1/a", ""), V2Request::Other),
            (entry("QGET", "", ""), V2Request::Other),
            (entry("SYNC", "", ""), V2Request::Other),
        ] {
            assert_eq!(V2Request::decode(&data), Some(meaning));
            assert_eq!(content(&data), Content::NoOp);
        }
        for data in [
            entry("PATCH", "/1/a", ""),
            entry("PUT", "/0/members/xy/attributes", "{}"),
            entry("PUT", "/0/members/ab/attributes", "{"),
        ] {
            assert_eq!(content(&data), Content::Unknown);
        }
    }
}
