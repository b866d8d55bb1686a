//! Clusters of real processes, under load and with faults.
//!
//! [`Cluster`] starts members with one or several programs. It can kill, pause, remove and add members, fill or slow down their
//! disks, and cut or delay their links. [`Load`] runs concurrent clients that use the whole API and record their results.
//! [`crate::checker`] checks the recording. [`run`] combines all this for a [`Scenario`], which is a list of steps.
//! [`run_drawn`] does it with settings, faults and procedures that are drawn from a seed. [`cut_power`] cuts the power of their disks.

mod cgroup;
mod chaos;
mod connection_owners;
mod diagnosis;
mod disk;
mod drawn;
mod endpoint;
mod harness;
mod lease_clients;
mod load;
mod lost_directory;
mod member;
mod operations;
mod overload;
mod power;
mod probe;
mod proxy;
mod scenario;
mod translate;
mod turns;
pub mod twin;
mod volume;
mod watchers;

pub use cgroup::Cgroup;
pub use chaos::{ChaosOptions, FailedRun, RecordedRun, Report, chaos, record, run};
pub use disk::{SmallDisk, Stall};
pub use drawn::{
    DrawnOptions, DrawnReport, Finding, Mistake, Procedure, Programs, Settings, run_drawn,
};
pub use endpoint::MemberEndpoint;
pub use harness::{Cluster, ClusterSetup, RecoveryTime};
pub use load::{Load, LoadOptions};
pub use lost_directory::DirectoryLoss;
pub use member::{DiskKind, Member};
pub use overload::{OverloadReport, overload};
pub use power::{FileSystem, PowerOptions, PowerReport, cut_power};
pub use probe::Probe;
pub use proxy::{LinkMode, LinkRules, Network, Place};
pub use scenario::{LinkSelector, MemberSelector, Program, SCENARIOS, Scenario, Step};
pub use volume::{DeviceCounts, Volume};
