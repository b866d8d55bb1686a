//! Finds the process that opened a connection, in the system's table of connections. This works for any program.
//!
//! A lookup takes long on a busy machine, and after a start all members connect at the same time. So a separate thread handles
//! all waiting lookups at once.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use tokio::sync::{mpsc, oneshot};

use super::proxy::Place;

/// Remote and local address of an accepted connection.
type ConnectionEnds = (SocketAddr, SocketAddr);

/// Finds the owners of connections. Cheap to clone; its thread ends with the last clone.
#[derive(Debug, Clone)]
pub(super) struct ConnectionOwners {
    processes: Arc<Mutex<BTreeMap<Place, u32>>>,
    lookups: mpsc::UnboundedSender<(ConnectionEnds, oneshot::Sender<Option<Place>>)>,
}

impl ConnectionOwners {
    /// Creates the lookup without any processes.
    pub(super) fn new() -> io::Result<ConnectionOwners> {
        let processes: Arc<Mutex<BTreeMap<Place, u32>>> = Arc::default();
        let (lookups, mut receiver) = mpsc::unbounded_channel();
        let of_thread = Arc::clone(&processes);
        thread::Builder::new()
            .name("dialers".to_owned())
            .spawn(move || {
                while let Some(first) = receiver.blocking_recv() {
                    let mut all = vec![first];
                    while let Ok(next) = receiver.try_recv() {
                        all.push(next);
                    }
                    let processes = of_thread
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .clone();
                    answer_lookups(&processes, all);
                }
            })?;
        Ok(ConnectionOwners { processes, lookups })
    }

    /// Sets the process of a member.
    pub(super) fn set_process(&self, place: Place, pid: u32) {
        self.processes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(place, pid);
    }

    /// Returns the member whose process opened a connection.
    pub(super) async fn find(&self, from: SocketAddr, local: SocketAddr) -> Option<Place> {
        let (sender, found) = oneshot::channel();
        self.lookups.send(((from, local), sender)).ok()?;
        found.await.ok()?
    }
}

fn answer_lookups(
    processes: &BTreeMap<Place, u32>,
    lookups: Vec<(ConnectionEnds, oneshot::Sender<Option<Place>>)>,
) {
    // If a table cannot be read, no owner is found, and the caller tries again.
    let table = fs::read("/proc/net/tcp").unwrap_or_default();
    let owners = inode_owners(processes);
    for ((from, local), sender) in lookups {
        let inode = socket_inode(&table, from.port(), local.port());
        let place = inode.and_then(|inode| owners.get(&inode)).copied();
        // The caller may be gone.
        let _ = sender.send(place);
    }
}

/// Returns the inode of the socket with these ports. Only its line is parsed: the table has thousands for closed connections.
fn socket_inode(table: &[u8], own_port: u16, remote_port: u16) -> Option<u64> {
    let own = format!(":{own_port:04X} ");
    memchr::memmem::find_iter(table, &own).find_map(|at| {
        let line = table[at..].split(|byte| *byte == b'\n').next()?;
        let fields = Vec::from_iter(str::from_utf8(line).ok()?.split_whitespace());
        let is_own = fields.get(1)?.ends_with(&format!(":{remote_port:04X}"));
        fields
            .get(8)?
            .parse()
            .ok()
            .filter(|inode| is_own && *inode != 0)
    })
}

/// Returns the owners of socket inodes.
fn inode_owners(processes: &BTreeMap<Place, u32>) -> BTreeMap<u64, Place> {
    let mut owners = BTreeMap::new();
    for (place, pid) in processes {
        let Ok(descriptors) = fs::read_dir(format!("/proc/{pid}/fd")) else {
            continue;
        };
        for entry in descriptors.flatten() {
            // The descriptor may have been closed in the meantime.
            let Ok(link) = fs::read_link(entry.path()) else {
                continue;
            };
            let inode = link.to_str().and_then(|link| {
                let inode = link.strip_prefix("socket:[")?.strip_suffix(']')?;
                inode.parse().ok()
            });
            owners.extend(inode.map(|inode: u64| (inode, *place)));
        }
    }
    owners
}
