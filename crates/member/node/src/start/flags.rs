//! The settings that a start decides by.
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_core::Volumes;
use quorate_disk::mounts;
use quorate_net::ms;

use super::{Answer, Initial, Plan, Reply};
use crate::config::{self, Config, InitialClusterConfig, PeerUrlsByName, url_texts};
use crate::data_dir::bootstrap::{self, Start};
use crate::data_dir::{DataCopy, Facts, Peer, SNAP_DIR};
use crate::error::StartError;
use crate::peers::moves::{Move, is_same};
use crate::peers::volumes::{directories, own_volumes};
use crate::start::initial_cluster::new_cluster;

/// Time for which a member looks for the source of a repair.
const REPAIR_PATIENCE: Duration = Duration::from_secs(20);

const NOTHING_TO_MOVE: &str = "the member has no data to move; mount its volume. To bootstrap a new cluster, remove \
    --update-peer-urls";

/// Settings of a member, as far as they concern its start.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// Its name.
    pub name: String,
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// `--initial-advertise-peer-urls`.
    pub advertised_urls: Vec<String>,
    /// `--initial-cluster`, or the reason why it is invalid.
    pub initial_cluster: Option<Result<InitialClusterConfig, config::Error>>,
    /// Kind of its initial cluster.
    pub initial: Initial,
    /// The start that founds that cluster, if it is a new one.
    pub founding: Option<Start>,
    /// Peer URLs of each member that `--initial-cluster` or `--join` names.
    pub named: BTreeSet<Vec<String>>,
    /// The members of `--initial-cluster`, if `--update-peer-urls` is set.
    pub new_peer_urls: Option<PeerUrlsByName>,
    /// Difference between this member's URLs in that list and its advertised ones.
    pub own_urls_difference: Option<String>,
    /// `--initial-cluster-token`.
    pub token: String,
    /// `--force-new-cluster`.
    pub forces: bool,
    /// `--survivor`.
    pub survivor: Option<String>,
    /// `--set-aside`.
    pub set_aside: Option<u64>,
    /// `--rejoin`, or a flag that implies it.
    pub rejoins: bool,
    /// `--follow-initial-cluster`, unless `--follow-limit` excludes this member.
    pub follows: bool,
    /// True if `--shadow-of` is set.
    pub shadows: bool,
    /// `--repair`.
    pub repairs: bool,
    /// Source of the data of a cluster that it founds.
    pub first_state: FirstState,
    /// True if its name is the first of the initial members.
    pub is_first: bool,
    /// Volume of its directories that is in `/etc/fstab`, and is not mounted.
    pub missing_volume: Option<PathBuf>,
    /// The file systems that hold its directories now.
    pub volumes: Volumes,
    /// True if `member/snap/db` is a mount point, so that no file can replace it.
    pub is_database_mounted: bool,
    /// Its election timeout in milliseconds.
    pub election_ms: u64,
    /// Time for which it looks for the source of a repair, in milliseconds.
    pub repair_patience_ms: u64,
}

/// Source of the data of a new cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstState {
    /// It has none.
    #[default]
    Empty,
    /// It has none, and is not founded while the archive has any.
    Guarded,
    /// The end of the archive, unless that is empty.
    Archive,
    /// A moment of the archive, or a snapshot file.
    Named,
}

impl FirstState {
    /// Reads the source from the settings. `is_alone` is true if `--initial-cluster` has one member.
    fn of(config: &Config, is_alone: bool) -> Self {
        let healing = &config.healing;
        match config.backup.as_ref() {
            _ if healing.initial_snapshot.is_some() => Self::Named,
            Some(backup) if backup.restores && (is_alone || healing.rejoins) => {
                match backup.names_a_moment() {
                    true => Self::Named,
                    false => Self::Archive,
                }
            }
            Some(backup) if backup.guards => Self::Guarded,
            _ => Self::Empty,
        }
    }
}

