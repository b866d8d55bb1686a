//! HTTP headers that identify members and carry checksums.
use http::header::{HeaderMap, HeaderName, HeaderValue};
use quorate_proto::{ClusterId, MemberId};

use crate::version::{UNSPECIFIED, Version};
use crate::{Config, Error};

pub(crate) const SERVER_FROM: HeaderName = HeaderName::from_static("x-server-from");
pub(crate) const SERVER_VERSION: HeaderName = HeaderName::from_static("x-server-version");
pub(crate) const MIN_CLUSTER_VERSION: HeaderName = HeaderName::from_static("x-min-cluster-version");
pub(crate) const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");
pub(crate) const RAFT_TO: HeaderName = HeaderName::from_static("x-raft-to");
/// Header of Quorate members. On streams it requests or announces checksums (`crc32`), on other requests it contains the checksum
/// of the body in hexadecimal. Members of etcd do not send it and ignore it.
pub(crate) const CHECKSUM: HeaderName = HeaderName::from_static("x-quorate-checksum");
/// Header of Quorate members that accompanies [`CHECKSUM`] on streams, POST requests and snapshots. A single flipped bit can
/// remove one of the two headers, but not both. Without this header, a message that lost its [`CHECKSUM`] would look like a
/// message from an etcd member, which has no checksums.
pub(crate) const HAS_CHECKSUM: HeaderName = HeaderName::from_static("x-quorate-sealed");
/// Header of a request under `/quorate/` with the proof that its sender may make it. The service defines its content.
pub(crate) const PROOF: HeaderName = HeaderName::from_static("x-quorate-proof");
pub(crate) const PEER_URLS: HeaderName = HeaderName::from_static("x-peerurls");

/// Identity and versions of this member, encoded as headers.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/http.go and util.go.
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) member_id: MemberId,
    pub(crate) cluster_id: ClusterId,
    pub(crate) server_version: HeaderValue,
    pub(crate) cluster: HeaderValue,
    headers: HeaderMap,
    version: Version,
    min_version: Version,
}

impl Identity {
    /// Encodes the identity from the configuration.
    ///
    /// # Errors
    ///
    /// [`Error::Malformed`] if a version or URL of the configuration is not valid in a header.
    pub(crate) fn new(config: &Config) -> Result<Self, Error> {
        let value = |text: String| {
            HeaderValue::from_str(&text)
                .map_err(|_| Error::Malformed("setting is not a valid header"))
        };
        let version =
            |text: &str| Version::parse(text).ok_or(Error::Malformed("setting is not a version"));
        let server_version = value(config.server_version.clone())?;
        let cluster = value(config.cluster_id.to_string())?;
        let mut headers = HeaderMap::new();
        headers.insert(SERVER_FROM, value(config.member_id.to_string())?);
        headers.insert(SERVER_VERSION, server_version.clone());
        headers.insert(
            MIN_CLUSTER_VERSION,
            value(config.min_cluster_version.clone())?,
        );
        headers.insert(CLUSTER_ID, cluster.clone());
        if !config.peer_urls.is_empty() {
            headers.insert(PEER_URLS, value(config.peer_urls.join(","))?);
        }
        Ok(Self {
            member_id: config.member_id,
            cluster_id: config.cluster_id,
            version: version(&config.server_version)?,
            min_version: version(&config.min_cluster_version)?,
            server_version,
            cluster,
            headers,
        })
    }

    /// Returns the headers of every request to a peer: ids, versions and peer URLs of this member.
    pub(crate) fn request_headers(&self) -> HeaderMap {
        self.headers.clone()
    }

    /// Checks the sender of a request. The versions of both members must be compatible and the cluster must be the same.
    ///
    /// # Errors
    ///
    /// [`Error::IncompatibleVersion`], also for an invalid version; [`Error::ClusterMismatch`].
    pub(crate) fn check(&self, headers: &HeaderMap) -> Result<(), Error> {
        let sender_version =
            version_in(headers, SERVER_VERSION).ok_or(Error::IncompatibleVersion)?;
        let sender_min_version =
            version_in(headers, MIN_CLUSTER_VERSION).ok_or(Error::IncompatibleVersion)?;
        if sender_version < self.min_version || sender_min_version > self.version {
            return Err(Error::IncompatibleVersion);
        }
        if headers.get(CLUSTER_ID) != Some(&self.cluster) {
            return Err(Error::ClusterMismatch);
        }
        Ok(())
    }
}

/// Returns the version in a header: [`UNSPECIFIED`] if the header is missing, `None` if the version is invalid.
pub(crate) fn version_in(headers: &HeaderMap, name: HeaderName) -> Option<Version> {
    match headers.get(name) {
        None => Some(UNSPECIFIED),
        Some(value) if value.is_empty() => Some(UNSPECIFIED),
        Some(value) => Version::parse(value.to_str().ok()?),
    }
}

/// Value of [`HAS_CHECKSUM`].
const YES: HeaderValue = HeaderValue::from_static("yes");

/// Sets both checksum headers.
pub(crate) fn set_checksum(headers: &mut HeaderMap, checksum: HeaderValue) {
    headers.insert(CHECKSUM, checksum);
    headers.insert(HAS_CHECKSUM, YES);
}

