//! Feeds of committed entries, for readers on other threads. The member decides everything (`core/src/feed.rs`). This
//! module carries the requests to the raft loop, and the replies back.
//!
//! A feed provides applied entries with their term and digest:
//!
//! 1. Request entries starting at an index, releasing earlier ones (`read` in `node/src/storage/feed.rs`; on the reader's thread).
//! 2. Reply with up to 1,024 entries from memory, or with their indexes and digests (`take_feed_reply` in `core/src/member/feeds.rs`; on
//!    `engine`).
//! 3. In the latter case, read the entries from the WAL, without locking or repairing it (`LogReader` in `wal/src/reader.rs`; on the
//!    reader's thread).
//! 4. Apply them to standalone stores, and compare digests (`Applier` in `core/src/driver/applier.rs`; on the reader's thread).
//!
//! The WAL retains segments for an open feed, up to the feed's limit and a quarter of the free space (`core/src/feed/subscriptions.rs`).
//! Beyond that, or after the member receives a Raft snapshot, the reader gets an error and takes a new image.
//!
//! The WAL stores no digests. An entry has none if it was applied before startup, or if it both predates the feed and is more than 65,536
//! entries old. A member supports up to 64 feeds, which close when it stops.
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, SyncSender};
use std::time::Duration;

use quorate_core::{CommittedEntry, FeedError, FeedId, FeedReply, Member};
use quorate_disk::Disk;
use quorate_wal::LogReader;

use crate::queue::{Event, Queue};

type Reply = Result<FeedReply, FeedError>;

/// Opens the feeds of a node. Cheap to clone.
#[derive(Clone)]
pub struct Feeds {
    /// Has few commands for each feed. It closes when the raft loop ends, so that no reader waits forever.
    commands: Sender<Command>,
    queue: Queue,
    disk: Arc<dyn Disk>,
    wal_dir: PathBuf,
}

/// Reader of committed entries. Dropping it closes the feed.
pub struct Feed {
    feeds: Feeds,
    id: FeedId,
    /// Index of the next entry to return.
    next: u64,
    /// True if the last request has no reply yet.
    is_requested: bool,
    replies: Receiver<Reply>,
    log: LogReader,
}

/// The raft loop's end of all feeds.
pub(crate) struct FeedChannels {
    commands: Receiver<Command>,
    replies: BTreeMap<FeedId, SyncSender<Reply>>,
}

enum Command {
    Open {
        first: u64,
        lag_bytes_max: u64,
        opened: SyncSender<Result<(FeedId, Receiver<Reply>), FeedError>>,
    },
    Request(FeedId, u64),
    KeepFrom(FeedId, u64),
    Close(FeedId),
}

impl Feeds {
    /// Creates both ends, for the raft loop with this queue and the log in `wal_dir`.
    pub(crate) fn new(queue: Queue, disk: Arc<dyn Disk>, wal_dir: PathBuf) -> (Self, FeedChannels) {
        let (commands, receiver) = mpsc::channel();
        let channels = FeedChannels {
            commands: receiver,
            replies: BTreeMap::new(),
        };
        (
            Self {
                commands,
                queue,
                disk,
                wal_dir,
            },
            channels,
        )
    }

    /// Opens a feed of the entries from `first` on, and waits for the raft loop to confirm it. The member keeps up to
    /// `lag_bytes_max` of its log for the feed; see [`Member::open_feed`].
    ///
    /// # Errors
    /// [`FeedError::TooMany`], [`FeedError::Stopped`].
    pub fn open(&self, first: u64, lag_bytes_max: u64) -> Result<Feed, FeedError> {
        let (opened, result) = mpsc::sync_channel(1);
        self.send(Command::Open {
            first,
            lag_bytes_max,
            opened,
        });
        let (id, replies) = result.recv().map_err(|_| FeedError::Stopped)??;
        Ok(Feed {
            feeds: self.clone(),
            id,
            next: first,
            is_requested: false,
            replies,
            log: LogReader::new(self.disk.clone(), &self.wal_dir),
        })
    }

