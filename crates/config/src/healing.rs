//! Options with which members look after themselves. etcd has no such flags.

use std::time::Duration;

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::{Config, duration};
use crate::url::Url;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("join", Kind::Urls, "", FlagSupport::Supported,
        "Peer URLs of running members. Without data, this one adds itself as a learner, in place of --initial-cluster."),
    flag("auto-promote", Kind::Bool, "false", FlagSupport::Supported,
        "A learner asks for its promotion once it has caught up. --join implies it, unless --read-replica is set."),
    flag("read-replica", Kind::Bool, "false", FlagSupport::Supported,
        "A learner serves the whole API, and is ready."),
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
    pub join: Vec<Url>,
    pub promotes_itself: bool,
    pub is_read_replica: bool,
    pub leader_priority: i64,
    pub repairs: bool,
    pub scrub_interval: Option<Duration>,
}

impl HealingOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        let (join, is_read_replica) = (flags.urls("join").to_vec(), flags.bool("read-replica"));
        Self {
            promotes_itself: flags.bool("auto-promote") || !join.is_empty() && !is_read_replica,
            join,
            is_read_replica,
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
