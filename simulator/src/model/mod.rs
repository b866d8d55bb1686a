//! Reference store: computes the responses that etcd would give. It is written from the behaviour of etcd, not from the
//! production code.
//!
//! [`Model`] receives the committed log, entry by entry from the first one. For each entry it computes the response or error, the
//! events and the new state. It keeps every version of everything, so that it can compute any read at any index later. It is
//! simple on purpose: it has no index and no cache, and shares only the Protobuf types with the production code.
//!
//! | file | contents |
//! |---|---|
//! | `entry` | decoding of entries, tags of clients |
//! | `answer` | responses and errors |
//! | `keys` | keys with all their versions, events by revision |
//! | `hash` | hash of a history |
//! | `range` | range requests |
//! | `txn` | transactions: compares, checks before the first change, operations |
//! | `leases` | leases with their whole history |
//! | `auth` | users, roles, permissions, tokens |
//! | `cluster` | members and versions |
//! | `store` | the combination of all these |

mod answer;
mod auth;
mod cluster;
mod entry;
mod hash;
mod key_range;
mod keys;
mod leases;
mod range;
mod store;
mod txn;

pub use answer::{Answer, AuthReply, OpAnswer, Outcome, RangeAnswer, Refusal, TxnAnswer};
pub use auth::{AccessKind, Auth, Caller};
pub(crate) use cluster::published_name;
pub use cluster::{Cluster, Peer};
pub use entry::{Entry, EntryKind, Proposer, TAG_FIELD, tag_of, tagged};
pub use key_range::KeyRange;
pub use keys::{Change, Keys};
pub use leases::{LeaseRecord, Leases};
pub use range::range;
pub use store::{AppliedEntry, Model};
