//! Communication between cluster members, in the peer protocol of etcd 3.7.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! ```text
//! outbound: Transport::send -> StreamWriter (a stream that the peer opened), or
//!                              Pipeline (POST requests, if the peer has no stream open), or
//!                              a task that sends a snapshot
//! inbound:  streams that this member opened, the peer's POST requests and snapshots -> decoder and checks -> Receiver
//! inbound:  the peer's HTTP requests -> Service
//! ```
//!
//! The HTTP library normally owns the connection of a stream. If the stream is idle, the thread that sends a message writes it
//! directly to the socket, because waking the stream's task would take longer than the write.
//!
//! This crate makes no consensus decisions. It passes messages in the types of [`raftpb`](quorate_proto::raftpb). The member that
//! opens a stream reads it, so every pair of members has two streams in each direction. A message that cannot be sent is dropped,
//! counted and reported to the [`Receiver`]. Sending never waits for a peer.
//!
//! | resource that a peer can use | limit |
//! |---|---|
//! | messages queued for a stream | 4096 and 256 MiB |
//! | messages queued for POST requests | 64 |
//! | size of a message on a stream, in a POST request, before an image | 512 MiB, 64 MiB, 64 MiB; memory grows with the received bytes, not with the announced length |
//! | incomplete requests | 256 MiB in total |
//! | connections | 1024, or [`Transport::set_connections_max`]; an idle one is closed after [`Config::read_timeout`], or earlier if another connection needs its slot |
//! | snapshots received at once | 4, each with a few chunks in memory; the [`SnapshotStore`] may use more, for example for an incomplete row |
//! | members that are not known from the log | 16 |
//!
//! etcd's streams have no checksums, so a changed or lost byte inside a value would be stored as part of the value. Quorate
//! members announce checksums in a header that etcd ignores. They then add a crc32 to each batch, POST request and image (see
//! [`Config::checksums`]). Members of etcd receive exactly the bytes that etcd would send. The same header shows which peers
//! support [`Transport::exchange`] and batches of lease requests.
//!
//! A snapshot consists of a raft message and etcd's database image. For a peer that has requested checksums, [`OpenSnapshot`]
//! may use another format instead of the image. The reason is speed: a receiver can load an image only after it has arrived
//! completely, and a Quorate follower should catch up in half of etcd's time. If a snapshot fails, the next one to this peer is
//! an image. After a successful one, the other format is used again.
//!
//! # Example
//!
//! Two members in one process:
//!
//! ```
//! use std::{io, path::PathBuf, sync::Arc, time::Duration};
//!
//! use quorate_transport::quorate_proto::{ClusterId, LeaseId, MemberId, etcdserverpb::Member, raftpb::{Message, MessageType}};
//! use quorate_transport::{
//!     BoxFuture, Config, HashKv, SnapshotFile, SnapshotStore, Parts, Receiver, RejectReason, Service,
//!     TimeToLive, Transport, Versions,
//! };
//! use quorate_threads::{PoolOptions, ThreadPool};
//! use quorate_transport::tokio::{self, sync::mpsc::{UnboundedSender, unbounded_channel}};
//!
//! struct Inbox(UnboundedSender<Message>);
//!
//! impl Receiver for Inbox {
//!     fn messages(&self, messages: Vec<Message>) -> usize {
//!         messages.into_iter().filter_map(|message| self.0.send(message).err()).count()
//!     }
//!     fn snapshot(&self, _: Message, _: PathBuf) {}
//!     fn unreachable(&self, _: MemberId) {}
//!     fn snapshot_sent(&self, _: MemberId, _: bool) {}
//!     fn rejected_by(&self, _: MemberId) {}
//! }
//!
//! /// Rejects all requests.
//! struct Nothing;
//!
//! impl Service for Nothing {
//!     fn members(&self) -> Vec<Member> { vec![] }
//!     fn is_removed(&self, _: MemberId) -> bool { false }
//!     fn versions(&self) -> Versions { Versions::default() }
//!     fn promote(&self, _: MemberId, _: Option<String>) -> BoxFuture<Result<Vec<Member>, RejectReason>> {
//!         Box::pin(async { Err(RejectReason::MemberNotFound) })
//!     }
//!     fn hash_kv(&self, _: i64) -> BoxFuture<Result<HashKv, RejectReason>> { Box::pin(async { Ok(HashKv::default()) }) }
//!     fn renew_lease(&self, _: LeaseId) -> BoxFuture<Result<i64, RejectReason>> {
//!         Box::pin(async { Err(RejectReason::LeaseNotFound) })
//!     }
//!     fn time_to_live(&self, _: LeaseId, _: bool) -> BoxFuture<Result<TimeToLive, RejectReason>> {
//!         Box::pin(async { Err(RejectReason::LeaseNotFound) })
//!     }
//!     fn downgrade_enabled(&self) -> BoxFuture<Result<bool, RejectReason>> { Box::pin(async { Ok(false) }) }
//! }
//!
//! impl SnapshotStore for Nothing {
//!     fn create(&self) -> io::Result<Box<dyn SnapshotFile>> { Err(io::ErrorKind::Unsupported.into()) }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
//! let start = |id: u64| {
//!     let (sender, inbox) = unbounded_channel();
//!     let parts = Parts {
//!         receiver: Arc::new(Inbox(sender)),
//!         service: Arc::new(Nothing),
//!         store: Arc::new(Nothing),
//!     };
//!     let config = Config::new(MemberId(id), ClusterId(7));
//!     let threads = ThreadPool::new(PoolOptions { name: "snapshots", stack_bytes: 1 << 20, threads_max: 4 });
//!     let transport = Transport::start(config, parts, runtime.handle().clone(), None, Default::default(), threads)?;
//!     let listener = std::net::TcpListener::bind("127.0.0.1:0")?;
//!     let address = listener.local_addr()?;
//!     transport.serve(listener.into())?;
//!     Ok::<_, quorate_transport::Error>((transport, format!("http://{address}"), inbox))
//! };
//! let (one, url_of_one, _) = start(1)?;
//! let (two, url_of_two, mut inbox_of_two) = start(2)?;
//! one.add_peer(MemberId(2), &[url_of_two])?;
//! two.add_peer(MemberId(1), &[url_of_one])?;
//!
//! let vote = Message { r#type: Some(MessageType::MsgVote.into()), from: Some(1), to: Some(2), ..Message::default() };
//! one.send(vec![vote.clone()]);
//! let received = runtime.block_on(async { tokio::time::timeout(Duration::from_secs(30), inbox_of_two.recv()).await })?;
//! assert_eq!(received, Some(vote));
//! # Ok(())
//! # }
//! ```

mod codec;
mod config;
mod error;
#[doc(hidden)]
pub mod fuzz;
mod headers;
mod inbound;
mod json;
mod log_rate_limiter;
mod memory_budget;
mod metrics;
mod outbound;
mod peer;
mod peer_state;
mod shared;
mod stream_writer;
mod timeout;
mod timeout_stream;
mod traits;
mod transport;
mod url;
mod version;

// Re-exported because their types appear in public signatures.
pub use {bytes, hyper, quorate_net, quorate_proto, tokio};

pub use config::{Config, dial_timeout};
pub use error::{Error, RejectReason};
pub use inbound::{Newcomer, serve_as_newcomer, serve_probes};
pub use metrics::{Histogram, PeerMetrics};
pub use outbound::PeerClient;
pub use traits::{
    BoxFuture, HashKv, OpenSnapshot, OpenedSnapshot, Receiver, Service, SnapshotFile,
    SnapshotFormat, SnapshotStore, TimeToLive, Versions, WantedData,
};
pub use transport::{Parts, Transport};
