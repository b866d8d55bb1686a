//! Options for opening a backend.

use std::fmt;

/// Cluster and member that a file belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Identity {
    /// Id of the cluster.
    pub cluster_id: u64,
    /// Id of the member.
    pub member_id: u64,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "member {:x} of cluster {:x}",
            self.member_id, self.cluster_id
        )
    }
}

/// Options of [`Backend::open`](crate::Backend::open).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// True to create the file if it does not exist.
    pub create: bool,
    /// Identity to write to a new file, or to compare with that of an existing one. With `None`, a new file gets no identity, and
    /// an existing file is opened whatever its identity is.
    pub identity: Option<Identity>,
    /// Memory for pages of the file, in bytes. Up to half of it holds pages that a flush is about to write.
    pub page_cache_bytes: usize,
    /// Memory for values that were read from the file, and for the way to them, in bytes. 0 disables this cache. It takes a large
    /// value only at its second read.
    pub value_cache_bytes: u64,
}

/// Default of [`Options::page_cache_bytes`]. It is small, because this cache cannot shrink, and fills with written pages however
/// little data there is. The system caches the same pages.
pub const PAGE_CACHE_BYTES_DEFAULT: usize = 4 << 20;
/// Default of [`Options::value_cache_bytes`].
pub const VALUE_CACHE_BYTES_DEFAULT: u64 = 32 << 20;

impl Default for Options {
    fn default() -> Options {
        Options {
            create: true,
            identity: None,
            page_cache_bytes: PAGE_CACHE_BYTES_DEFAULT,
            value_cache_bytes: VALUE_CACHE_BYTES_DEFAULT,
        }
    }
}
