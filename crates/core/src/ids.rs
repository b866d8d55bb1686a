//! Generators of request ids, member ids and cluster ids.
use quorate_proto::{ClusterId, MemberId};
use sha1::{Digest as _, Sha1};

/// Generator of request ids that differ between members and between starts of one member.
///
/// **Shape**: 16 bits of the member id, 40 bits of the start time in milliseconds, and an 8-bit counter that carries
/// into the time. Source: etcd v3.7.1 pkg/idutil/id.go Generator.
#[derive(Debug)]
pub(crate) struct RequestIds {
    prefix: u64,
    suffix: u64,
}

const SUFFIX_BITS: u32 = 48;
const TIME_BITS: u32 = 40;
const COUNTER_BITS: u32 = 8;

impl RequestIds {
    pub(crate) fn new(member: MemberId, start_unix_ms: u64) -> Self {
        let time = start_unix_ms & ((1 << TIME_BITS) - 1);
        Self {
            prefix: (member.0 & 0xffff) << SUFFIX_BITS,
            suffix: time << COUNTER_BITS,
        }
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.suffix = self.suffix.wrapping_add(1) & ((1 << SUFFIX_BITS) - 1);
        self.last()
    }

    /// Returns the newest id.
    pub(crate) fn last(&self) -> u64 {
        self.prefix | self.suffix
    }
}

/// Returns true if the member may have generated this request id. Request ids contain only 16 bits of the member id, so
/// the answer can also be true for another member's request.
pub(crate) fn is_request_of(member_id: u64, request_id: u64) -> bool {
    request_id >> SUFFIX_BITS == member_id & 0xffff
}

/// Computes a member's id from its peer URLs, the cluster's token and, for members added later, the time.
///
/// Source: etcd v3.7.1 server/etcdserver/api/membership/member.go computeMemberID.
pub fn member_id(peer_urls: &[String], token: &str, unix_s: Option<u64>) -> MemberId {
    let mut urls = peer_urls.to_vec();
    urls.sort();
    let mut hash = Sha1::new();
    for url in &urls {
        hash.update(url);
    }
    hash.update(token);
    if let Some(unix_s) = unix_s {
        hash.update(unix_s.to_string());
    }
    MemberId(first_u64(&hash.finalize()))
}

/// Computes a cluster's id from the ids of its initial members.
///
/// Source: etcd v3.7.1 server/etcdserver/api/membership/cluster.go genID.
pub fn cluster_id(members: &[MemberId]) -> ClusterId {
    let mut ids: Vec<u64> = members.iter().map(|m| m.0).collect();
    ids.sort_unstable();
    let mut hash = Sha1::new();
    for id in ids {
        hash.update(id.to_be_bytes());
    }
    ClusterId(first_u64(&hash.finalize()))
}

/// Returns the first 8 bytes of a hash as a big-endian number.
pub(crate) fn first_u64(digest: &[u8]) -> u64 {
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_member_and_cluster_ids_equal_those_of_etcd() {
        let member = member_id(&["http://localhost:2380".to_owned()], "etcd-cluster", None);
        assert_eq!(member.to_string(), "8e9e05c52164694d");
        assert_eq!(cluster_id(&[member]).to_string(), "cdf818194e3a8c32");
    }

    #[test]
    fn member_id_depends_on_time_but_not_on_url_order() {
        let (a, b) = ("http://a:1".to_owned(), "http://b:1".to_owned());
        assert_eq!(
            member_id(&[a.clone(), b.clone()], "t", None),
            member_id(&[b.clone(), a.clone()], "t", None)
        );
        assert_ne!(
            member_id(std::slice::from_ref(&a), "", Some(1)),
            member_id(&[a], "", Some(2))
        );
    }

    #[test]
    fn request_id_counter_overflows_into_time() {
        let mut ids = RequestIds::new(MemberId(0x1_2345), 7);
        let first = ids.next();
        assert_eq!(first, 0x2345 << 48 | 7 << 8 | 1);
        for _ in 0..255 {
            ids.next();
        }
        assert_eq!(ids.next(), 0x2345 << 48 | 8 << 8 | 1);
    }
}
