//! Free ports for servers.

use std::collections::VecDeque;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Mutex;

/// First port of the search. All ports are below the range from which the system assigns ports, so that a port stays free while
/// its server is stopped, and below those of the tour.
const FIRST: u16 = 10_000;
const BLOCK_LEN: u16 = 32;
const BLOCK_COUNT: u16 = 384;
/// Largest number of blocks that a process reserves. It then releases the oldest.
const RESERVED_BLOCKS_MAX: usize = 128;

static PORTS: Mutex<Ports> = Mutex::new(Ports::NONE);

/// Returns a free port on 127.0.0.1, and reserves it against the other tests of all processes.
///
/// # Panics
/// No port is free.
#[must_use]
pub fn free_port() -> u16 {
    let mut ports = PORTS.lock().expect("no thread panics with it");
    // A connection attempt is used instead of a bind: another thread may start a process at this moment, and its copy of a
    // bound socket would keep the port in use.
    let is_free = |port: &u16| {
        let attempt = TcpStream::connect(("127.0.0.1", *port));
        attempt.is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    let mut candidates = ports.by_ref().take(usize::from(BLOCK_COUNT * BLOCK_LEN));
    candidates.find(is_free).expect("a port is free")
}

/// Reserved blocks of ports. A reservation is an abstract Unix socket, which the system releases when the process exits.
struct Ports {
    reservations: VecDeque<(u16, UnixDatagram)>,
    unused: Range<u16>,
}

impl Ports {
    const NONE: Self = Self {
        reservations: VecDeque::new(),
        unused: 0..0,
    };

    fn reserve_block(&mut self) -> Option<()> {
        let start = match self.reservations.back() {
            Some((block, _)) => *block,
            None => u16::try_from(std::process::id() % u32::from(BLOCK_COUNT)).ok()?,
        };
        let (block, socket) = (start..BLOCK_COUNT).chain(0..start).find_map(|block| {
            let name = SocketAddr::from_abstract_name(format!("quorate-test-ports-{block}"));
            Some((block, UnixDatagram::bind_addr(&name.ok()?).ok()?))
        })?;
        if self.reservations.len() == RESERVED_BLOCKS_MAX {
            self.reservations.pop_front();
        }
        self.reservations.push_back((block, socket));
        let first = FIRST + block * BLOCK_LEN;
        self.unused = first..first + BLOCK_LEN;
        Some(())
    }
}

impl Iterator for Ports {
    type Item = u16;

    fn next(&mut self) -> Option<u16> {
        if self.unused.is_empty() {
            self.reserve_block()?;
        }
        self.unused.next()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn searches_that_begin_at_the_same_block_share_no_port() {
        let pairs = Ports::NONE.zip(Ports::NONE).take(100);
        let ports: BTreeSet<u16> = pairs.flat_map(<[u16; 2]>::from).collect();
        assert_eq!(ports.len(), 200);
    }
}
