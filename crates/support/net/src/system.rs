//! Calls that only Linux has.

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
