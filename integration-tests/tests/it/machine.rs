//! Turns of the tests with clusters on this machine.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

static TURN: RwLock<()> = RwLock::new(());

/// Waits until no other cluster runs, for a test that puts load on its cluster or depends on its timing.
pub(crate) fn lock_machine() -> RwLockWriteGuard<'static, ()> {
    TURN.write().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until no test has locked the machine, for a cluster that is mostly idle.
pub(crate) fn share_machine() -> RwLockReadGuard<'static, ()> {
    TURN.read().unwrap_or_else(PoisonError::into_inner)
}
