//! Settings and events of the whole server process.
//! It handles signals, locks memory, and notifies systemd. An embedded member uses none of it.
//!
//! **This crate is not offered**, and may change with any release.
pub mod memory_lock;
pub mod sd_notify;
pub mod signals;
mod system;
