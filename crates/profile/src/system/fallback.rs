//! Fallbacks for other systems than Linux.
use std::io;
use std::time::Duration;

use crate::module::Module;
use crate::profile::Profile;

/// Fails, because only Linux has CPU timers for threads.
///
/// # Errors
///
/// Always `Unsupported`.
pub fn cpu_profile(_: Duration, _: impl Fn() -> bool) -> io::Result<Profile> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn loaded_modules(_: bool) -> Vec<Module> {
    Vec::new()
}
