//! Power cuts under real file systems.
//!
//! Each member runs on a `machine`: a mount namespace with ext4 or XFS on loop devices. Behind those, `fuse` serves disks with a
//! volatile write `cache`, which share a power `supply`. A cut kills the members, and discards their page caches and a random part of
//! the unflushed writes. `series` repeats that under the workload of the crash loop, whose checks follow each restart.

mod cache;
mod fuse;
mod machine;
mod series;
mod supply;

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::AtomicBool;

pub use self::machine::FileSystem;
use self::series::Series;
use crate::binary::Binary;
use crate::failure::{Failure, Outcome};
use crate::random::Random;
use crate::verified_writes::LOST;

/// Plan of a series of power cuts on one cluster.
#[derive(Debug, Clone)]
pub struct PowerOptions {
    /// Server under test.
    pub binary: Binary,
    /// Number of cuts.
    pub cuts: u64,
    /// File system of all volumes.
    pub file_system: FileSystem,
    /// Number of members.
    pub members: usize,
    /// True if the WAL of each member has its own volume.
    pub has_wal_volume: bool,
    /// Further arguments of the members. Those of the form `NAME=value` become variables.
    pub args: Vec<String>,
    /// True if the members run with `--unsafe-no-fsync`, and all lose power in each cut. They must then lose writes.
    pub is_control: bool,
    /// Seed of all further choices. It repeats them, but not the timing.
    pub seed: u64,
    /// Directory that a failed series creates for its journal, the logs and the files of the members.
    pub keep_in: Option<PathBuf>,
}

/// Result of a series.
#[derive(Debug, Default)]
pub struct PowerReport {
    /// Number of cuts.
    pub cuts: u64,
    /// Number of cuts by their properties. Each cut has several.
    pub kinds: BTreeMap<&'static str, u64>,
    /// Number of acknowledged writes that were found after a cut.
    pub acknowledged: u64,
    /// The failed check that has ended the series.
    pub failure: Option<Failure>,
}

impl PowerOptions {
    /// Draws the cluster of a series.
    #[must_use]
    pub fn draw(binary: Binary, cuts: u64, seed: u64) -> PowerOptions {
        let mut random = Random::new(seed);
        let file_system = random.pick(&[
            FileSystem::Ext4Ordered,
            FileSystem::Ext4Writeback,
            FileSystem::Xfs,
        ]);
        let members = random.pick(&[1, 3]);
        let has_wal_volume = random.one_in(2);
        let snapshot_count = random.pick(&[40, 300, 10_000]);
        let batch_interval_ms = random.pick(&[2, 20, 100]);
        let mut args = vec![
            format!("--snapshot-count={snapshot_count}"),
            format!("--backend-batch-interval={batch_interval_ms}ms"),
        ];
        if !random.one_in(4) {
            // The sizes of WAL segments and of flushes follow from the limit.
            args.push("ETCD_MEMORY_LIMIT=64MiB".to_owned());
        }
        PowerOptions {
            binary,
            cuts,
            file_system,
            members,
            has_wal_volume,
            args,
            is_control: false,
            seed: random.number(),
            keep_in: None,
        }
    }
}

impl fmt::Display for PowerOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}; cluster of {}",
            self.file_system.name(),
            self.members
        )?;
        if self.has_wal_volume {
            f.write_str("; WAL volume")?;
        }
        write!(f, "; {}", self.args.join(" "))
    }
}

impl PowerReport {
    /// Returns true if the series has ended because an acknowledged write was missing.
    #[must_use]
    pub fn has_lost_writes(&self) -> bool {
        let failure = self.failure.as_ref();
        failure.is_some_and(|failure| failure.to_string().contains(LOST))
    }
}

/// Runs a series on a new cluster. It ends early with a failure once `interrupt` is true.
///
/// # Errors
/// The cluster cannot be set up, or the files of a failed series cannot be kept.
pub fn cut_power(options: &PowerOptions, interrupt: &AtomicBool) -> Outcome<PowerReport> {
    Series::new(options, interrupt)?.run()
}