impl Flags {
    /// Derives the settings of a start from the configuration. Spends at most `lookup` on resolving host names.
    pub(super) fn of(config: &Config, lookup: Duration) -> Self {
        let healing = &config.healing;
        let joins = !healing.join.is_empty();
        // A member with `--join` ignores `--initial-cluster`, so it does not wait for those names.
        let lookup = if joins { Duration::ZERO } else { lookup };
        let until = Instant::now() + lookup;
        let parsed = config.parse_initial_cluster(until);
        let initial = parsed.as_ref().ok().filter(|_| !joins);
        let mut peer_urls = url_texts(&config.initial_advertise_peer_urls);
        if let Some(initial) = initial {
            peer_urls.extend(url_texts(&initial.members[&config.name]));
        }
        peer_urls.sort();
        peer_urls.dedup();
        let members = initial.iter().flat_map(|initial| initial.members.values());
        let mut named = BTreeSet::from_iter(members.map(|urls| url_texts(urls)));
        // Each URL of `--join` stands for a member of its own.
        named.extend(healing.join.chunks(1).map(url_texts));
        let is_alone = initial.is_some_and(|initial| initial.members.len() == 1);
        let first_name = initial.and_then(|initial| initial.members.keys().next());
        // `--follow-limit=N` applies `--follow-initial-cluster` only to the first N members by name.
        let is_within_limit = |initial: &InitialClusterConfig| {
            let earlier = initial.members.keys().filter(|name| **name < config.name);
            healing
                .follow_limit
                .is_none_or(|limit| (earlier.count() as u64) < limit)
        };
        let snap_dir = config.data_dir.join(SNAP_DIR);
        let is_database_mounted = mounts::is_mount_point(&snap_dir.join("db"));
        let dirs = directories(config);
        Self {
            advertised_urls: url_texts(&config.initial_advertise_peer_urls),
            name: config.name.clone(),
            peer_urls,
            initial: match initial {
                _ if joins => Initial::Join,
                None => Initial::Invalid,
                Some(initial) if initial.joins => Initial::Existing,
                Some(_) if is_alone => Initial::Alone,
                Some(_) => Initial::New,
            },
            founding: initial
                .filter(|initial| !initial.joins)
                .map(|initial| new_cluster(&config.name, initial)),
            named,
            new_peer_urls: healing.new_peer_urls.clone(),
            own_urls_difference: healing
                .new_peer_urls
                .as_ref()
                .and_then(|_| config.check_listed_as_advertised(until).err()),
            token: config.initial_cluster_token.clone(),
            forces: config.force_new_cluster,
            survivor: healing.survivor.clone(),
            set_aside: healing.set_aside,
            rejoins: healing.rejoins,
            follows: healing.follows_initial_cluster && initial.is_some_and(is_within_limit),
            shadows: config.shadow.is_some(),
            repairs: healing.repairs,
            first_state: FirstState::of(config, is_alone),
            is_first: first_name == Some(&config.name),
            missing_volume: dirs.iter().find_map(|dir| mounts::missing_volume(dir)),
            volumes: own_volumes(config),
            is_database_mounted,
            election_ms: ms(config.election_timeout()),
            repair_patience_ms: ms(REPAIR_PATIENCE),
            initial_cluster: Some(parsed),
        }
    }

    pub(super) fn initial_cluster(&self) -> Result<&InitialClusterConfig, StartError> {
        match &self.initial_cluster {
            Some(Ok(initial)) => Ok(initial),
            Some(Err(error)) => Err(StartError::InitialCluster(error.clone())),
            None => Err(StartError::Open(bootstrap::Error::NothingToStart)),
        }
    }

    /// Returns the state with which the member `own_id` begins, if `--update-peer-urls` is set.
    #[must_use]
    pub fn new_move(&self, own_id: u64) -> Option<Move> {
        let listed = self.new_peer_urls.clone()?;
        let advertised = self.advertised_urls.clone();
        let mut state = Move::new(own_id, self.name.clone(), advertised, listed);
        if self.own_urls_difference.is_some() {
            state.dispute_address();
        }
        Some(state)
    }

    /// Returns the peer URLs of each other member in the list of `--update-peer-urls`.
    pub(super) fn listed_peers(&self) -> impl Iterator<Item = &Vec<String>> {
        let listed = self.new_peer_urls.iter().flatten();
        listed
            .filter(|(name, _)| **name != self.name)
            .map(|(_, urls)| urls)
    }

    /// Returns true if `--update-peer-urls` is set, and the member with this `copy` has another address stored.
    pub(super) fn has_moved(&self, copy: Option<&DataCopy>) -> bool {
        let own = copy.and_then(|copy| copy.members.get(&copy.summary.member_id));
        own.zip(self.new_move(0))
            .is_some_and(|(own, state)| !state.is_own(&own.urls))
    }

