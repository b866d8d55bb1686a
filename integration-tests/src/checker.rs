//! Checks that the results which clients got from a cluster are consistent.
//!
//! Every write that changes something has its own revision. So the members themselves report the order of the writes, and no
//! search is needed. Watches of all keys show the changes of each revision. The checker compares all results with these:
//!
//! | rule | condition |
//! |---|---|
//! | [`Rule::Dense`] | no revision is missing |
//! | [`Rule::Members`] | watches on all members show the same changes for a revision |
//! | [`Rule::Lost`] | the changes of an acknowledged write are exactly those of its revision |
//! | [`Rule::Answer`] | a response is what the request returns for the state at its revision |
//! | [`Rule::Duplicate`] | no write took effect twice, none that was rejected, and none that nobody requested |
//! | [`Rule::Order`] | a request uses no older revision than a client had seen before it began |
//! | [`Rule::Backwards`] | serializable reads of a member do not go back |
//! | [`Rule::Watch`] | a watch delivers every event of its range once and in order, with whole revisions |
//! | [`Rule::Lease`] | a lease does not expire early |
//! | [`Rule::Compacted`] | only revisions that a client compacted are rejected as compacted |
//! | [`Rule::Hash`] | members have the same hash at the same revision |
//!
//! A history is linearizable if and only if it follows the first six rules: the responses follow from the order of the revisions,
//! and this order agrees with real time. A request without a response may have taken effect at any time after it began, or never.
//! If it did, the checker finds it in the history by the value that it wrote.
//!
//! If the recording says so, changes of keys with [`UNRECORDED_PREFIX`] need no request. [`check_watch_responses`] has two further rules, which
//! are no promises of etcd's API, but on which real clients rely.
//!
//! The checker sorts the history and then reads it once or twice: O(n log n) for n operations.

mod corruptions;
mod evaluate;
mod leases;
mod linearizability;
mod real_time_order;
mod record;
mod revision_history;
mod state;
#[cfg(test)]
mod tests;
mod watch_responses;
mod watches;

pub use corruptions::Corruption;
pub use linearizability::{Rule, Verdict, Violation, check};
pub use record::{
    Answer, Call, Comparison, Event, Hash, KeyRange, Kv, Message, Op, OpResult, ReadMode,
    Recording, Relation, Reply, Request, Txn, UNRECORDED_PREFIX, Watch, shorten,
};
pub use revision_history::state_at;
pub use watch_responses::check_watch_responses;
