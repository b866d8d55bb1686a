//! Calls that only Linux has.

use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;

/// Flag of `mlockall` that locks a page only from its first use on.
pub(crate) const LOCK_ON_FAULT: libc::c_int = libc::MCL_ONFAULT;

/// Returns the address of a Unix socket that has no file.
pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(name)
}
