//! Plan of a run: all settings that the seed determines before the run begins.
use std::collections::{BTreeMap, BTreeSet};

use crate::Random;

mod fault;
mod focus;
mod healing;
mod limits;

pub use fault::{FaultKind, Faults};
pub use focus::{FOCUSED_SEEDS_FROM, Focus};
pub use healing::HEALING_SEEDS_FROM;
pub use limits::Limits;

/// Options that reduce a plan, to find the smallest run that still fails. Leaving something out does not change the other random
/// choices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ShrinkOptions {
    /// Kinds of faults that are left out.
    pub without: BTreeSet<FaultKind>,
    /// Maximum number of faults.
    pub faults: Option<u64>,
    /// Maximum number of operations that clients begin.
    pub operations: Option<u64>,
    /// Number of initial members, with those that join at the beginning.
    pub members: Option<u64>,
    /// Length of the first phase, in simulated milliseconds.
    pub length_ms: Option<u64>,
    /// True if members without data start without asking the others.
    pub is_unasked: bool,
}

/// Settings that are fixed before a run begins.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Seed of the run.
    pub seed: u64,
    /// Case that the run should reach.
    pub focus: Option<Focus>,
    /// Number of initial members. Their ids are 1, 2 and so on.
    pub members: u64,
    /// Number of voters that the operator adds at the beginning.
    pub joiners: u64,
    /// Limits of the first member. The others may draw some of their own.
    pub limits: Limits,
    /// Length of the first phase, in simulated milliseconds.
    pub length_ms: u64,
    /// Kinds of faults, with their rates.
    pub faults: Faults,
    /// Maximum number of faults.
    pub faults_max: u64,
    /// Number of clients.
    pub clients: u64,
    /// Average time that a client waits between two operations, in milliseconds.
    pub think_ms: u64,
    /// Maximum number of operations that clients begin.
    pub operations: u64,
    /// True if more than a minority of the members may be damaged. The cluster may then stop serving, but must never return wrong
    /// data.
    pub is_beyond: bool,
    /// True if images contain the voters of an older cluster. Members of etcd send such images if their data was restored from a
    /// backup.
    pub is_restored: bool,
    /// True if each member has its own flags, and each initial one its own names for the others.
    pub has_mixed_flags: bool,
    /// True if a member without data asks the others before it starts. Otherwise it starts at once with its right id, and
    /// must find out later whether it has lost data.
    pub asks_before_start: bool,
    /// True if the port of an ended process refuses connections, and sometimes that of one which is only cut off.
    pub has_refusals: bool,
    /// True if the members have different leader priorities.
    pub has_priorities: bool,
    /// True if some members are not known to take proposals with a term, like those of an earlier release.
    pub has_unbound_writes: bool,
    /// True if a member whose database is damaged or diverged repairs itself. Otherwise the operator replaces it.
    pub has_repairs: bool,
    /// True if all members have `--rejoin`.
    pub has_rejoins: bool,
    /// True if the members tell each other their histories. Otherwise they know as little as beside etcd.
    pub has_handshakes: bool,
    /// Lag in bytes at which the feed of a member ends; `None` if members have no feed readers.
    pub feed_lag_bytes: Option<u64>,
}

