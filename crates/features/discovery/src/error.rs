//! Errors of a discovery, with the texts of etcd.

/// Error that ends a discovery.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The client of the discovery service cannot be created: a certificate file cannot be used, or the login has failed.
    #[error("{0}")]
    Client(String),
    /// The discovery service has no size for this token.
    #[error("discovery: size key not found")]
    SizeNotFound,
    /// The size is not a positive number.
    #[error("discovery: size key is bad")]
    BadSize,
    /// Enough other members have registered before this one.
    #[error("discovery: cluster is full")]
    FullCluster,
    /// A member has registered an invalid URL.
    #[error("discovery: invalid peer URL")]
    InvalidUrl,
    /// DNS has no usable record.
    #[error("{0}")]
    Dns(String),
    /// No SRV record has the address of the member with this name.
    #[error("cannot find local etcd member {0:?} in SRV records")]
    NotInSrvRecords(String),
}
