//! Options with which members look after themselves. etcd has no such flags.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::initial_cluster::{PeerUrlsByName, check_members, parse_members, peer_urls_by_name};
use crate::member_config::{Config, duration};
use crate::url::Url;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("join", Kind::Urls, "", FlagSupport::Supported,
        "Peer URLs of a running cluster to join as a learner if this member has no data. Replaces --initial-cluster."),
    flag("rejoin", Kind::Bool, "false", FlagSupport::Supported,
        "Automatically rejoins the cluster under a new member ID after losing the disk or the WAL, and removes the old ID. Set it on all members."),
    flag("follow-initial-cluster", Kind::Bool, "false", FlagSupport::Supported,
        "With --rejoin, lets a member listed in --initial-cluster add itself to the running cluster, even if it was removed."),
    flag("follow-limit", Kind::Uint, "0", FlagSupport::Supported,
        "Restricts --follow-initial-cluster to the first N members, ordered by name (0: all)."),
    flag("initial-snapshot", Kind::Text, "", FlagSupport::Supported,
        "Snapshot file to bootstrap a new cluster from. Requires --rejoin. Set it on all members; only the first member by name reads the file."),
    flag("rejoin-interval", Kind::Period, "5m", FlagSupport::Supported,
        "Time after this member rejoins during which no other member may rejoin automatically ('none': no wait)."),
    flag("survivor", Kind::Text, "", FlagSupport::Supported,
        "Recovers from quorum loss: the named member becomes a single-member cluster, and the others join it. Writes that it has not received are lost. Each value works once; use NAME:TAG to recover again."),
    flag("set-aside", Kind::Text, "", FlagSupport::Supported,
        "ID of the lineage to abandon, as printed in the startup error. If this member has that lineage and its cluster does not, it moves its files aside and rejoins."),
    flag("update-peer-urls", Kind::Bool, "false", FlagSupport::Supported,
        "Moves a cluster whose members have new addresses: dials the other members at their URLs in --initial-cluster, matched by name, and records these URLs. Set it on all members."),
    flag("auto-promote", Kind::Bool, "false", FlagSupport::Supported,
        "Promotes this learner automatically once it has caught up. Enabled by default with --join or --rejoin, unless --read-replica is set."),
    flag("read-replica", Kind::Bool, "false", FlagSupport::Supported,
        "Lets this learner serve the full API and pass the readiness check."),
    flag("leader-priority", Kind::Int, "0", FlagSupport::Supported,
        "Leadership priority of this member, which may be negative. The healthy voting member with the highest priority becomes leader."),
    flag("repair", Kind::Bool, "true", FlagSupport::Supported,
        "Automatically replaces a damaged or diverged database with a healthy copy from the cluster. If disabled, a diverged member stops."),
    flag("scrub-interval", Kind::Period, "1d", FlagSupport::Supported,
        "Interval between scrubs, which check all data files for corruption in the background ('none': scrub only on request)."),
];

/// Options with which members look after themselves.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HealingOptions {
    /// True if the program only prints how the member would start.
    pub checks: bool,
    /// URLs of `--join`, at which this member adds itself.
    pub join: Vec<Url>,
    /// True with `--rejoin`, `--survivor` or `--set-aside`.
    pub rejoins: bool,
    /// Value of `--rejoin-interval`.
    pub rejoin_interval: Duration,
    /// True if the member rejoins, and has `--follow-initial-cluster`.
    pub follows_initial_cluster: bool,
    /// Value of `--follow-limit`, unless that is 0.
    pub follow_limit: Option<u64>,
    /// Value of `--initial-snapshot`.
    pub initial_snapshot: Option<PathBuf>,
    /// Value of `--survivor`.
    pub survivor: Option<String>,
    /// Id of the lineage in `--set-aside`.
    pub set_aside: Option<u64>,
    /// The members of `--initial-cluster`, if `--update-peer-urls` is set.
    pub new_peer_urls: Option<PeerUrlsByName>,
    /// True if the member promotes itself once it has caught up as a learner.
    pub promotes_itself: bool,
    /// Value of `--read-replica`.
    pub is_read_replica: bool,
    /// Value of `--leader-priority`.
    pub leader_priority: i64,
    /// True if the member repairs a damaged database from its peers.
    pub repairs: bool,
    is_repair_given: bool,
    /// Time between two rounds of the scrubber, if it runs by itself.
    pub scrub_interval: Option<Duration>,
}

