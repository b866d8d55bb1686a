//! Code that several commands use.

pub(crate) mod concurrency;
pub(crate) mod connection_flags;
pub(crate) mod destination;
pub(crate) mod endpoints;
pub(crate) mod export_file;
pub(crate) mod flags;
pub(crate) mod insight;
pub(crate) mod interrupt;
pub(crate) mod key_range;
pub(crate) mod neighbours;
pub(crate) mod offline;
pub(crate) mod past;
pub(crate) mod process_tree;
pub(crate) mod prompt;
pub(crate) mod refusal;
pub(crate) mod renewal;
pub(crate) mod retry;
pub(crate) mod selection;
pub(crate) mod system;
