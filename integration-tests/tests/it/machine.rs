//! Turns of the tests with clusters on this machine.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

/// Variable that `cargo xtask` sets while it runs other tests in other processes.
const SHARED_MACHINE: &str = "QUORATE_SHARED_MACHINE";
/// Exit code that asks `cargo xtask` to run this test alone, after the others.
const EXIT_EXCLUSIVE: i32 = 75;

static TURN: RwLock<()> = RwLock::new(());

/// Waits until no other cluster runs, for a test that puts load on its cluster or depends on its timing. Call it first: under
/// `cargo xtask`, it exits the process until the test's turn has come.
pub(crate) fn lock_machine() -> RwLockWriteGuard<'static, ()> {
    if std::env::var_os(SHARED_MACHINE).is_some() {
        std::process::exit(EXIT_EXCLUSIVE);
    }
    TURN.write().unwrap_or_else(PoisonError::into_inner)
}

/// Waits until no test has locked the machine, for a cluster that is mostly idle.
pub(crate) fn share_machine() -> RwLockReadGuard<'static, ()> {
    TURN.read().unwrap_or_else(PoisonError::into_inner)
}
