//! The threads that write the WAL and the database, and the ways in which data enters and leaves them in bulk.
pub(crate) mod defragment;
pub(crate) mod disk_threads;
pub(crate) mod feed;
pub(crate) mod restore;
pub(crate) mod snapshot;
pub(crate) mod wal_thread;
pub(crate) mod warm_up;
