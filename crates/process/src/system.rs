//! Calls that only Linux has, and their fallbacks for other systems.

#[cfg(not(target_os = "linux"))]
pub(crate) use fallback::*;
#[cfg(target_os = "linux")]
pub(crate) use linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::io;
    use std::os::linux::net::SocketAddrExt as _;
    use std::os::unix::net::SocketAddr;

    /// Flag of `mlockall` that locks a page only from its first use on.
    pub(crate) const LOCK_ON_FAULT: libc::c_int = libc::MCL_ONFAULT;

    /// Returns the address of a Unix socket that has no file.
    pub(crate) fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
        SocketAddr::from_abstract_name(name)
    }
}

#[cfg(not(target_os = "linux"))]
mod fallback {
    use std::io;
    use std::os::unix::net::SocketAddr;

    pub(crate) const LOCK_ON_FAULT: libc::c_int = 0;

    pub(crate) fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}
