//! Repair under the same id: a stopped member whose log is intact gets its database from another one.
//!
//! | step | code |
//! |---|---|
//! | a start fails, or the member ends | `watch.rs` ends a damaged member when the cluster can spare it |
//! | the start chooses a source that has the member's history | `start/planner.rs` |
//! | the member asks for its state | `start/repair.rs`, `start/fetch.rs` |
//! | the source checks that a majority has its state, and sends it | `source.rs`, with `rules.rs` |
//! | the member stores it, and starts again | `data_dir/bootstrap/repair.rs` |
mod rules;
pub(crate) mod source;
pub(crate) mod watch;

use quorate_disk::Disk;
use quorate_metrics::TextEncoder;
use quorate_net::unix_time_ms;

use crate::config::Config;
use crate::data_dir::{Fault, Repairs, notes};

pub use self::rules::{can_be_spared, may_be_source};

/// Returns the time of the member's last rejoin, in milliseconds since 1970.
pub(crate) fn last_rejoin_ms(disk: &dyn Disk, config: &Config) -> Option<u64> {
    let repairs: Repairs = notes::read(disk, &config.data_dir, notes::REPAIRS);
    repairs.last_ms(Fault::Loss, unix_time_ms())
}

/// Returns the last entry that the member may have applied before it was last repaired for a state that differed.
pub(crate) fn diverged_index(disk: &dyn Disk, config: &Config) -> Option<u64> {
    notes::read::<Repairs>(disk, &config.data_dir, notes::REPAIRS).diverged_index()
}

/// Returns the source of the metrics of repairs. It leaves out those that a wrong clock has put into the future.
pub(crate) fn metrics(
    disk: &dyn Disk,
    config: &Config,
    transfers: source::Transfers,
) -> impl Fn(&mut TextEncoder) + Send + Sync + use<> {
    let repairs: Repairs = notes::read(disk, &config.data_dir, notes::REPAIRS);
    move |text| {
        text.own_metric("quorate_repair_sending")
            .sample(&[], transfers.is_sending().into());
        text.own_metric("quorate_repair_last_time_seconds");
        for (fault, name) in [
            (Fault::Damage, "damage"),
            (Fault::Divergence, "divergence"),
            (Fault::Loss, "loss"),
        ] {
            let last_ms = repairs.last_ms(fault, unix_time_ms());
            text.labelled_sample(&[name], last_ms.unwrap_or(0) / 1_000);
        }
    }
}
