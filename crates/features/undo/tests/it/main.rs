//! Tests of undos against a store in memory.
#![expect(clippy::unwrap_used, reason = "a test ends where something is wrong")]

mod kubernetes;
mod memory;
mod run;
mod seeds;
