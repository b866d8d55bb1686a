//! One cluster member as a deterministic state machine: submissions, log completions and ticks in, work out.
//!
//! **This crate is offered** for other programs.
//!
//! A [`Member`] owns raft and all replicated state ([`Stores`]). It has no threads, clocks or sockets, and leaves the
//! writing of files to its driver. The driver reports events with `handle_*`, takes the [`Output`], does its work, and
//! reports the completion. The same member runs on the server's threads and in the simulator.
//!
//! ```text
//! submissions --> admit --> raft --> Output::persist ---> (log) --> handle_synced --> raft: committed
//!                                                                                       |
//! Output::replies <--- publish <-- one ApplyTxn per batch <-- apply in log order <------+
//! ```
//!
//! | guarantee | where |
//! |---|---|
//! | a request is answered only after its entry is durable and applied | [`Member::handle_synced`] needs a [`quorate_wal::Synced`], which only the log creates |
//! | data, leases, auth, members, alarms, applied index and digest commit together | `ApplyBatch`, which needs no raft |
//! | configuration changes keep etcd's bytes and are translated in one place | `reconfigure` |
//! | no message from another member can crash the process or break a guarantee | `message_validation` and `check_against_log`, before raft gets the message |
//! | acknowledgements of entries, and votes, are sent only after the log has synced them; nothing else waits for the disk | `send`, `persist` |
//! | an installed snapshot replaces all stores in one step | [`Member::handle_installed`] |
//! | an entry commits as soon as a quorum has synced it, even if this member has not | raft; a leader sends entries before it writes them |
//! | all randomness derives from [`Settings::seed`] | `draw_election_timeout` |
//!
//! A member is made of parts, each of which owns the state of one job. `src/parts.rs` lists them, and `src/member` passes each input to
//! them. The server starts and drives a member with the same calls as the example below. It also turns on hidden settings, such as the
//! check that keeps a member from joining a cluster with another lineage.
//!
//! # Messages that wait for the disk
//!
//! Only messages that acknowledge log entries, ask for votes or grant them wait for the disk. Heartbeats and their
//! responses, ReadIndex requests, lease renewals and forwarded proposals are sent at once, unless a change of term or
//! vote is not durable yet.
//!
//! Raft 0.7.0 returns a committed entry for applying only after this member's own log has synced it. So a leader with a
//! slow disk commits at the pace of the quorum, but answers its callers at the pace of its own disk. If its log
//! completes no write for an election timeout, the leader transfers leadership, which limits the delay. Followers are
//! not delayed. To remove this limitation, the member could apply entries up to the commit index from the log in
//! memory. It would then have to flush the backend only up to the last entry that its own log has synced, because a
//! member does not start if its database is ahead of its log.
//!
//! # Example
//!
//! A cluster with one member on a simulated disk. This driver does all work at once. [`Output`] lists the other
//! work that a driver gets with more members and more data.
//!
//! ```
//! use std::{error::Error, path::Path, sync::Arc};
//!
//! use quorate_core::quorate_proto::{ClusterId, MemberId, etcdserverpb::PutRequest, prost::Message as _, raftpb::ConfChange};
//! use quorate_core::quorate_wal::{Batch, Entry, HardState, Identity, Wal};
//! use quorate_core::{Alarms, ApplyResult, Cluster, ClusterMember, Settings, RecoveredLog, Member, SubmitResult, Proposal, Request, Stores, Submission, Token};
//! use quorate_core::{quorate_auth as auth, quorate_backend::Backend, quorate_disk::SimDisk, quorate_lease as lease, quorate_mvcc as mvcc, slog};
//!
//! /// The results of a member's work for its clients.
//! #[derive(Default)]
//! struct Served {
//!     is_ready: bool,
//!     replies: Vec<(Token, SubmitResult)>,
//! }
//!
//! /// Does the member's work.
//! fn drive(member: &mut Member, wal: &mut Wal, served: &mut Served) -> Result<(), Box<dyn Error>> {
//!     loop {
//!         let output = member.take_output();
//!         served.is_ready |= output.ready;
//!         served.replies.extend(output.replies);
//!         if let Some(why) = output.fatal {
//!             return Err(why.into());
//!         }
//!         if let Some(job) = output.flush {
//!             job.run()?;
//!             member.handle_flushed();
//!         }
//!         if output.persist.is_empty() {
//!             return Ok(());
//!         }
//!         let synced = wal.append(&output.persist)?;
//!         member.handle_synced(&synced);
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn Error>> {
//! // The log of a new cluster begins with the entry that adds its first member.
//! let first_member = ClusterMember { id: 1, peer_urls: vec!["http://127.0.0.1:2380".into()], ..Default::default() };
//! let add = ConfChange { r#type: Some(0), node_id: Some(1), context: Some(Cluster::member_context(&first_member)), ..Default::default() };
//! let log = RecoveredLog {
//!     entries: vec![Entry { term: 1, index: 1, kind: 1, data: add.encode_to_vec().into() }],
//!     hard_state: HardState { term: 1, vote: 0, commit: 1 },
//!     ..Default::default()
//! };
//! let disk = Arc::new(SimDisk::new(1));
//! let mut wal = Wal::create(disk.clone(), Path::new("wal"), Identity { cluster_id: 7, member_id: 1 }, Default::default())?;
//! let first = Batch { entries: log.entries.clone(), hard_state: Some(log.hard_state), must_sync: true, ..Default::default() };
//! let _synced = wal.append(&[first])?;
//!
//! let backend = Backend::open(disk, Path::new("db"), Default::default())?;
//! let mut lessor = lease::Lessor::restore(&backend, Default::default())?;
//! let (kv, keys_with_leases) = mvcc::Store::restore(&backend, Default::default())?;
//! lessor.attach_restored(keys_with_leases);
//! let stores = Stores {
//!     kv,
//!     lessor,
//!     alarms: Alarms::restore(&backend)?,
//!     auth: auth::AuthStore::restore(&backend, Default::default())?,
//!     cluster: Cluster::restore(&backend, 1)?,
//!     backend,
//! };
//! let settings = Settings::new(MemberId(1), ClusterId(7), 1_798_761_600_000);
//! let logger = slog::Logger::root(slog::Discard, slog::o!());
//! let mut member = Member::start(settings, log, stores, &logger, 0)?;
//!
//! // Clients may be served once the member has elected and published itself.
//! let mut served = Served::default();
//! let mut now_ms = 0;
//! while !served.is_ready {
//!     now_ms += 100;
//!     member.handle_tick(now_ms);
//!     drive(&mut member, &mut wal, &mut served)?;
//! }
//!
//! // A request arrives between two ticks.
//! member.handle_time(now_ms + 30);
//! let put = PutRequest { key: "greeting".into(), value: "hello".into(), ..Default::default() };
//! let proposal = Proposal { token: Token(5), request: Request::Put(put), raw: None, identity: auth::Identity::NONE, added_bytes: 0 };
//! member.handle_submissions(vec![Submission::Propose(proposal)]);
//! drive(&mut member, &mut wal, &mut served)?;
//! assert!(matches!(&served.replies[..], [(Token(5), SubmitResult::Applied(ApplyResult::Put(put)))] if put.revision == 2));
//! # Ok(())
//! # }
//! ```
//!
//! # Snapshot formats
//!
//! Members of etcd send and receive etcd's database image ([`BboltEncoder`], [`install_image`]); backups have the same
//! format. Quorate members send each other the rows ([`RowEncoder`], [`RowDecoder`]). Differs from etcd: a follower
//! that is far behind should catch up in half of etcd's time. An image must be measured before it is sent, and it must
//! be complete before it can be read. Rows are read once, and they fill the new database ([`BulkLoad`]) while they
//! arrive. In both formats, the received snapshot is durable under its final name before raft gets the message. The
//! remaining steps are the same.
//!
//! # Files
//!
//! A member only reads its database. Apart from it, this crate has functions that work on files through a
//! [`quorate_disk::Disk`]. They are here because the server, the command line and the simulator must use the same names and
//! the same order of syncs. A member never calls them, nor anything else in `src/driver`:
//!
//! | work | items |
//! |---|---|
//! | store a received snapshot, and install it | [`IncomingImage`], [`BulkLoad`], [`rename_received`], [`rename_received_for_removal`], [`install_image`], [`install_rows`] |
//! | check a backup, and create a database or a data directory from it | [`check_image`], [`import_image`], [`restore_backup`] |
//! | mark a history that was restarted on purpose | [`mark_new_history`], [`has_new_history`] |

mod alarms;
mod api;
mod applied_times;
mod applier;
mod auth_operation;
mod cluster;
mod condition;
mod digest;
mod driver;
mod error;
mod feed;
#[doc(hidden)]
pub mod fuzz;
mod go_json;
mod handles;
mod has_started;
mod history;
mod ids;
mod internal_raft_request;
mod member;
mod message_validation;
mod metrics;
mod output;
mod parts;
mod promotion_metrics;
mod quota;
mod raft_conversion;
mod read_index;
mod reconfig_check;
mod redact;
mod rng;
mod settings;
mod state_summary;
mod status;
mod stores;
mod thresholds;
mod url_similarity;
mod v2_request;
mod v2_store;
mod versions;
mod waiters;

// Public signatures use types of these crates.
pub use {bytes, raft, slog};
pub use {
    quorate_auth, quorate_backend, quorate_disk, quorate_lease, quorate_mvcc, quorate_proto,
    quorate_snap, quorate_wal,
};

pub use alarms::Alarms;
pub use api::{
    ApplyResult, AuthResponse, DowngradeAction, MemberChange, Proposal, Request, Submission,
    SubmitResult, Token,
};
pub use applied_times::{
    AppliedTimes, Contact, DatedMark, Observation, TimeMark, Timekeeper, clock_correction,
};
pub use applier::{ApplyError, CommittedEntry, LongWriteJob, LongWriteResult};
pub use cluster::{ChangeError, Cluster, Member as ClusterMember, RestoreError};
pub use condition::{Condition, IgnoredPeer, LeaderReport};
pub use digest::{DIGEST_KEY, digest_of_row, digest_row, fold_digest, unknown_digest_until};
pub use driver::admission::{
    Admission, AdmissionError, AdmissionLimits, Admitted, FairQueue, Flow, OPERATION_COST, Ticket,
};
pub use driver::api_handles::{Handles, ReplySink, RequestQueue};
pub use driver::applier::{Applier, ApplySettings};
pub use driver::comparison::{
    ComparisonReport, ComparisonTask, MemberComparison, SummaryProgress, TaskResult,
};
pub use driver::corruption_check::{CorruptionMonitor, DIVERGED_MESSAGE, Verdict};
pub use driver::image::{
    BACKEND_FILE, BatchPipeline, BboltEncoder, BboltSizer, BulkLoad, ImageError, Import,
    IncomingImage, InitialMember, RESTORING, ROWS_SUFFIX, RestoreConfig, Restored, RowDecoder,
    RowEncoder, RowSnapshotInfo, Sequential, SnapshotInfo, backend_path, bump_revision,
    check_image, check_image_with, has_new_history, image_file, import_copy, import_image,
    install_image, install_rows, is_received_file, mark_new_history, new_history_path,
    rename_received, rename_received_for_removal, restore_backup, rows_file, unmark_new_history,
};
pub use driver::lag_watchdog::{LAG_CHECK_MS, LagWatchdog};
pub use driver::replacement::{ReplacementStep, replacement_steps};
pub use driver::size_text::humanized;
pub use driver::state_check::DigestResponse;
pub use error::Error;
pub use feed::{FEEDS_MAX, FeedError, FeedId, FeedReply};
pub use handles::{CurrentStores, StoreHandles};
pub use has_started::HasStarted;
pub use history::{
    Branch, Custody, Lineage, LineageSummary, Moment, Origin, OwnData, Relation, Volumes,
};
pub use ids::{cluster_id, member_id};
pub use member::Member;
pub use message_validation::RejectReason;
pub use metrics::{
    APPLY_BOUNDS, Counter, ExponentialHistogram, FIRST_APPLY_BOUND_NS, FIRST_REQUEST_BOUND_NS,
    MemberMetrics, OpCounts, REQUEST_BOUNDS, TTL_BOUNDS,
};
pub use output::{
    FailureKind, LogEvent, MemberChangeKind, Output, PeerChange, SnapshotInstall, SnapshotSource,
    SnapshotToSave,
};
pub use parts::context::Stopwatch;
pub use parts::guard::{ADVICE as LOSS_ADVICE, Introduction};
pub use parts::leases::ListJob;
pub use parts::proposals::{Author, OwnRevision, SkippedRevisions, entry_user};
pub use parts::raft_node::{LogRead, LogReadJob, RecoveredLog, update_snapshot_metadata};
pub use parts::storage::auto_compaction::AutoCompaction;
pub use promotion_metrics::PromotionMetrics;
pub use quorate_snap::ImageHash;
pub use quota::{DEFAULT_QUOTA_BYTES, Quota, QuotaUsage, Space, cost, put_cost, txn_cost};
pub use raft_conversion::CONF_STATE_KEY;
pub use redact::{delete_text, put_text, range_text, request_text, txn_text};
pub use settings::{Settings, request_timeout_ms};
pub use state_summary::{StateCapture, StateSummary};
pub use status::{DriverStatus, LogBeginning, MemberStatus};
pub use stores::{Stores, response_limit};
pub use thresholds::Thresholds;
pub use v2_request::V2Request;
pub use versions::COPY_VERSION_MAX;