    /// Returns true if an answer counts: with `--update-peer-urls`, a running member must know this one at its current address.
    pub(super) fn accepts(&self, facts: &Facts, answer: &Answer) -> bool {
        let copy = facts.copy.as_ref();
        let Some(state) = self.new_move(copy.map_or(0, |copy| copy.summary.member_id)) else {
            return true;
        };
        let is_listed = self.listed_peers().any(|urls| is_same(urls, &answer.urls));
        let may_be_behind = is_listed && !self.has_moved(copy);
        !matches!(answer.reply, Reply::Members(_)) || state.is_known_by(answer, may_be_behind)
    }

    /// Returns the reason why a plan must not run with `--update-peer-urls`, judged by the members in `facts`.
    pub(super) fn reason_not_to_move(&self, facts: &Facts, plan: Plan) -> Option<String> {
        if plan == Plan::Bootstrap && self.new_peer_urls.is_some() {
            return Some(NOTHING_TO_MOVE.to_owned());
        }
        let copy = facts.copy.as_ref()?;
        self.find_mistake_in_move(copy.summary.member_id, &copy.members)
    }

    /// Returns the reason why the member `own_id` with these `stored` members must not start with `--update-peer-urls`: it has
    /// moved under another name, or only its list says that the cluster has moved.
    pub(super) fn find_mistake_in_move(
        &self,
        own_id: u64,
        stored: &BTreeMap<u64, Peer>,
    ) -> Option<String> {
        let own = stored.get(&own_id)?;
        if !self.new_move(own_id)?.is_own(&own.urls) {
            let is_misnamed = !own.name.is_empty() && own.name != self.name;
            return is_misnamed.then(|| {
                format!(
                    "--update-peer-urls finds members by name, but the data directory belongs to {:?}; mount this member's volume, \
                     or correct --name",
                    own.name
                )
            });
        }
        // The original of a copy knows this member at the address that it still advertises.
        let difference = self.own_urls_difference.as_ref()?;
        let is_stored = |urls: &Vec<String>| stored.values().any(|peer| is_same(&peer.urls, urls));
        let have_all_moved = !self.listed_peers().any(is_stored);
        have_all_moved.then(|| {
            format!(
                "--update-peer-urls needs this member's new address in both flags: {difference}"
            )
        })
    }

    /// Returns true if this member is the one that restores a new cluster. The others take its state.
    #[must_use]
    pub fn restores(&self) -> bool {
        self.is_first && matches!(self.first_state, FirstState::Archive | FirstState::Named)
    }

    /// Returns true if the flags list only this member, and do not promise that they list all voters.
    pub(super) fn may_omit_peers(&self) -> bool {
        self.initial == Initial::Alone && !self.follows
    }

    /// Returns true if `--survivor` names this member.
    #[must_use]
    pub fn is_survivor(&self) -> bool {
        self.names_survivor(&self.name)
    }

    /// Returns true if `--survivor` has this name, with or without a tag.
    pub(super) fn names_survivor(&self, name: &str) -> bool {
        let rest = self
            .survivor
            .as_ref()
            .and_then(|value| value.strip_prefix(name));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(':'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns true if `m1` is refused. It and `m2` are stored at `a` and `b`.
    fn is_refused(advertised: &str, listed: [&str; 2]) -> bool {
        let names = ["m1", "m2"].map(str::to_owned);
        let urls = listed.map(|url| vec![url.to_owned()]);
        let flags = Flags {
            name: "m1".to_owned(),
            advertised_urls: vec![advertised.to_owned()],
            new_peer_urls: Some(names.clone().into_iter().zip(urls).collect()),
            own_urls_difference: (advertised != listed[0]).then(String::new),
            ..Flags::default()
        };
        let peer = |(name, url): (String, &str)| Peer {
            name,
            urls: vec![url.to_owned()],
            is_learner: false,
        };
        let stored = (1..).zip(names.into_iter().zip(["a", "b"]).map(peer));
        flags.find_mistake_in_move(1, &stored.collect()).is_some()
    }

    #[test]
    fn only_a_moved_cluster_whose_member_advertises_its_old_address_is_refused() {
        assert!(is_refused("a", ["x", "y"]));
        assert!(!is_refused("x", ["x", "y"]));
        assert!(!is_refused("x", ["x", "b"]));
        // The member has moved alone, and its list is older than that.
        assert!(!is_refused("x", ["a", "b"]));
        assert!(!is_refused("a", ["earlier", "b"]));
    }
}
