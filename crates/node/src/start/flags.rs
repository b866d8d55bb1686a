//! The settings that a start decides by.
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quorate_core::ClusterMember;
use quorate_net::ms;

use super::{Initial, Plan, mounts};
use crate::config::{self, Config, InitialClusterConfig, PeerUrlsByName, url_texts};
use crate::data_dir::bootstrap::{self, Start};
use crate::data_dir::{DataCopy, Facts, Moved, Peer, SNAP_DIR};
use crate::error::StartError;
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
    /// Volume of its directories that should be mounted and is not.
    pub missing_volume: Option<PathBuf>,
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
        let healing = config.healing();
        match config.backup() {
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
        let healing = config.healing();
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
        let dirs = [config.data_dir.clone(), snap_dir, config.wal_dir()];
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
            shadows: config.shadow().is_some(),
            repairs: healing.repairs,
            first_state: FirstState::of(config, is_alone),
            is_first: first_name == Some(&config.name),
            missing_volume: dirs.iter().find_map(|dir| mounts::missing_volume(dir)),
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

    /// Returns the stored move, if it is the one that the flags ask for, and is recorded.
    fn finished_move<'a>(&self, facts: &'a Facts) -> Option<&'a Moved> {
        let moved = facts.moved.as_ref()?;
        let listed = self.new_peer_urls.as_ref()?;
        (moved.listed == *listed && moved.is_recorded).then_some(moved)
    }

    /// Returns the new peer URLs of each other member, while a move is unfinished.
    pub(super) fn moving_peers(&self, facts: &Facts) -> Option<BTreeSet<Vec<String>>> {
        let listed = self.new_peer_urls.as_ref()?;
        if self.finished_move(facts).is_some() {
            return None;
        }
        let others = listed.iter().filter(|(name, _)| **name != self.name);
        Some(others.map(|(_, urls)| urls.clone()).collect())
    }

    /// Returns the reason why a plan must not run with `--update-peer-urls`, judged by the members in `facts`.
    pub(super) fn reason_not_to_move(&self, facts: &Facts, plan: Plan) -> Option<String> {
        let no_copy = DataCopy::default();
        let copy = facts.copy.as_ref().unwrap_or(&no_copy);
        self.find_mistake_in_move(facts, plan, copy.summary.member_id, &copy.members)
    }

    /// Checks `--update-peer-urls` against the `members` in a directory of etcd, of which `facts` know nothing yet.
    ///
    /// # Errors
    /// The reason for which the start would be refused after the conversion.
    pub(super) fn check_move_from_etcd(
        &self,
        facts: &Facts,
        own_id: u64,
        members: &[ClusterMember],
    ) -> Result<(), String> {
        let members = members.iter().map(|m| (m.id, Peer::of(m))).collect();
        match self.find_mistake_in_move(facts, Plan::TakeOver, own_id, &members) {
            Some(reason) => Err(reason),
            None => Ok(()),
        }
    }

    /// Returns the reason why a plan must not run with `--update-peer-urls`: it would bootstrap a new cluster, the data
    /// belongs to another member, or the flags have inconsistent or old addresses. Returns `None` without that flag,
    /// and once the move is complete, unless the flags have yet another address for this member.
    fn find_mistake_in_move(
        &self,
        facts: &Facts,
        plan: Plan,
        own_id: u64,
        stored_members: &BTreeMap<u64, Peer>,
    ) -> Option<String> {
        let listed = self.new_peer_urls.as_ref()?;
        let stored = stored_members.get(&own_id);
        // While an update of this member is not committed, each address may be new.
        let own_urls = BTreeSet::from_iter(&self.peer_urls);
        let has_new_address = stored.is_some_and(|own| own.possible_urls() != own_urls);
        if self.finished_move(facts).is_some() && !has_new_address {
            return None;
        }
        if plan == Plan::Bootstrap {
            return Some(NOTHING_TO_MOVE.to_owned());
        }
        if let Some(own) = stored.filter(|own| !own.name.is_empty() && own.name != self.name) {
            return Some(format!(
                "--update-peer-urls finds members by name, but the data directory belongs to {:?}; mount this member's volume, or \
                 correct --name",
                own.name
            ));
        }
        if let Some(difference) = &self.own_urls_difference {
            return Some(format!(
                "--update-peer-urls needs this member's new address in both flags: {difference}"
            ));
        }
        // Once the move has begun, the stored URLs become the listed ones.
        let has_begun = facts.moved.as_ref().is_some_and(|m| m.listed == *listed);
        if has_begun || !has_new_address {
            return None;
        }
        let unmoved = self.member_listed_at_stored_url(stored_members, listed)?;
        Some(format!(
            "--initial-cluster still has the old address of {unmoved:?}, which may belong to the cluster that this one was copied \
             from; list a new address, or leave that member out"
        ))
    }

    /// Returns the name of another member that is listed with one of its stored URLs. A stored member that has not
    /// published its name may be any of the listed ones.
    fn member_listed_at_stored_url<'a>(
        &self,
        stored_members: &BTreeMap<u64, Peer>,
        listed: &'a PeerUrlsByName,
    ) -> Option<&'a str> {
        for (name, urls) in listed.iter().filter(|(name, _)| **name != self.name) {
            let is_unmoved = stored_members
                .values()
                .filter(|peer| peer.name == *name || peer.name.is_empty())
                .flat_map(Peer::possible_urls)
                .any(|url| urls.contains(url));
            if is_unmoved {
                return Some(name);
            }
        }
        None
    }

    /// Returns true if the member with these peer URLs may be dialed. During a move to new URLs, only the listed ones
    /// may be; after it, all but those from before the move, which may lead to the cluster from which this one was
    /// cloned.
    ///
    /// `PeerAddresses` has the same rule for a running member, which also knows the members behind the URLs.
    pub(super) fn may_dial(&self, facts: &Facts, urls: &Vec<String>) -> bool {
        if let Some(moved) = self.finished_move(facts) {
            return moved.old.values().all(|old| old != urls);
        }
        match self.moving_peers(facts) {
            Some(listed) => listed.contains(urls),
            None => true,
        }
    }

    /// Returns true if this member is the one that restores a new cluster. The others take its state.
    #[must_use]
    pub fn restores(&self) -> bool {
        self.is_first && matches!(self.first_state, FirstState::Archive | FirstState::Named)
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

    fn peer(name: &str, url: &str) -> Peer {
        Peer {
            name: name.to_owned(),
            urls: vec![url.to_owned()],
            ..Peer::default()
        }
    }

    /// Returns true if `m1` refuses to move to `new1`, with `m2` listed at `other_url`.
    fn is_refused(stored: &[Peer], other_url: &str) -> bool {
        let listed = PeerUrlsByName::from([
            ("m1".to_owned(), vec!["new1".to_owned()]),
            ("m2".to_owned(), vec![other_url.to_owned()]),
        ]);
        let flags = Flags {
            name: "m1".to_owned(),
            peer_urls: vec!["new1".to_owned()],
            new_peer_urls: Some(listed),
            ..Flags::default()
        };
        let members = (1..).zip(stored.iter().cloned()).collect();
        let mistake = flags.find_mistake_in_move(&Facts::default(), Plan::Restart, 1, &members);
        mistake.is_some()
    }

    #[test]
    fn uncommitted_update_of_the_own_url_does_not_end_the_check_of_old_addresses() {
        let updating = Peer {
            earlier_urls: vec!["old1".to_owned()],
            ..peer("m1", "new1")
        };
        let stored = [updating, peer("m2", "old2")];
        assert!(is_refused(&stored, "old2"));
        assert!(!is_refused(&stored, "new2"));

        let updated = [peer("m1", "new1"), peer("m2", "old2")];
        assert!(!is_refused(&updated, "old2"));
    }

    #[test]
    fn old_address_of_a_member_without_a_name_is_refused() {
        let stored = [peer("m1", "old1"), peer("", "old2")];
        assert!(is_refused(&stored, "old2"));
        assert!(!is_refused(&stored, "new2"));
    }
}
