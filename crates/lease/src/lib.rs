//! The lessor: grant, renew, expire and checkpoint leases.
//!
//! **This crate is offered** for other programs.
//!
//! A lease is a time to live with keys attached to it; when it ends, its keys are deleted. [`Lessor`] keeps the leases of one
//! member. It is deterministic: it has no threads and no clock, and time is an argument. Leases are stored in the table `lease`
//! of a [`Backend`](quorate_backend::Backend), through the transaction of the log entry that changes them. The times at which
//! leases end are held only in memory, on the leader, in a timer wheel: granting, renewing and expiring a lease take constant
//! time, however many there are.
//!
//! Each call changes the lessor at once, before the transaction is committed. If the caller drops the transaction, for example
//! with a `?`, the lessor is **poisoned**: grants, revocations and renewals return [`Error::Poisoned`], checkpoints panic, and
//! no lease exists or expires. So always commit the transaction first, and return errors after that. To recover, [restore](Lessor::restore) the lessor.
//!
//! The lessor does not see the keys. After each commit, [attach](Lessor::attach) every key that was put, also one without a lease, and
//! [detach](Lessor::detach) every key that was deleted. Otherwise the end of a lease deletes a key that no longer belongs to it.
//!
//! ```
//! use std::sync::Arc;
//! use quorate_lease::quorate_backend::{Backend, quorate_disk::SimDisk};
//! use quorate_lease::quorate_proto::LeaseId;
//! use quorate_lease::{Lessor, Options};
//!
//! let disk = Arc::new(SimDisk::new(1));
//! let backend = Backend::open(disk, "db".as_ref(), Default::default()).unwrap();
//! let mut lessor = Lessor::restore(&backend, Options::default()).unwrap();
//! lessor.promote(0, 1_000);
//!
//! let mut txn = backend.begin_apply(1, 1);
//! let granted = lessor.grant(&mut txn, LeaseId(7), 10, 0);
//! txn.commit(0);
//! let granted = granted.unwrap();
//! lessor.attach("key".into(), granted.id);
//!
//! assert_eq!(lessor.renew(granted.id, 9_000).unwrap(), 10);
//! assert!(lessor.expired(18_999, 100).is_empty());
//! assert_eq!(lessor.expired(19_000, 100), [LeaseId(7)]);
//!
//! // The revocation goes through the log; when it is applied, the keys are deleted in the same transaction.
//! let mut txn = backend.begin_apply(2, 1);
//! assert_eq!(lessor.keys(LeaseId(7)).unwrap(), ["key"]);
//! let revoked = lessor.revoke(&mut txn, LeaseId(7));
//! txn.commit(0);
//! assert!(revoked.is_ok());
//! ```

mod attachments;
mod chunks;
mod error;
mod expiry_rate;
mod lessor;
mod record;
mod slab;
mod snapshot;
mod table;
mod wheel;

// Signatures contain types of these crates.
pub use bytes;
pub use quorate_backend;
pub use quorate_proto;

pub use attachments::KeySnapshot;
pub use error::Error;
pub use lessor::{
    CHECKPOINT_INTERVAL_MS, Granted, Lessor, Options, REMAINING_FOREVER_S, REVOKE_RETRY_MS_DEFAULT,
    REVOKES_PER_SECOND_DEFAULT, TIMER_STEPS_MAX, TTL_MAX_S, TimeToLive,
};
pub use snapshot::LeaseSnapshot;
