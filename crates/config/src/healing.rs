//! Options with which members look after themselves. etcd has no such flags.

use std::time::{Duration, Instant};

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::{Config, duration};
use crate::url::Url;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("join", Kind::Urls, "", FlagSupport::Supported,
        "Peer URLs of running members. Without data, this one adds itself as a learner, in place of --initial-cluster."),
    flag("rejoin", Kind::Bool, "false", FlagSupport::Supported,
        "A member that has lost its disk or its log has its old id removed, and joins under a new one. Set it on all members."),
    flag("follow-initial-cluster", Kind::Bool, "false", FlagSupport::Supported,
        "With --rejoin, a member that --initial-cluster names adds itself to the running cluster of the others, also after its removal."),
    flag("auto-promote", Kind::Bool, "false", FlagSupport::Supported,
        "A learner asks for its promotion once it has caught up. --join and --rejoin make it the default, unless --read-replica is set."),
    flag("read-replica", Kind::Bool, "false", FlagSupport::Supported,
        "A learner serves the whole API, and is ready."),
    flag("leader-priority", Kind::Int, "0", FlagSupport::Supported,
        "Leadership moves to the healthy voter with the highest priority, which may be negative."),
    flag("repair", Kind::Bool, "true", FlagSupport::Supported,
        "Replaces a damaged or diverged database with the state of a majority. Otherwise a diverged member stops."),
    flag("scrub-interval", Kind::Period, "1d", FlagSupport::Supported,
        "Time between two reads of all files in the background; none reads them only on request."),
];

/// Options with which members look after themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct HealingOptions {
    pub join: Vec<Url>,
    pub rejoins: bool,
    pub follows_initial_cluster: bool,
    /// No flag: true if an earlier start in this process has shown that the member must rejoin.
    pub has_lost_data: bool,
    pub promotes_itself: bool,
    pub is_read_replica: bool,
    pub leader_priority: i64,
    pub repairs: bool,
    pub scrub_interval: Option<Duration>,
}

impl HealingOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        let (join, is_read_replica) = (flags.urls("join").to_vec(), flags.bool("read-replica"));
        let rejoins = flags.bool("rejoin");
        let adds_itself = rejoins || !join.is_empty();
        Self {
            promotes_itself: match flags.is_given("auto-promote") {
                true => flags.bool("auto-promote"),
                false => adds_itself && !is_read_replica,
            },
            rejoins,
            has_lost_data: false,
            join,
            follows_initial_cluster: rejoins && flags.bool("follow-initial-cluster"),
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

    /// Sets whether the next start is a rejoin.
    #[doc(hidden)]
    pub fn set_lost_data(&mut self, has_lost_data: bool) {
        self.observability.healing.has_lost_data = has_lost_data;
    }

    /// Returns true if the member adds itself to a cluster that does not list it, because its initial cluster does.
    #[doc(hidden)]
    pub fn is_wanted(&self) -> bool {
        self.healing().follows_initial_cluster && self.parse_initial_cluster(Instant::now()).is_ok()
    }

    /// Makes the next start join the other members of the initial cluster.
    #[doc(hidden)]
    pub fn join_initial_cluster(&mut self) {
        if let Ok(mut initial) = self.parse_initial_cluster(Instant::now()) {
            initial.members.remove(&self.name);
            self.observability.healing.join = initial.members.into_values().flatten().collect();
        }
    }

    /// Turns repairs and rejoins off, for a member that nothing starts again.
    #[doc(hidden)]
    pub fn disable_repairs(&mut self) {
        self.observability.healing.repairs = false;
        self.observability.healing.rejoins = false;
    }
}
