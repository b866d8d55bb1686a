//! Tests of the server, as a program and embedded.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod config;
mod data_dir_lock;
mod embed;
mod features;
mod join;
mod smoke;
