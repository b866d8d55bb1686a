//! Reads entries from the WAL for followers that lag behind. `core/src/parts/raft_node/catch_up.rs` decides which.
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use quorate_core::LogReadJob;
use quorate_disk::Disk;
use quorate_wal::{Error, LogReader};

use crate::queue::{Event, Queue};
use crate::tasks::{self, Workers};

/// Time without a read after which the positions of the followers are forgotten. Finding one again costs a pass over a segment.
const IDLE_TIME: Duration = Duration::from_secs(600);

/// Starts the thread, which ends when the result is dropped. The member has one job at a time.
pub(super) fn start(
    threads: &Workers,
    disk: Arc<dyn Disk>,
    wal_dir: &Path,
    queue: Queue,
) -> io::Result<SyncSender<LogReadJob>> {
    let (sender, jobs) = sync_channel(1);
    let wal_dir = wal_dir.to_owned();
    threads.spawn(tasks::CATCH_UP, move || run(&jobs, &disk, &wal_dir, &queue))?;
    Ok(sender)
}

fn run(jobs: &Receiver<LogReadJob>, disk: &Arc<dyn Disk>, wal_dir: &Path, queue: &Queue) {
    let mut readers = BTreeMap::new();
    loop {
        let job = match jobs.recv_timeout(IDLE_TIME) {
            Ok(job) => job,
            Err(RecvTimeoutError::Timeout) => {
                readers.clear();
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let follower = job.follower;
        let reader = readers.entry(follower).or_insert_with(|| {
            tracing::info!("remote-peer-id" = %follower, "sending entries from the WAL to a follower that lags behind");
            LogReader::new(disk.clone(), wal_dir)
        });
        let read = job.run(reader);
        if let Err(error) = &read.entries {
            tracing::warn!("remote-peer-id" = %follower, %error, "cannot read entries for a follower; it gets a snapshot");
            if matches!(error, Error::Corrupt(_)) {
                queue.push(Event::LogDamaged);
            }
        }
        queue.push(Event::LogRead(Box::new(read)));
    }
}
