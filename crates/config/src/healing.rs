//! Options with which members look after themselves. etcd has no such flags.

use std::time::Duration;

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::{Config, duration};

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("leader-priority", Kind::Int, "0", FlagSupport::Supported,
        "Leadership moves to the healthy voter with the highest priority, which may be negative."),
    flag("repair", Kind::Bool, "true", FlagSupport::Supported,
        "Replaces a damaged or diverged database with the state of a majority. Otherwise the member stops."),
    flag("scrub-interval", Kind::Period, "1d", FlagSupport::Supported,
        "Time between two reads of all files in the background; none reads them only on request."),
];

/// Options with which members look after themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct HealingOptions {
    pub leader_priority: i64,
    pub repairs: bool,
    pub scrub_interval: Option<Duration>,
}

impl HealingOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        Self {
            leader_priority: flags.int("leader-priority"),
            repairs: flags.bool("repair"),
            scrub_interval: Some(duration(flags, "scrub-interval")).filter(|time| !time.is_zero()),
        }
    }
}

impl Config {
    /// Returns the options with which the member looks after itself.
    #[doc(hidden)]
    pub fn healing(&self) -> &HealingOptions {
        &self.observability.healing
    }

    /// Turns repairs off, for a member that nothing starts again.
    #[doc(hidden)]
    pub fn disable_repairs(&mut self) {
        self.observability.healing.repairs = false;
    }
}
