//! The threads of the connections to other members.
use std::io;

use quorate_net::RuntimeThread;
use tokio::runtime::Handle;

use crate::tasks::{self, Task};

/// Number of processors for each thread that writes streams of entries.
const PROCESSORS_PER_STREAM_THREAD: usize = 8;
/// Most such threads: one for each follower in a cluster of five.
const STREAM_THREADS_MAX: usize = 4;

/// The threads `peer-streams` and `peers`. Dropping it ends them in that order.
pub(super) struct PeerThreads {
    streams: Vec<RuntimeThread>,
    peers: RuntimeThread,
}

impl PeerThreads {
    /// Starts the thread `peers`, and one stream thread per `PROCESSORS_PER_STREAM_THREAD` processors, which may be
    /// none.
    pub(super) fn start(processors: usize) -> io::Result<Self> {
        let start = |task: Task| {
            RuntimeThread::start_with_stack(task.name().to_owned(), task.stack_bytes())
        };
        let count = STREAM_THREADS_MAX.min(processors / PROCESSORS_PER_STREAM_THREAD);
        let streams = (0..count).map(|_| start(tasks::PEER_STREAMS));
        Ok(Self {
            streams: streams.collect::<io::Result<_>>()?,
            peers: start(tasks::PEERS)?,
        })
    }

    pub(super) fn peers(&self) -> &Handle {
        self.peers.handle()
    }

    pub(super) fn streams(&self) -> Vec<Handle> {
        Vec::from_iter(self.streams.iter().map(|thread| thread.handle().clone()))
    }
}
