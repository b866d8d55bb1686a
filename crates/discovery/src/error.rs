//! Errors of a discovery, with the texts of etcd.

use std::fmt;

/// Error that ends a discovery.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// The client of the discovery service cannot be created: a certificate file cannot be used, or the login has failed.
    Client(String),
    /// The discovery service has no size for this token.
    SizeNotFound,
    /// The size is not a positive number.
    BadSize,
    /// Enough other members have registered before this one.
    FullCluster,
    /// A member has registered an invalid URL.
    InvalidUrl,
    /// DNS has no usable record.
    Dns(String),
    /// No SRV record has the address of the member with this name.
    NotInSrvRecords(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(text) | Self::Dns(text) => f.write_str(text),
            Self::SizeNotFound => f.write_str("discovery: size key not found"),
            Self::BadSize => f.write_str("discovery: size key is bad"),
            Self::FullCluster => f.write_str("discovery: cluster is full"),
            Self::InvalidUrl => f.write_str("discovery: invalid peer URL"),
            Self::NotInSrvRecords(name) => {
                write!(f, "cannot find local etcd member {name:?} in SRV records")
            }
        }
    }
}

impl std::error::Error for Error {}
