//! Clients that a service sends to other servers.
//!
//! By default, a gRPC client keeps one connection whatever its calls return, and takes its next endpoint only if an attempt to connect
//! fails. So the connection of such a client is shut down, and the next one from its address is closed before the handshake. A client
//! without another endpoint gets through at its second attempt.
use std::collections::BTreeSet;
use std::net::IpAddr;

use parking_lot::Mutex;

/// Largest number of addresses. One more displaces another, whose client is then sent away once more.
const ADDRESSES_MAX: usize = 4_096;

/// The addresses whose next HTTP/2 connection is closed. All threads share them.
#[derive(Debug, Default)]
pub(crate) struct Dismissals(Mutex<BTreeSet<IpAddr>>);

impl Dismissals {
    pub(crate) fn insert(&self, address: IpAddr) {
        let mut addresses = self.0.lock();
        if addresses.len() >= ADDRESSES_MAX {
            addresses.pop_first();
        }
        addresses.insert(address);
    }

    /// Returns true if a new connection from this address must be closed.
    pub(crate) fn take(&self, address: IpAddr) -> bool {
        self.0.lock().remove(&address)
    }
}
