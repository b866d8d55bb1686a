//! Command line parser: tree of commands, flags, help and environment, with the rules of etcdctl's libraries.

mod backup;
pub(crate) mod command_tree;
pub(crate) mod commands;
pub(crate) mod completion;
mod data;
pub(crate) mod env;
mod healing;
pub(crate) mod help;
mod insight;
pub(crate) mod programs;
mod shadow;
mod transfer;
mod utility;
mod v2;

pub(crate) use backup::ARCHIVE_FLAGS;
