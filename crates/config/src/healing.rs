//! Options with which members look after themselves. etcd has no such flags.

use std::path::PathBuf;
use std::time::Duration;

use crate::error::Error;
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
    flag("follow-limit", Kind::Uint, "0", FlagSupport::Supported,
        "With --follow-initial-cluster, only this many members add themselves: the first ones by name. 0 means all."),
    flag("initial-snapshot", Kind::Text, "", FlagSupport::Supported,
        "With --rejoin, a new cluster starts from this snapshot file. Set it on all members; the first one by name reads it."),
    flag("rejoin-interval", Kind::Period, "5m", FlagSupport::Supported,
        "Time after this member's rejoin in which no other member may rejoin without consent; may be none."),
    flag("survivor", Kind::Text, "", FlagSupport::Supported,
        "After the loss of a majority, the member with this name goes on alone, and the others join it. Each value acts once; use NAME:TAG for a later loss."),
    flag("set-aside", Kind::Text, "", FlagSupport::Supported,
        "Id of a history, as a refused start prints it. A member that holds it against its cluster moves its files aside, and joins again."),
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
    /// True if the program only prints how the member would start.
    pub checks: bool,
    pub join: Vec<Url>,
    pub rejoins: bool,
    pub rejoin_interval: Duration,
    pub follows_initial_cluster: bool,
    pub follow_limit: Option<u64>,
    pub initial_snapshot: Option<PathBuf>,
    pub survivor: Option<String>,
    pub set_aside: Option<u64>,
    pub promotes_itself: bool,
    pub is_read_replica: bool,
    pub leader_priority: i64,
    pub repairs: bool,
    is_repair_given: bool,
    pub scrub_interval: Option<Duration>,
}

/// Returns the id of `--set-aside`.
fn set_aside(flags: &FlagSet) -> Option<u64> {
    u64::from_str_radix(flags.text("set-aside"), 16).ok()
}

/// Rejects values that have no meaning.
pub(crate) fn check(flags: &FlagSet) -> Result<(), Error> {
    if !flags.text("set-aside").is_empty() && set_aside(flags).is_none() {
        let text = "--set-aside takes the id of a history: 16 hexadecimal digits";
        return Err(Error::Invalid(text.to_owned()));
    }
    if !flags.text("survivor").is_empty() && flags.bool("force-new-cluster") {
        let text = "--survivor replaces --force-new-cluster; give only one of them";
        return Err(Error::Invalid(text.to_owned()));
    }
    let options = HealingOptions::from_flags(flags);
    let has_snapshot = options.initial_snapshot.is_some();
    if has_snapshot && flags.bool("backup-restore") {
        let text = "give --initial-snapshot or --backup-restore, not both";
        return Err(Error::Invalid(text.to_owned()));
    }
    // Only then do the members know that all of them are empty.
    if (has_snapshot || flags.bool("backup-guard")) && !options.rejoins {
        let text = "--initial-snapshot and --backup-guard need --rejoin";
        return Err(Error::Invalid(text.to_owned()));
    }
    Ok(())
}

impl HealingOptions {
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        let (join, is_read_replica) = (flags.urls("join").to_vec(), flags.bool("read-replica"));
        let survivor = Some(flags.text("survivor").to_owned()).filter(|name| !name.is_empty());
        let set_aside = set_aside(flags);
        let rejoins = flags.bool("rejoin") || survivor.is_some() || set_aside.is_some();
        let adds_itself = rejoins || !join.is_empty();
        Self {
            checks: flags.bool("check"),
            promotes_itself: match flags.is_given("auto-promote") {
                true => flags.bool("auto-promote"),
                false => adds_itself && !is_read_replica,
            },
            rejoins,
            rejoin_interval: duration(flags, "rejoin-interval"),
            join,
            follows_initial_cluster: rejoins && flags.bool("follow-initial-cluster"),
            follow_limit: Some(flags.uint("follow-limit")).filter(|limit| *limit > 0),
            initial_snapshot: (Some(flags.text("initial-snapshot"))
                .filter(|path| !path.is_empty()))
            .map(PathBuf::from),
            survivor,
            set_aside,
            is_read_replica,
            leader_priority: flags.int("leader-priority"),
            repairs: flags.bool("repair"),
            is_repair_given: flags.is_given("repair"),
            scrub_interval: Some(duration(flags, "scrub-interval")).filter(|time| !time.is_zero()),
        }
    }
}

impl Config {
    /// Returns the options with which the member looks after itself.
    #[doc(hidden)]
    pub fn healing(&self) -> &HealingOptions {
        &self.observability.own.healing
    }

    /// Turns repairs off, unless a flag asks for them. That is the default of a member inside another program.
    #[doc(hidden)]
    pub fn repair_only_on_request(&mut self) {
        let healing = &mut self.observability.own.healing;
        healing.repairs &= healing.is_repair_given;
    }
}
