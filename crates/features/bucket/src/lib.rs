//! The stores of an archive: a bucket of S3, or a directory.
//!
//! **This crate is not offered**, and may change with any release.
//!
//! Calls block, so they must not come from a thread of a tokio runtime. [`Usage::cancel`] ends those to a bucket.

mod directory;
mod failure;
mod http;
mod s3;
mod settings;
#[cfg(test)]
mod tests;
mod usage;

pub use settings::{Settings, SettingsError, directory_of};
pub use usage::Usage;