/// Returns the value of the [`CHECKSUM`] header, or `None` if the sender uses no checksums.
///
/// # Errors
/// [`Error::Malformed`] if only one of the two checksum headers is present.
pub(crate) fn checksum_in(headers: &HeaderMap) -> Result<Option<&HeaderValue>, Error> {
    let checksum = headers.get(CHECKSUM);
    if checksum.is_some() == headers.contains_key(HAS_CHECKSUM) {
        Ok(checksum)
    } else {
        Err(Error::Malformed("headers of a message with a checksum"))
    }
}

/// Value of [`CHECKSUM`] on streams.
pub(crate) const CRC32: HeaderValue = HeaderValue::from_static("crc32");

/// Value of [`CHECKSUM`] for a snapshot. The image is followed by the crc32 of the whole body before it: four bytes, big-endian.
pub(crate) const TRAILING: HeaderValue = HeaderValue::from_static("trailing");

/// Returns the value of [`CHECKSUM`] for a body.
pub(crate) fn checksum_of(body: &[u8]) -> HeaderValue {
    checksum_value(crc32fast::hash(body))
}

/// Returns the value of [`CHECKSUM`] for a request with a topic. It covers the topic as well, so that a change of the topic is
/// detected.
pub(crate) fn checksum_of_request(topic: &str, body: &[u8]) -> HeaderValue {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(body);
    hasher.update(topic.as_bytes());
    checksum_value(hasher.finalize())
}

fn checksum_value(checksum: u32) -> HeaderValue {
    HeaderValue::from_str(&format!("{checksum:08x}")).unwrap_or(CRC32)
}

/// Parses the member id in a header. Returns `None` if the header is missing or invalid.
pub(crate) fn id_in(headers: &HeaderMap, name: HeaderName) -> Option<MemberId> {
    parse_id(headers.get(name)?.to_str().ok()?)
}

/// Maximum length in bytes of received text in a log message.
const LOGGED_TEXT_BYTES_MAX: usize = 256;

/// Truncates received text for a log message.
pub(crate) fn truncate_for_log(text: &str) -> &str {
    &text[..text.floor_char_boundary(LOGGED_TEXT_BYTES_MAX)]
}

/// Parses a hexadecimal member id.
pub(crate) fn parse_id(text: &str) -> Option<MemberId> {
    // `from_str_radix` would accept a sign.
    if text.starts_with('+') {
        return None;
    }
    u64::from_str_radix(text, 16).ok().map(MemberId)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity() -> Identity {
        Identity::new(&Config::new(MemberId(1), ClusterId(0xabc))).unwrap()
    }

    fn headers_with(server: &str, min: &str, cluster: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        let pairs = [
            (SERVER_VERSION, server),
            (MIN_CLUSTER_VERSION, min),
            (CLUSTER_ID, cluster),
        ];
        for (name, value) in pairs.into_iter().filter(|(_, value)| *value != "-") {
            headers.insert(name, HeaderValue::from_str(value).unwrap());
        }
        headers
    }

    #[test]
    fn single_bit_flip_cannot_remove_checksum_header() {
        let mut headers = HeaderMap::new();
        set_checksum(&mut headers, CRC32);
        let line = |(name, value): (&HeaderName, &HeaderValue)| {
            [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat()
        };
        let text: Vec<u8> = headers.iter().flat_map(line).collect();
        let read = |text: &[u8]| {
            let mut headers = HeaderMap::new();
            for line in text.split(|byte| *byte == b'\n') {
                let Some(colon) = line.iter().position(|byte| *byte == b':') else {
                    continue;
                };
                let name = HeaderName::from_bytes(&line[..colon]).ok()?;
                let value = HeaderValue::from_bytes(line[colon + 1..].trim_ascii()).ok()?;
                headers.insert(name, value);
            }
            Some(headers)
        };
        assert_eq!(checksum_in(&read(&text).unwrap()).unwrap(), Some(&CRC32));
        for bit in 0..text.len() * 8 {
            let mut changed = text.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            // A line that is not a valid header is rejected earlier.
            if let Some(headers) = read(&changed) {
                assert!(!matches!(checksum_in(&headers), Ok(None)), "bit {bit}");
            }
        }
        assert!(matches!(checksum_in(&HeaderMap::new()), Ok(None)));
    }

    #[test]
    fn requests_need_compatible_version_and_same_cluster() {
        let us = identity();
        assert!(us.check(&us.request_headers()).is_ok());
        assert!(us.check(&headers_with("3.0.0", "3.7.9", "abc")).is_ok());
        assert!(us.check(&headers_with("4.1.0", "3.0.0", "abc")).is_ok());
        for (server, min) in [
            ("2.9.9", "2.0.0"),
            ("3.8.0", "3.8.0"),
            ("-", "3.0.0"),
            ("x", "3.0.0"),
            ("3.7.1", "x"),
        ] {
            let refusal = us.check(&headers_with(server, min, "abc"));
            assert!(
                matches!(refusal, Err(Error::IncompatibleVersion)),
                "{server} {min}"
            );
        }
        for cluster in ["-", "0abc", "ABC", "abd"] {
            let refusal = us.check(&headers_with("3.7.1", "3.0.0", cluster));
            assert!(matches!(refusal, Err(Error::ClusterMismatch)), "{cluster}");
        }
    }

    #[test]
    fn member_ids_are_parsed_as_hexadecimal() {
        assert_eq!(parse_id("00ff"), Some(MemberId(255)));
        for bad in ["", "+1", "-1", "0x1", "g", "10000000000000000"] {
            assert_eq!(parse_id(bad), None, "{bad}");
        }
    }
}
