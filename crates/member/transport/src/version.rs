//! Versions that the protocol between members depends on.

pub(crate) use quorate_proto::Version;

/// Version of a member that does not send one.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/util.go `serverVersion`.
pub(crate) const UNSPECIFIED: Version = Version { major: 2, minor: 0 };

/// First version that supports the streams of this protocol.
///
/// Source: etcd v3.7.1 server/etcdserver/api/rafthttp/stream.go `supportedStream`.
pub(crate) const STREAM_VERSION_MIN: Version = Version { major: 2, minor: 1 };
