//! Peer URLs for a cluster inside this process. All must be known before the first member starts.
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;

use rustix::net::{self, AddressFamily, SocketFlags, SocketType, sockopt};
use tempfile::TempDir;

/// Longest path of a directory whose sockets fit the system's limit of 107 bytes.
const DIR_BYTES_MAX: usize = 100;

/// URLs that nobody else gets until this is dropped.
#[derive(Debug)]
pub(crate) struct PeerAddresses {
    pub(crate) urls: Vec<String>,
    _dir: TempDir,
    _ports: Vec<OwnedFd>,
}

impl PeerAddresses {
    /// Reserves Unix sockets in a temporary directory, or ports of `127.0.0.1` if its path does not fit into a URL.
    pub(crate) fn reserve(count: usize) -> io::Result<Self> {
        let dir = TempDir::with_prefix("quorate-")?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte);
        let fits = |path: &&str| path.len() <= DIR_BYTES_MAX && path.bytes().all(is_plain);
        let (urls, ports) = match dir.path().to_str().filter(fits) {
            Some(path) => {
                let url = |number| format!("unix://{path}/{number}");
                ((1..=count).map(url).collect(), Vec::new())
            }
            None => (0..count)
                .map(|_| reserve_port())
                .collect::<io::Result<_>>()?,
        };
        Ok(Self {
            urls,
            _dir: dir,
            _ports: ports,
        })
    }
}

/// Binds a free port without listening. The system then gives it only to a socket that asks for its number.
fn reserve_port() -> io::Result<(String, OwnedFd)> {
    let family = AddressFamily::INET;
    let kind = SocketType::STREAM;
    let socket = net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;
    net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
    let address = SocketAddr::try_from(net::getsockname(&socket)?)?;
    Ok((format!("http://{address}"), socket))
}