impl Plan {
    /// Draws the plan of a seed and applies the options.
    pub fn draw(seed: u64, options: &ShrinkOptions) -> Self {
        let mut random = Random::for_purpose(seed, "plan");
        let members = random.choose(&[1, 2, 3, 3, 3, 3, 3, 3, 4, 5, 5, 7]);
        let length_ms = random.choose(&[3_000, 5_000, 8_000, 10_000, 15_000, 30_000]);
        let clients = random.between(1, 6);
        let think_ms = random.choose(&[20, 60, 150, 400]);
        let is_beyond = random.one_in(12);
        let is_small = Random::for_purpose(seed, "small thresholds").one_in(2);
        let mut limits = Limits::draw(&mut Random::for_purpose(seed, "limits"), is_small);
        limits.draw_quota(&mut Random::for_purpose(seed, "quota"));
        limits.draw_expiry_rate(&mut Random::for_purpose(seed, "spread"));
        limits.downgrades = Random::for_purpose(seed, "downgrades").one_in(2);
        let mut faults = Faults::draw(&mut Random::for_purpose(seed, "faults"), is_beyond);
        if is_beyond {
            faults.draw_damage(&mut Random::for_purpose(seed, "beyond"));
        }
        let mut plan = Self {
            seed,
            focus: Focus::of_seed(seed),
            members,
            joiners: 0,
            limits,
            length_ms,
            faults,
            faults_max: options.faults.unwrap_or(u64::MAX),
            clients,
            think_ms,
            operations: options.operations.unwrap_or(u64::MAX),
            is_beyond,
            is_restored: Random::for_purpose(seed, "restored").one_in(4),
            has_mixed_flags: Random::for_purpose(seed, "mixed flags").one_in(2),
            asks_before_start: !options.is_unasked
                && Random::for_purpose(seed, "asks before start").one_in(2),
            has_refusals: Random::for_purpose(seed, "refusals").one_in(2),
            has_priorities: Random::for_purpose(seed, "priorities").one_in(4),
            has_unbound_writes: Random::for_purpose(seed, "unbound writes").one_in(3),
            has_repairs: !Random::for_purpose(seed, "repairs").one_in(3),
            has_rejoins: false,
            has_handshakes: !Random::for_purpose(seed, "stories").one_in(3),
            feed_lag_bytes: Random::for_purpose(seed, "feeds")
                .pick(&[None, None, None, Some(5_000), Some(50_000), Some(u64::MAX)])
                .flatten(),
        };
        if let Some(focus) = plan.focus {
            plan.focus_on(focus);
        } else if seed >= HEALING_SEEDS_FROM {
            plan.focus_on_healing();
        }
        plan.faults.remove(&options.without);
        plan.length_ms = options.length_ms.unwrap_or(plan.length_ms);
        plan.members = options.members.unwrap_or(plan.members).max(1);
        // A member that has created its cluster alone can create it again.
        let may_grow = plan.faults.rate(FaultKind::EmptyDisk) > 0 && !plan.is_beyond;
        if may_grow && Random::for_purpose(seed, "growth").one_in(3) {
            plan.joiners = plan.members - 1;
            plan.members = 1;
        }
        plan
    }

    /// Creates a plan without faults and clients, for tests that control the events themselves.
    pub fn quiet(seed: u64, members: u64) -> Self {
        Self {
            seed,
            focus: None,
            members,
            joiners: 0,
            limits: Limits::default(),
            length_ms: 0,
            faults: Faults::none(),
            faults_max: u64::MAX,
            clients: 0,
            think_ms: 100,
            operations: u64::MAX,
            is_beyond: false,
            is_restored: false,
            has_mixed_flags: false,
            asks_before_start: false,
            has_refusals: false,
            has_priorities: false,
            has_unbound_writes: false,
            has_repairs: false,
            has_rejoins: false,
            has_handshakes: true,
            feed_lag_bytes: None,
        }
    }

    /// Describes the plan in a few lines.
    pub fn describe(&self) -> String {
        let rates: BTreeMap<_, _> = self.faults.iter().collect();
        let kinds: Vec<String> = rates.iter().map(|(k, r)| format!("{k}={r}")).collect();
        format!(
            "{} members and {} that join, {} clients every {} ms, {} s{}\n{:?}\nfaults: {}",
            self.members,
            self.joiners,
            self.clients,
            self.think_ms,
            self.length_ms / 1_000,
            if self.is_beyond {
                ", beyond the atlas"
            } else {
                ""
            },
            self.limits,
            kinds.join(" "),
        )
    }
}
