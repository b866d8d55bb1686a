//! The parts of a [`Member`](crate::Member). Each one owns the state of one job.
//!
//! A part gets what it needs as arguments, and never calls the member. It calls only the parts above it in this table. It puts work for
//! the driver into the [`Context`], and returns work for a later part to the member, for example as a [`NextStep`].
//!
//! | part | owns |
//! |---|---|
//! | [`context`] | the settings, the clock, request ids, the status for other threads, and the work for the driver |
//! | [`raft_node`] | raft with its log in memory, the known leader, pauses of the process, the writes to the WAL, and the entries and snapshots for followers |
//! | [`next_step`] | nothing: it has the types in which parts return work |
//! | [`applying`] | the applied index, the committed entries that wait, and the work budget of a turn |
//! | [`peers`] | the connections to the other members, and their conditions |
//! | [`guard`] | the lineage, the evidence of lost data, and a suspension. It decides which messages raft gets |
//! | [`elections`] | election timeouts, and the early election after the loss of a leader |
//! | [`transfers`] | leader transfers and priorities |
//! | [`storage`] | flushes, compactions and WAL snapshots |
//! | [`replay`] | whether the member replays history that it has missed, and when entries wait for compactions |
//! | [`proposals`] | proposals that wait for a leader or for their result (`waiters.rs`), and their authors |
//! | [`reads`] | linearizable reads, in batches (`read_index.rs`) |
//! | [`leases`] | renewals, expiry, checkpoints and lists of leases |
//! | [`membership`] | the checks of member changes, this member's attributes, and the cluster version |
//! | [`quota_monitor`] | the quota, and the way out of a NOSPACE alarm |
//!
//! The member also has the replicated [`Stores`](crate::Stores), which it lends to the parts, and the feeds (`feed/subscriptions.rs`).
//!
//! Other threads read the [`MemberStatus`](crate::MemberStatus). Most of its values, such as the applied index and the leader, are copies
//! that their owner publishes. A few stand only there, where any part can read them. For example, `elections` sets the leader's commit
//! index, and `storage` whether a compaction runs. The driver writes only the [`DriverStatus`](crate::DriverStatus).
//!
//! [`Context`]: context::Context
//! [`NextStep`]: next_step::NextStep
pub(crate) mod applying;
pub(crate) mod context;
pub(crate) mod elections;
pub(crate) mod guard;
pub(crate) mod leases;
pub(crate) mod membership;
pub(crate) mod next_step;
pub(crate) mod peers;
pub(crate) mod proposals;
pub(crate) mod quota_monitor;
pub(crate) mod raft_node;
pub(crate) mod reads;
pub(crate) mod replay;
pub(crate) mod storage;
pub(crate) mod transfers;