    /// Passes a command to the raft loop, unless that has ended.
    fn send(&self, command: Command) {
        if self.commands.send(command).is_ok() {
            self.queue.push(Event::FeedCommand);
        }
    }
}

impl Feed {
    /// Returns the next entries, or none if no further one is applied within `timeout`. The log is no longer kept for
    /// the entries that earlier calls have returned. Blocks, and may read files.
    ///
    /// # Errors
    /// See [`FeedError`]. No entry is skipped after an error.
    pub fn read(&mut self, timeout: Duration) -> Result<Vec<CommittedEntry>, FeedError> {
        // A request that has timed out is still open, so the next call waits for the same reply.
        if !self.is_requested {
            self.is_requested = true;
            self.feeds.send(Command::Request(self.id, self.next));
        }
        let reply = match self.replies.recv_timeout(timeout) {
            Ok(reply) => reply,
            Err(RecvTimeoutError::Timeout) => return Ok(Vec::new()),
            Err(RecvTimeoutError::Disconnected) => return Err(FeedError::Stopped),
        };
        self.is_requested = false;
        let entries = reply?.into_entries(&mut self.log)?;
        self.next = entries
            .last()
            .map_or(self.next, |last| last.entry.index + 1);
        Ok(entries)
    }

    /// Keeps the log from the entry `first` on, as [`Member::keep_feed_from`] does. It is for a feed that nobody reads.
    pub(crate) fn keep_from(&mut self, first: u64) {
        if self.next != first {
            self.next = first;
            self.feeds.send(Command::KeepFrom(self.id, first));
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.feeds.send(Command::Close(self.id));
    }
}

impl FeedChannels {
    /// Passes the readers' commands to the member.
    pub(crate) fn handle_commands(&mut self, member: &mut Member) {
        for command in self.commands.try_iter() {
            match command {
                Command::Open {
                    first,
                    lag_bytes_max,
                    opened,
                } => {
                    let result = member.open_feed(first, lag_bytes_max).map(|id| {
                        let (sender, replies) = mpsc::sync_channel(1);
                        self.replies.insert(id, sender);
                        (id, replies)
                    });
                    let _ = opened.try_send(result);
                }
                Command::Request(id, next) => member.request_feed(id, next),
                Command::KeepFrom(id, first) => member.keep_feed_from(id, first),
                Command::Close(id) => {
                    member.close_feed(id);
                    self.replies.remove(&id);
                }
            }
        }
    }

