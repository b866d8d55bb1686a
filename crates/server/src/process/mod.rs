//! Settings and events of the whole server process.
//! It handles signals, locks memory, and notifies systemd. An embedded member uses none of it.
pub(crate) mod memory_lock;
pub(crate) mod sd_notify;
pub(crate) mod signals;