/// Returns the id of `--set-aside`.
fn set_aside(flags: &FlagSet) -> Option<u64> {
    u64::from_str_radix(flags.text("set-aside"), 16).ok()
}

/// Rejects invalid values of the healing flags, and combinations of flags that contradict each other.
pub(crate) fn check(flags: &FlagSet) -> Result<(), Error> {
    if !flags.text("set-aside").is_empty() && set_aside(flags).is_none() {
        let text = "--set-aside must be a lineage ID of 16 hexadecimal digits";
        return Err(Error::Invalid(text.to_owned()));
    }
    if !flags.text("survivor").is_empty() && flags.bool("force-new-cluster") {
        let text = "--survivor replaces --force-new-cluster; set only one of them";
        return Err(Error::Invalid(text.to_owned()));
    }
    if flags.bool("update-peer-urls") {
        check_move(flags).map_err(|text| Error::Invalid(format!("--update-peer-urls: {text}")))?;
    }
    let options = HealingOptions::from_flags(flags);
    let has_snapshot = options.initial_snapshot.is_some();
    if has_snapshot && flags.bool("backup-restore") {
        let text = "set --initial-snapshot or --backup-restore, not both";
        return Err(Error::Invalid(text.to_owned()));
    }
    // Both flags act only if all members are empty, which the members find out only with `--rejoin`.
    if (has_snapshot || flags.bool("backup-guard")) && !options.rejoins {
        let text = "--initial-snapshot and --backup-guard require --rejoin";
        return Err(Error::Invalid(text.to_owned()));
    }
    Ok(())
}

/// Checks the flags for `--update-peer-urls`: `--initial-cluster` must be the only source of addresses, and list this
/// member.
fn check_move(flags: &FlagSet) -> Result<(), String> {
    let excluded = ["join", "survivor", "force-new-cluster", "shadow-of"];
    if let Some(name) = excluded.into_iter().find(|name| !flags.is_default(name)) {
        return Err(format!("cannot be used with --{name}; remove one of them"));
    }
    let members = parse_members(flags.text("initial-cluster"))?;
    // No advertised URLs are compared, so no host name is resolved and the deadline is unused.
    check_members(&members, flags.text("name"), None, Instant::now())
}

impl HealingOptions {
    /// Reads the flags. `--survivor` and `--set-aside` imply `--rejoin`. Unless `--auto-promote` is given, a member
    /// that joins or rejoins promotes itself, except as a read replica.
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        let join = flags.urls("join").to_vec();
        let is_read_replica = flags.bool("read-replica");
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
            initial_snapshot: Some(flags.text("initial-snapshot"))
                .filter(|path| !path.is_empty())
                .map(PathBuf::from),
            survivor,
            set_aside,
            new_peer_urls: flags
                .bool("update-peer-urls")
                .then(|| peer_urls_by_name(flags.text("initial-cluster"))),
            is_read_replica,
            leader_priority: flags.int("leader-priority"),
            repairs: flags.bool("repair"),
            is_repair_given: flags.is_given("repair"),
            scrub_interval: Some(duration(flags, "scrub-interval")).filter(|time| !time.is_zero()),
        }
    }
}

impl Config {
    /// Turns repairs off, unless a flag asks for them. That is the default of a member inside another program.
    pub fn repair_only_on_request(&mut self) {
        self.healing.repairs &= self.healing.is_repair_given;
    }
}
