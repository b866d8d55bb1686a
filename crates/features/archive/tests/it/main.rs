//! Tests of writer and readers, with a store in memory.
#![allow(clippy::unwrap_used, reason = "helpers of tests")]

mod cost;
mod health;
mod length;
mod lineage;
mod member;
mod search;
mod times;
