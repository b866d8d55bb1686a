//! Calls that only Linux has, and their fallbacks for other systems.

#[cfg(not(target_os = "linux"))]
pub(crate) use fallback::*;
#[cfg(target_os = "linux")]
pub(crate) use linux::*;

#[cfg(target_os = "linux")]
mod linux {
    use std::os::fd::OwnedFd;

    use rustix::net::{self, AddressFamily, SocketFlags, SocketType, netdevice};

    /// Creates a socket that other programs do not inherit.
    pub(crate) fn stream_socket(family: AddressFamily) -> rustix::io::Result<OwnedFd> {
        net::socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)
    }

    /// Returns the index of the network interface with this name.
    pub(crate) fn interface_index(name: &str) -> Option<u32> {
        let socket = net::socket(AddressFamily::INET6, SocketType::DGRAM, None).ok()?;
        netdevice::name_to_index(socket, name).ok()
    }
}

#[cfg(not(target_os = "linux"))]
mod fallback {
    use std::os::fd::OwnedFd;

    use rustix::io::{FdFlags, fcntl_setfd};
    use rustix::net::{self, AddressFamily, SocketType};

    pub(crate) fn stream_socket(family: AddressFamily) -> rustix::io::Result<OwnedFd> {
        let socket = net::socket(family, SocketType::STREAM, None)?;
        fcntl_setfd(&socket, FdFlags::CLOEXEC).map(|()| socket)
    }

    pub(crate) fn interface_index(_: &str) -> Option<u32> {
        None
    }
}
