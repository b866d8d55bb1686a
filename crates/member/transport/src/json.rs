//! JSON of the peer protocol, written exactly like Go's encoder does.
use std::fmt::Write as _;

use quorate_go_std::json::escape_html;
use quorate_go_std::time::{format_rfc3339, parse_rfc3339};
use quorate_proto::etcdserverpb::Member;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{HashKv, Versions};

/// Error text that stands for an empty list of members.
pub(crate) const NO_MEMBERS: &str = "the member does not know the cluster yet";

/// etcd's texts for an undecided cluster version and an unknown storage version.
const NOT_DECIDED: &str = "not_decided";
const UNKNOWN: &str = "unknown";

/// Quotes a string. Like Go, it also escapes the characters that are special in HTML.
fn quote(text: &str) -> String {
    escape_html(Value::from(text).to_string())
}

fn write_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| quote(text)).collect();
    format!("[{}]", quoted.join(","))
}

/// Writes members in order of their ids, followed by a line feed.
///
/// Source: etcd v3.7.1 server/etcdserver/api/membership/member.go `Member`.
pub(crate) fn write_members(mut members: Vec<Member>) -> String {
    members.sort_by_key(|member| member.id);
    let mut out = String::from("[");
    for (at, member) in members.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        let _ = write!(out, "{{\"id\":{},\"peerURLs\":", member.id);
        out.push_str(&write_list(&member.peer_ur_ls));
        if member.is_learner {
            out.push_str(",\"isLearner\":true");
        }
        if !member.name.is_empty() {
            let _ = write!(out, ",\"name\":{}", quote(&member.name));
        }
        if !member.client_ur_ls.is_empty() {
            let _ = write!(out, ",\"clientURLs\":{}", write_list(&member.client_ur_ls));
        }
        out.push('}');
    }
    out.push_str("]\n");
    out
}

/// Parses a list of members. Returns `None` if it is invalid.
pub(crate) fn parse_members(body: &[u8]) -> Option<Vec<Member>> {
    #[derive(Deserialize)]
    struct MemberJson {
        id: u64,
        name: Option<String>,
        #[serde(rename = "peerURLs")]
        peer_urls: Option<Vec<String>>,
        #[serde(rename = "clientURLs")]
        client_urls: Option<Vec<String>>,
        #[serde(rename = "isLearner")]
        is_learner: Option<bool>,
    }
    let members: Vec<MemberJson> = serde_json::from_slice(body).ok()?;
    let convert = |json: MemberJson| Member {
        id: json.id,
        name: json.name.unwrap_or_default(),
        peer_ur_ls: json.peer_urls.unwrap_or_default(),
        client_ur_ls: json.client_urls.unwrap_or_default(),
        is_learner: json.is_learner.unwrap_or_default(),
    };
    Some(members.into_iter().map(convert).collect())
}

/// Parses an object, or `null` for an `Option`. serde would also take a list of the values of its fields.
fn parse_object<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    let is_list = body.trim_ascii_start().starts_with(b"[");
    serde_json::from_slice(body).ok().filter(|_| !is_list)
}

/// A request or the header of a response.
#[derive(Deserialize)]
struct RevisionJson {
    revision: Option<i64>,
}

/// Writes the response of `/version`.
pub(crate) fn write_versions(versions: &Versions) -> String {
    format!(
        "{{\"etcdserver\":{},\"etcdcluster\":{},\"storage\":{}}}",
        quote(&versions.server),
        quote(versions.cluster.as_deref().unwrap_or(NOT_DECIDED)),
        quote(versions.storage.as_deref().unwrap_or(UNKNOWN)),
    )
}

/// Parses the response of `/version`.
pub(crate) fn parse_versions(body: &[u8]) -> Option<Versions> {
    #[derive(Deserialize)]
    struct VersionsJson {
        etcdserver: String,
        etcdcluster: Option<String>,
        storage: Option<String>,
    }
    let json: VersionsJson = parse_object(body)?;
    Some(Versions {
        server: json.etcdserver,
        cluster: json.etcdcluster.filter(|version| version != NOT_DECIDED),
        storage: json
            .storage
            .filter(|version| version != UNKNOWN && !version.is_empty()),
    })
}

/// Writes the response of `/members/hashkv`. Fields that are 0 are omitted.
pub(crate) fn write_hash(hash: &HashKv) -> String {
    let header = if hash.revision == 0 {
        String::from("{}")
    } else {
        format!("{{\"revision\":{}}}", hash.revision)
    };
    let mut out = format!("{{\"header\":{header}");
    let fields = [
        ("hash", i64::from(hash.hash)),
        ("compact_revision", hash.compact_revision),
        ("hash_revision", hash.hash_revision),
    ];
    for (name, value) in fields.into_iter().filter(|(_, value)| *value != 0) {
        let _ = write!(out, ",\"{name}\":{value}");
    }
    out.push('}');
    out
}

