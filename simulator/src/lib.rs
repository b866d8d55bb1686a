#![doc = include_str!("../README.md")]
//! # Parts
//!
//! Everything below `transport`, `rpc` and `server` is the production code. Only the disks, the network between members and the
//! clocks are simulated. A seed determines a [`plan`], and the plan determines a `world`. The same seed always gives the same
//! run.
//!
//! ```text
//! seed -> plan -> world: one event queue ordered by (time, sequence)  -> digest, trace, coverage
//!                 |  node: a machine, its disk and its member; executes the member's actions as the server does
//!                 |  network, clock: links between machines, time
//!                 |  nemesis, operator: fault injection, replacement of lost members
//!                 +- client: requests of clients          check, model: invariants, reference store
//! ```
//!
//! A run has four phases. First, faults happen, within the limits of the atlas. Then there are no more faults: the cluster must
//! serve again within a time limit, and all members must agree. Then a copy or backup of one member's data is started as a new
//! cluster and must hold the same data. Finally everything restarts, which must change nothing.

mod archive;
mod canary;
pub mod check;
pub mod client;
mod clock;
pub mod coverage;
mod mistakes;
pub mod model;
mod network;
mod node;
pub mod plan;
mod random;
mod run;
mod shadow;
mod shrink;
mod trace;
mod world;

pub use archive::ARCHIVE_SEEDS_FROM;
pub use canary::{Canary, run_canary_seed};
pub use clock::Clock;
pub use mistakes::MISTAKE_SEEDS_FROM;
pub use mistakes::sequences::{PAIR_SEEDS, PAIR_SEEDS_FROM};
pub use node::Machine;
pub use random::Random;
pub use run::{MIXED_SEEDS_FROM, Report, RunResult, V2_SEEDS_FROM, run, run_seed};
pub use shadow::SHADOW_SEEDS_FROM;
pub use shrink::shrink;
pub use trace::{Trace, print_line};
pub use world::{CommittedEntry, Origin, WorkloadEvent, World};