    /// Passes the member's replies to the readers. Never waits: a reader has at most one open request.
    pub(crate) fn deliver_replies(&self, replies: Vec<(FeedId, Reply)>) {
        for (id, reply) in replies {
            if let Some(reader) = self.replies.get(&id) {
                let _ = reader.try_send(reply);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use quorate_core::{Applier, Proposal, ReplySink, Request, Submission, SubmitResult, Token};
    use quorate_proto::etcdserverpb::PutRequest;
    use quorate_tls::{ClientTls, TlsOptions};

    use super::*;
    use crate::config::{self, Loaded, MemoryBudgets};
    use crate::data_dir::recovery;
    use crate::error::ExitReason;
    use crate::start::{Host, Plan, StartContext, Starter};
    use crate::{Node, Options};

    const TIMEOUT: Duration = Duration::from_secs(60);

    struct Results(Sender<SubmitResult>);

    impl ReplySink for Results {
        fn deliver(&mut self, replies: Vec<(Token, SubmitResult)>) {
            for (_, result) in replies {
                self.0.send(result).unwrap();
            }
        }

        fn published(&mut self) {}
    }

    struct Portless;

    impl Host for Portless {
        fn peer_listeners(&mut self) -> Result<Vec<quorate_net::Listener>, String> {
            Ok(Vec::new())
        }

        fn announce(&mut self, _: Plan, _: &str) -> bool {
            true
        }
    }

    /// Starts a node that keeps few entries in memory, and waits until it is ready.
    fn start(dir: &Path) -> (Node, Receiver<SubmitResult>) {
        let data_dir = format!("--data-dir={}", dir.display());
        let flags = ["quorate", &data_dir, "--snapshot-catchup-entries=1"];
        let Loaded::Start { config, .. } = config::load(flags.map(Into::into), []) else {
            panic!("bad flags");
        };
        let (results, taken) = mpsc::channel();
        let (events, event) = mpsc::channel();
        let budgets = MemoryBudgets::new(64 << 20, 1 << 20);
        let peer_tls = ClientTls::new(&TlsOptions::default(), &[]).unwrap();
        let ctx = StartContext {
            config: &config,
            budgets: &budgets,
            peer_tls: &peer_tls,
            restore: recovery::restore,
            waits_for_data_dir: false,
        };
        let opened = Starter::default().open(ctx, &mut Portless).unwrap();
        let node = Node::start(
            opened,
            Options {
                config: &config,
                budgets,
                logger: &crate::log::Logger::for_tracing(),
                peer_listeners: Vec::new(),
                peer_tls,
                peer_connections_max: 1,
                processors: 1,
                hurries: true,
                restore: recovery::restore,
                replies: Results(results),
                on_event: Arc::new(move |event| events.send(event).unwrap_or_default()),
            },
        );
        let node = node.unwrap();
        assert_eq!(event.recv_timeout(TIMEOUT), Ok(crate::NodeEvent::Ready));
        (node, taken)
    }

    fn put(node: &Node, results: &Receiver<SubmitResult>, count: u64) {
        let put = |number: u64| Proposal {
            token: Token(number),
            request: Request::Put(PutRequest {
                key: number.to_string().into(),
                ..PutRequest::default()
            }),
            raw: None,
            identity: quorate_auth::Identity::NONE,
            added_bytes: 0,
        };
        let mut puts = (1..=count).map(put).map(Submission::Propose).collect();
        node.handles().intake.submit(&mut puts);
        for _ in 0..count {
            let result = results.recv_timeout(TIMEOUT).unwrap();
            assert!(matches!(result, SubmitResult::Applied(_)), "{result:?}");
        }
    }

    #[test]
    fn a_node_feeds_old_and_new_entries_until_it_stops() {
        let dir = tempfile::tempdir().unwrap();
        let (node, results) = start(dir.path());
        let disk = Arc::new(quorate_disk::SimDisk::new(1));
        let backend = quorate_backend::Backend::open(disk, Path::new("/db"), Default::default());
        let options = recovery::Options {
            kv: Default::default(),
            lease: Default::default(),
            auth: Default::default(),
            max_learners: 1,
        };
        let stores = recovery::restore(&backend.unwrap(), &options, None).unwrap();
        let mut copy = Applier::new(stores, false);
        let feeds = node.feeds().clone();
        let mut feed = feeds.open(1, u64::MAX).unwrap();
        // After the first round, the entries are only in the files.
        for count in [300, 1] {
            put(&node, &results, count);
            let original = node.handles().live.reader();
            while copy.stores().kv.current_revision() < original.current_revision() {
                let entries = feed.read(TIMEOUT).unwrap();
                assert!(!entries.is_empty() && entries.iter().all(|e| e.digest.is_some()));
                copy.apply(0, &entries).unwrap();
            }
            let hash = copy.stores().kv.reader().hash_kv(0).unwrap();
            assert_eq!(hash, original.hash_kv(0).unwrap());
            // This leaves a request open.
            copy.apply(0, &feed.read(Duration::ZERO).unwrap()).unwrap();
        }

        let mut ahead = feeds.open(1_000, u64::MAX).unwrap();
        assert_eq!(ahead.read(Duration::ZERO).unwrap(), []);
        assert!(matches!(node.stop(), ExitReason::Stopped));
        for _ in 0..2 {
            assert!(matches!(ahead.read(TIMEOUT), Err(FeedError::Stopped)));
        }
        assert!(matches!(feeds.open(1, 0), Err(FeedError::Stopped)));
    }
}
