//! Kinds of faults, and their selection for a run.
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::Random;

/// Unit of the rate of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    /// One message or disk operation in this many has the fault.
    OneIn,
    /// Average time between two faults, in milliseconds.
    EveryMs,
    /// Maximum duration, in milliseconds.
    UpToMs,
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident $name:literal $unit:ident $rates:expr;)*) => {
        /// Kind of a fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[non_exhaustive]
        pub enum FaultKind {
            $($(#[$doc])* $kind,)*
        }

        impl FaultKind {
            /// All kinds.
            pub const ALL: &[FaultKind] = &[$(FaultKind::$kind,)*];

            /// Returns the name, as the option `--without` expects it.
            pub fn name(self) -> &'static str {
                match self { $(FaultKind::$kind => $name,)* }
            }

            /// Returns the unit of its rate.
            pub(crate) fn unit(self) -> Unit {
                match self { $(FaultKind::$kind => Unit::$unit,)* }
            }

            fn rates(self) -> &'static [u64] {
                match self { $(FaultKind::$kind => &$rates,)* }
            }
        }
    };
}

kinds! {
    /// A message is lost.
    Loss "loss" OneIn [200, 50, 10, 4];
    /// A message arrives twice.
    Duplication "duplication" OneIn [100, 20, 5];
    /// Messages are delayed and overtake each other.
    Delay "delay" UpToMs [10, 40, 150, 600];
    /// The bytes of a message are damaged on the way.
    Corruption "corruption" OneIn [200, 50, 20];
    /// For a while, a member is isolated, the cluster is partitioned, or some links are cut.
    Cut "cut" EveryMs [6_000, 2_500, 1_000];
    /// For a while, a member's links deliver nothing in one direction.
    OneWay "one-way" EveryMs [5_000, 2_000];
    /// For a while, two members reach each other only through others.
    Bridge "bridge" EveryMs [8_000, 3_000];
    /// Clocks run too fast or too slow.
    Drift "drift" EveryMs [5_000];
    /// A clock jumps forward, or a wall clock jumps in any direction.
    Jump "jump" EveryMs [6_000, 2_000];
    /// A process is paused for a while.
    Pause "pause" EveryMs [5_000, 2_000];
    /// A process is killed and started again.
    Kill "kill" EveryMs [5_000, 2_000, 1_000];
    /// A machine loses power, and any part of its unsynced writes.
    Power "power" EveryMs [6_000, 2_500, 1_200];
    /// All machines lose power.
    Blackout "blackout" EveryMs [15_000, 6_000];
    /// A machine loses power during one of the next disk operations, which may belong to a start.
    Torn "torn" EveryMs [4_000, 1_500];
    /// A member is stopped in an orderly way and started again.
    Stop "stop" EveryMs [8_000, 3_000];
    /// A member has other limits after a restart.
    Limits "limits" OneIn [1, 3];
    /// A disk is slow for a while. A sync may take several election timeouts.
    Stall "stall" EveryMs [6_000, 2_500];
    /// A member and its links are slow for a while.
    Slow "slow" EveryMs [8_000, 3_000];
    /// A sync fails.
    SyncFailure "sync-failure" EveryMs [9_000, 4_000];
    /// A write fails after a part of it was written.
    WriteFailure "write-failure" EveryMs [9_000, 4_000];
    /// A read fails.
    ReadFailure "read-failure" EveryMs [9_000, 4_000];
    /// A disk is full for a while.
    Full "full" EveryMs [12_000, 5_000];
    /// A read returns a wrong bit.
    ReadRot "read-rot" EveryMs [15_000, 6_000];
    /// A write reports success but is lost.
    LostWrite "lost-write" EveryMs [15_000, 6_000];
    /// A write goes to a wrong position.
    StrayWrite "stray-write" EveryMs [15_000, 6_000];
    /// A stored bit flips.
    Rot "rot" EveryMs [12_000, 5_000];
    /// A member loses all its data and is replaced.
    Wipe "wipe" EveryMs [20_000, 9_000];
    /// Members are added, promoted and removed.
    Membership "membership" EveryMs [8_000, 3_000, 1_500, 700];
    /// Leadership is moved.
    Transfer "transfer" EveryMs [8_000, 2_000];
    /// A sector becomes unreadable until it is written again.
    Latent "latent" EveryMs [12_000, 5_000];
    /// A process is killed during one of the next disk operations, which may belong to a start.
    Die "die" EveryMs [4_000, 1_500];
    /// Reads return fewer bytes than requested.
    ShortRead "short-read" EveryMs [3_000, 1_000];
    /// A write stores a wrong bit.
    WriteRot "write-rot" EveryMs [15_000, 6_000];
    /// A disk operation of a start fails.
    StartFailure "start-failure" EveryMs [8_000, 3_000];
    /// A request of a client, or the response to it, is lost.
    ClientLoss "client-loss" OneIn [100, 30, 8];
    /// Requests of clients are delayed and overtake each other.
    ClientDelay "client-delay" UpToMs [50, 500, 3_000];
    /// Connections between clients and a member break.
    ClientCut "client-cut" EveryMs [4_000, 1_500];
    /// The state of a member becomes different from that of the others, like after a bug in applying entries.
    Diverge "diverge" EveryMs [30_000, 10_000];
    /// A clock stops for a while, alone or together with its machine. The machine does not notice.
    Standstill "standstill" EveryMs [6_000, 2_500];
    /// Several members are paused at the same time, each for any duration.
    Freeze "freeze" EveryMs [15_000, 6_000];
    /// An initial member gets an empty disk, and starts again with its first flags.
    EmptyDisk "empty-disk" EveryMs [5_000, 2_000];
    /// The disk of a member is copied, or replaced by the copy that was made before.
    OldCopy "old-copy" EveryMs [3_000, 1_000];
    /// A second process starts with the flags of a member and an empty disk. Only plans about healing have it.
    Twin "twin" EveryMs [];
    /// A member scrubs its files. Only plans about healing have it.
    Scrub "scrub" EveryMs [];
    /// A machine loses power right after its member has started. Only plans with a focus have this kind, and the following ones.
    Relapse "relapse" OneIn [];
    /// A machine loses power between a write of its log and the sync.
    TornAppend "torn-append" OneIn [];
    /// The last sync of a received snapshot fails.
    ArrivalFailure "arrival-failure" OneIn [];
    /// Leadership moves to a member whose removal was just requested.
    LateLeader "late-leader" OneIn [];
    /// Only the beginning of a snapshot in row format arrives.
    Truncation "truncation" OneIn [];
    /// The disks of the others stall just before a member ends for its repair.
    LateCommit "late-commit" OneIn [];
    /// The leader is cut off while its clock stands still, and the others add a member.
    Exile "exile" EveryMs [];
    /// A rename, a removal or a directory sync fails, perhaps after a part of its effect.
    NameFailure "name-failure" EveryMs [];
    /// A member defragments its database, and the last rename may fail after a part of its effect.
    Replacement "replacement" EveryMs [];
    /// A disk can no longer replace an open file, like an SMB share.
    Share "share" EveryMs [];
    /// A member can dial the others, but cannot be dialed. That outlasts the other faults.
    Firewall "firewall" EveryMs [];
}