/// Parses the response of `/members/hashkv`.
pub(crate) fn parse_hash(body: &[u8]) -> Option<HashKv> {
    #[derive(Deserialize)]
    struct HashJson {
        header: Option<RevisionJson>,
        hash: Option<u32>,
        compact_revision: Option<i64>,
        hash_revision: Option<i64>,
    }
    let json: HashJson = parse_object(body)?;
    Some(HashKv {
        revision: json.header.and_then(|header| header.revision).unwrap_or(0),
        hash: json.hash.unwrap_or(0),
        compact_revision: json.compact_revision.unwrap_or(0),
        hash_revision: json.hash_revision.unwrap_or(0),
    })
}

/// Writes the request of `/members/hashkv`.
pub(crate) fn write_hash_request(revision: i64) -> String {
    if revision == 0 {
        return String::from("{}");
    }
    format!("{{\"revision\":{revision}}}")
}

/// Parses the request of `/members/hashkv`. A missing revision is 0.
pub(crate) fn parse_hash_request(body: &[u8]) -> Option<i64> {
    let request: Option<RevisionJson> = parse_object(body)?;
    Some(request.and_then(|request| request.revision).unwrap_or(0))
}

/// Writes the response to a probe. The time is in nanoseconds since 1970.
pub(crate) fn write_probe(now_ns: i64) -> String {
    format!("{{\"OK\":true,\"Now\":\"{}\"}}\n", format_rfc3339(now_ns))
}

/// Returns the time in the response to a probe, in nanoseconds since 1970. Returns `None` if the response is invalid or the
/// peer reports a problem.
pub(crate) fn parse_probe(body: &[u8]) -> Option<i64> {
    #[derive(Deserialize)]
    struct ProbeJson {
        #[serde(rename = "OK")]
        is_ok: bool,
        #[serde(rename = "Now")]
        now: String,
    }
    let json: ProbeJson = parse_object(body)?;
    if !json.is_ok {
        return None;
    }
    parse_rfc3339(&json.now)
}

/// Writes an error like etcd's handlers.
pub(crate) fn write_error(message: &str) -> String {
    format!("{{\"message\":{}}}", quote(message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec!["http://10.0.0.1:2380".to_owned()],
            ..Member::default()
        }
    }

    #[test]
    fn members_are_written_as_go_does() {
        let mut learner = member(3, "");
        learner.is_learner = true;
        let mut named = member(u64::MAX, "a<&>\"\u{1}");
        named.client_ur_ls = vec!["http://10.0.0.1:2379".to_owned()];
        let text = write_members(vec![named.clone(), learner.clone()]);
        assert_eq!(
            text,
            "[{\"id\":3,\"peerURLs\":[\"http://10.0.0.1:2380\"],\"isLearner\":true},\
             {\"id\":18446744073709551615,\"peerURLs\":[\"http://10.0.0.1:2380\"],\
             \"name\":\"a\\u003c\\u0026\\u003e\\\"\\u0001\",\"clientURLs\":[\"http://10.0.0.1:2379\"]}]\n"
        );
        assert_eq!(parse_members(text.as_bytes()), Some(vec![learner, named]));
        assert_eq!(write_members(vec![]), "[]\n");
    }

    #[test]
    fn invalid_member_list_is_rejected() {
        for bad in [
            "",
            "{}",
            "[1]",
            "[{}]",
            "[{\"id\":-1}]",
            "[{\"id\":1.5}]",
            "[{\"id\":1,\"peerURLs\":[1]}]",
            "[{\"id\":1,\"name\":2}]",
            "[{\"id\":1}] x",
        ] {
            assert_eq!(parse_members(bad.as_bytes()), None, "{bad}");
        }
        assert!(parse_members(b"[{\"id\":1,\"peerURLs\":null}]").is_some());
    }

    #[test]
    fn encoded_hashes_and_versions_decode_to_same_values() {
        let hash = HashKv {
            revision: 7,
            hash: u32::MAX,
            compact_revision: 0,
            hash_revision: 5,
        };
        let text = write_hash(&hash);
        assert_eq!(
            text,
            "{\"header\":{\"revision\":7},\"hash\":4294967295,\"hash_revision\":5}"
        );
        assert_eq!(parse_hash(text.as_bytes()), Some(hash));
        let versions = Versions {
            server: "3.7.1".to_owned(),
            cluster: None,
            storage: None,
        };
        let text = write_versions(&versions);
        assert_eq!(
            text,
            "{\"etcdserver\":\"3.7.1\",\"etcdcluster\":\"not_decided\",\"storage\":\"unknown\"}"
        );
        assert_eq!(parse_versions(text.as_bytes()), Some(versions));
        assert_eq!(parse_hash_request(b"{}"), Some(0));
        assert_eq!(parse_hash_request(b"{\"revision\":9}"), Some(9));
        assert_eq!(parse_hash_request(b"{\"revision\":\"9\"}"), None);
        assert_eq!(parse_hash_request(b""), None);
    }

    #[test]
    fn probe_response_contains_current_time() {
        let text = write_probe(1_700_000_000_123_456_789);
        assert_eq!(
            text,
            "{\"OK\":true,\"Now\":\"2023-11-14T22:13:20.123456789Z\"}\n"
        );
        assert_eq!(
            parse_probe(text.as_bytes()),
            Some(1_700_000_000_123_456_789)
        );
        assert_eq!(
            parse_probe(b"{\"OK\":false,\"Now\":\"2023-11-14T22:13:20Z\"}"),
            None
        );
    }
}