impl FaultKind {
    /// Returns the kind with a name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// Kinds of faults in a run, with their rates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    rates: BTreeMap<FaultKind, u64>,
}

impl Faults {
    /// Returns the plan of a run without faults.
    pub fn none() -> Self {
        Self::default()
    }

    /// Draws the kinds of faults of a run, with their rates. There are few or many, so that each kind occurs alone and
    /// with every other. `is_beyond` (a majority may be damaged) always adds bit rot, power loss and lost writes.
    pub(crate) fn draw(random: &mut Random, is_beyond: bool) -> Self {
        let of_ten = random.choose(&[0, 1, 2, 3, 4, 6]);
        let mut rates = BTreeMap::new();
        for kind in FaultKind::ALL
            .iter()
            .filter(|kind| !kind.rates().is_empty())
        {
            let rate = random.choose(kind.rates());
            let is_on = random.below(10) < of_ten;
            let is_damage = matches!(
                kind,
                FaultKind::Rot | FaultKind::Power | FaultKind::LostWrite
            );
            if is_on || is_beyond && is_damage {
                rates.insert(*kind, rate);
            }
        }
        Self { rates }
    }

    /// Draws additional kinds that damage disks, for a run in which a majority of the members may be damaged.
    pub(crate) fn draw_damage(&mut self, random: &mut Random) {
        for kind in FaultKind::ALL.iter().filter(|kind| kind.is_damage()) {
            let rate = random.choose(kind.rates());
            if random.one_in(2) {
                self.rates.entry(*kind).or_insert(rate);
            }
        }
    }

    /// Adds a kind of fault.
    #[must_use]
    pub fn with(mut self, kind: FaultKind, rate: u64) -> Self {
        self.rates.insert(kind, rate);
        self
    }

    pub(crate) fn remove(&mut self, kinds: &BTreeSet<FaultKind>) {
        self.rates.retain(|kind, _| !kinds.contains(kind));
    }

    /// Returns the rate of a kind, or 0 if the run does not have it.
    pub fn rate(&self, kind: FaultKind) -> u64 {
        self.rates.get(&kind).copied().unwrap_or(0)
    }

    /// Returns the kinds with their rates.
    pub fn iter(&self) -> impl Iterator<Item = (FaultKind, u64)> + '_ {
        self.rates.iter().map(|(kind, rate)| (*kind, *rate))
    }
}

impl FaultKind {
    /// Returns true if the fault happens at certain times, and not to certain messages or starts.
    pub(crate) fn is_periodic(self) -> bool {
        self.unit() == Unit::EveryMs
    }

    /// Returns true if the fault damages data on a disk, or data that is read from it.
    fn is_damage(self) -> bool {
        use FaultKind as K;
        matches!(
            self,
            K::Rot | K::ReadRot | K::WriteRot | K::LostWrite | K::StrayWrite | K::Latent
        )
    }

    /// Returns true if the fault may destroy a member, so that it must be replaced.
    pub(crate) fn may_cost_a_member(self) -> bool {
        use FaultKind as K;
        self.is_damage() || matches!(self, K::Wipe | K::Diverge | K::EmptyDisk | K::OldCopy)
    }
}
