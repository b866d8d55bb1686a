//! Scenarios: lists of steps that disturb a cluster.

use super::disk::Stall;
use super::member::DiskKind;
use super::proxy::{LinkRules, Place};

/// Selection of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberSelector {
    /// Current leader, or any member if there is none.
    Leader,
    /// Any running member that is not the leader.
    Follower,
    /// Any running member.
    Any,
    /// Member of the previous step.
    Same,
    /// Member at this place.
    At(Place),
    /// Any running member with this program.
    Runs(Program),
}

/// Program in a mixed cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    /// First program.
    First,
    /// Last program.
    Last,
}

/// Selection of a member's links.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkSelector {
    /// All links, in both directions.
    All,
    /// All links, outgoing.
    Out,
    /// All links, incoming.
    In,
    /// Link to one other member, in both directions.
    One,
    /// Link to one other member, outgoing.
    OneOut,
}

/// Step of a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Sends SIGKILL.
    Kill(MemberSelector),
    /// Sends SIGKILL to all members at once.
    KillAll,
    /// Sends SIGTERM and waits until the member has ended.
    Stop(MemberSelector),
    /// Starts a stopped member and waits until it serves.
    Start(MemberSelector),
    /// Starts a stopped member without waiting.
    BeginStart(MemberSelector),
    /// Starts all stopped members and waits until they serve.
    StartAll,
    /// Sends SIGSTOP.
    Pause(MemberSelector),
    /// Sends SIGCONT.
    Resume(MemberSelector),
    /// Sets the rules of links.
    Set(MemberSelector, LinkSelector, LinkRules),
    /// Drops all connections of a member.
    Reset(MemberSelector),
    /// Repairs all links.
    Heal,
    /// Fills the disk of a member.
    FillDisk(MemberSelector),
    /// Frees the space on the disk again.
    FreeDisk(MemberSelector),
    /// Delays the syncs of a member, or lets them fail.
    Stall(MemberSelector, Stall),
    /// Removes a member and adds a new one with the same program in its place.
    Replace(MemberSelector),
    /// Removes a member and adds a new one with another program in its place.
    ReplaceBy(MemberSelector, Program),
    /// Kills a member, deletes its data and adds a new one in its place.
    Lose(MemberSelector),
    /// Flips a bit in each page of the database of a stopped member of Quorate, and forgets its earlier repairs.
    Rot(MemberSelector),
    /// Deletes the data of a stopped member.
    Wipe(MemberSelector),
    /// Waits until a member is a voter under a new id.
    Rejoined(MemberSelector),
    /// Adds a learner at the unused place.
    AddLearner,
    /// Promotes the learner.
    Promote,
    /// Removes the member at the place that was unused at the start.
    RemoveAdded,
    /// Transfers the leadership to a member.
    Lead(MemberSelector),
    /// Defragments a member in the background.
    Defragment(MemberSelector),
    /// Reads a backup of a member in the background.
    Backup(MemberSelector),
    /// Waits for a random time between these, in milliseconds.
    Wait(u64, u64),
    /// Waits until this many more writes are acknowledged.
    Writes(u64),
}

/// List of steps that is repeated on a cluster under load.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Name of the scenario.
    pub name: &'static str,
    /// Rows of the fault catalogue that it covers.
    pub rows: &'static str,
    /// Additional arguments of the members.
    pub args: &'static [&'static str],
    /// Disks of the members.
    pub disk: DiskKind,
    /// True if members may stop by themselves.
    pub may_end: bool,
    /// True if it migrates between two programs. It then begins with members of the first one only.
    pub is_migration: bool,
    /// True if it requires more than etcd guarantees, so that all members must run Quorate.
    pub is_ours: bool,
    /// Text that some member must have logged at the end.
    pub logged: Option<&'static str>,
    /// Steps of one iteration.
    pub steps: &'static [Step],
}

const PLAIN: Scenario = Scenario {
    name: "",
    rows: "",
    args: &[],
    disk: DiskKind::Plain,
    may_end: false,
    is_migration: false,
    is_ours: false,
    logged: None,
    steps: &[],
};

const SLOW: Stall = Stall::slow(120);

use MemberSelector::{Any, At, Follower, Leader, Runs, Same};
use Step::{
    AddLearner, Backup, BeginStart, Defragment, FillDisk, FreeDisk, Heal, Kill, KillAll, Lead,
    Lose, Pause, Promote, RemoveAdded, Replace, ReplaceBy, Reset, Resume, Set, Start, StartAll,
    Stop, Wait, Writes,
};

/// All scenarios.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "calm",
        rows: "22, 23, 24, 27, 28: what nobody disturbs but compaction",
        steps: &[Writes(200), Wait(200, 400)],
        ..PLAIN
    },
    Scenario {
        name: "kill",
        rows: "C1, C6, 1, 2, 3, 25, 26",
        steps: &[
            Kill(Any),
            Wait(0, 1_500),
            Start(Same),
            Writes(100),
            Wait(0, 500),
        ],
        ..PLAIN
    },
    Scenario {
        name: "kill-leader",
        rows: "C1, N7, 29, 30, 32: the leader killed every few seconds",
        steps: &[Kill(Leader), Writes(20), Start(Same), Wait(500, 2_000)],
        ..PLAIN
    },
    Scenario {
        name: "kill-all",
        rows: "C4, C5",
        steps: &[
            Writes(100),
            KillAll,
            StartAll,
            Writes(50),
            Wait(0, 1_000),
            KillAll,
            BeginStart(At(0)),
            Wait(0, 300),
            Kill(At(0)),
            StartAll,
        ],
        ..PLAIN
    },
    Scenario {
        name: "pause",
        rows: "T3, 29, 31",
        steps: &[
            Pause(Leader),
            Wait(100, 4_000),
            Resume(Same),
            Wait(0, 300),
            Pause(Follower),
            Wait(100, 2_500),
            Resume(Same),
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "rolling-restart",
        rows: "O1, N7: SIGTERM to one after the other",
        steps: &[
            Stop(At(0)),
            Start(At(0)),
            Writes(30),
            Stop(At(1)),
            Start(At(1)),
            Writes(30),
            Stop(Leader),
            Start(Same),
            Writes(30),
        ],
        ..PLAIN
    },
    Scenario {
        name: "cut-one-link",
        rows: "N2: two members do not reach each other, the third reaches both",
        steps: &[
            Set(Leader, LinkSelector::One, LinkRules::CUT),
            Wait(1_000, 5_000),
            Heal,
            Set(Follower, LinkSelector::One, LinkRules::CUT),
            Wait(500, 2_000),
            Heal,
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "isolate",
        rows: "N1: the leader alone, then a follower alone",
        steps: &[
            Set(Leader, LinkSelector::All, LinkRules::CUT),
            Wait(1_500, 5_000),
            Heal,
            Writes(50),
            Set(Follower, LinkSelector::All, LinkRules::CUT),
            Wait(500, 3_000),
            Heal,
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "one-way",
        rows: "N2, N8: bytes arrive in one direction only",
        steps: &[
            Set(Leader, LinkSelector::Out, LinkRules::CUT),
            Wait(1_500, 5_000),
            Heal,
            Writes(20),
            Set(Leader, LinkSelector::In, LinkRules::CUT),
            Wait(1_500, 5_000),
            Heal,
            Writes(20),
            Set(Follower, LinkSelector::OneOut, LinkRules::CUT),
            Wait(500, 3_000),
            Heal,
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "swallow",
        rows: "N3, N8: bytes vanish, connections seem to live",
        steps: &[
            Set(Leader, LinkSelector::Out, LinkRules::SWALLOW),
            Wait(500, 4_000),
            Heal,
            Writes(20),
            Set(Any, LinkSelector::All, LinkRules::SWALLOW),
            Wait(500, 4_000),
            Heal,
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "flip",
        rows: "N4: bits change on the way; what is behind a checksum is refused, and nothing that is wrong becomes a value",
        is_ours: true,
        steps: &[
            Set(Leader, LinkSelector::All, LinkRules::flipping(20)),
            Wait(500, 2_000),
            Reset(Any),
            Writes(20),
            Set(Any, LinkSelector::All, LinkRules::flipping(100)),
            Wait(500, 1_000),
            Reset(Same),
            Wait(500, 1_000),
            Reset(Same),
            Wait(500, 1_000),
            Heal,
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "flip-snapshot",
        rows: "N4, D4, N6: bits change in snapshots on their way",
        args: SMALL_LOG,
        is_ours: true,
        logged: Some("applied snapshot"),
        steps: &[
            Kill(Follower),
            Writes(300),
            Set(Same, LinkSelector::All, LinkRules::flipping(50)),
            BeginStart(Same),
            Wait(1_000, 3_000),
            Heal,
            Start(Same),
            Writes(30),
        ],
        ..PLAIN
    },
    Scenario {
        name: "delay",
        rows: "N3: up to 700 ms, and more than an election takes",
        steps: &[
            Set(Any, LinkSelector::All, LinkRules::slow(20, 80)),
            Wait(1_000, 3_000),
            Set(Leader, LinkSelector::All, LinkRules::slow(200, 500)),
            Wait(2_000, 4_000),
            Heal,
            Set(Leader, LinkSelector::Out, LinkRules::slow(1_500, 1_000)),
            Wait(2_000, 4_000),
            Heal,
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "loss",
        rows: "N3: up to 30 % of packets lost",
        steps: &[
            Set(Leader, LinkSelector::All, LinkRules::lossy(20)),
            Wait(2_000, 4_000),
            Set(Any, LinkSelector::All, LinkRules::lossy(300)),
            Wait(2_000, 4_000),
            Heal,
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "reset",
        rows: "N8: connections dropped again and again",
        steps: &[
            Reset(Leader),
            Wait(0, 150),
            Reset(Any),
            Wait(0, 50),
            Reset(Any),
            Wait(50, 400),
        ],
        ..PLAIN
    },
    Scenario {
        name: "narrow",
        rows: "N3: 1 Mbit/s and less",
        steps: &[
            Set(Leader, LinkSelector::All, LinkRules::narrow(120_000)),
            Wait(2_000, 4_000),
            Set(Follower, LinkSelector::All, LinkRules::narrow(20_000)),
            Wait(2_000, 4_000),
            Heal,
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "rot",
        rows: "D3: a damaged database is repaired, also if the repair is interrupted",
        logged: Some("repaired this member"),
        steps: &[
            Lead(Runs(Program::Last)),
            Wait(1_500, 2_000),
            Kill(Runs(Program::First)),
            Writes(50),
            Step::Rot(Same),
            BeginStart(Same),
            Wait(0, 300),
            Kill(Same),
            Start(Same),
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "rejoin",
        rows: "D6: an emptied member rejoins, also if it is interrupted",
        args: &["ETCD_REJOIN=true", "ETCD_REJOIN_INTERVAL=none"],
        logged: Some("rejoining the cluster under a new"),
        steps: &[
            Lead(Runs(Program::Last)),
            Writes(50),
            Kill(Runs(Program::First)),
            Step::Wipe(Same),
            BeginStart(Same),
            Wait(4_500, 7_000),
            Kill(Same),
            BeginStart(Same),
            Step::Rejoined(Same),
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "disk-full",
        rows: "D7, 8",
        disk: DiskKind::Small,
        may_end: true,
        steps: &[
            FillDisk(Follower),
            Wait(2_000, 5_000),
            FreeDisk(Same),
            StartAll,
            Writes(50),
            FillDisk(Leader),
            Wait(2_000, 5_000),
            FreeDisk(Same),
            StartAll,
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "slow-disk",
        rows: "D11, D12, 31: syncs that take long, and syncs that do not end",
        disk: DiskKind::Slow,
        steps: &[
            Step::Stall(Follower, SLOW),
            Wait(1_000, 3_000),
            Step::Stall(Same, Stall::FREE),
            Step::Stall(Leader, Stall::HELD),
            Wait(800, 4_000),
            Step::Stall(Same, Stall::FREE),
            Writes(20),
            Step::Stall(Follower, Stall::HELD),
            Wait(500, 3_000),
            Step::Stall(Same, Stall::FREE),
            Step::Stall(Leader, SLOW),
            Wait(1_000, 3_000),
            Step::Stall(Same, Stall::FREE),
            Writes(20),
        ],
        ..PLAIN
    },
    Scenario {
        name: "disk-error",
        rows: "D8: a sync fails",
        disk: DiskKind::Slow,
        may_end: true,
        steps: &[
            Step::Stall(
                Any,
                Stall {
                    error: 5,
                    ..Stall::FREE
                },
            ),
            Wait(500, 1_500),
            Step::Stall(Same, Stall::FREE),
            Kill(Same),
            Start(Same),
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "replace",
        rows: "N5, N9, 37: members removed and added under load",
        steps: &[Replace(Follower), Writes(100), Replace(Leader), Writes(100)],
        ..PLAIN
    },
    Scenario {
        name: "lose",
        rows: "D6, N5: a follower loses its data and comes as a new member",
        steps: &[Lose(Follower), Writes(100)],
        ..PLAIN
    },
    Scenario {
        name: "learner",
        rows: "N5, 36, 37: a learner is added, promoted, removed",
        steps: &[
            AddLearner,
            Writes(50),
            Promote,
            Writes(50),
            Kill(Same),
            Start(Same),
            Kill(Leader),
            Writes(20),
            Start(Same),
            RemoveAdded,
            Writes(50),
        ],
        ..PLAIN
    },
    Scenario {
        name: "snapshot",
        rows: "N6, C7, 9, 10, 18, 19, 20, 21: a member so far behind that it needs a snapshot",
        args: SMALL_LOG,
        logged: Some("applied snapshot"),
        steps: &[
            Kill(Follower),
            Writes(300),
            Start(Same),
            Writes(50),
            Set(Follower, LinkSelector::All, LinkRules::CUT),
            Writes(300),
            Heal,
            Writes(50),
            Kill(Leader),
            Writes(300),
            Start(Same),
        ],
        ..PLAIN
    },
    Scenario {
        name: "snapshot-storm",
        rows: "C7, 6, 9, 10, 12, 13, 18: kills, cuts, defragmentation and backups while snapshots are under way",
        args: SMALL_LOG,
        steps: &[
            Kill(Follower),
            Writes(200),
            Backup(Leader),
            Defragment(Same),
            BeginStart(At(0)),
            BeginStart(At(1)),
            BeginStart(At(2)),
            Wait(0, 400),
            Reset(Any),
            Defragment(Any),
            Wait(0, 200),
            StartAll,
            Writes(30),
            Kill(Follower),
            Writes(200),
            BeginStart(Same),
            Wait(0, 400),
            Kill(Same),
            Start(Same),
            Defragment(Same),
            Backup(Same),
            Writes(30),
            Pause(Follower),
            Writes(200),
            Resume(Same),
            Wait(0, 300),
            Kill(Same),
            Start(Same),
        ],
        ..PLAIN
    },
    Scenario {
        name: "transfer",
        rows: "N7: the leadership goes round",
        steps: &[Lead(Follower), Wait(300, 1_000), Writes(10)],
        ..PLAIN
    },
    Scenario {
        name: "change-in-storm",
        rows: "C7, N5: members change while wires are cut and members die",
        steps: &[
            Set(Any, LinkSelector::All, LinkRules::lossy(50)),
            Lose(Follower),
            Reset(Any),
            Heal,
            Kill(Any),
            Wait(0, 1_000),
            Start(Same),
            Lead(Follower),
            Replace(Leader),
            Writes(30),
        ],
        ..PLAIN
    },
    Scenario {
        name: "migrate",
        rows: "O1: every member of the first program replaced by one of the last, and back",
        args: SMALL_LOG,
        is_migration: true,
        steps: &[
            ReplaceBy(At(0), Program::Last),
            Lead(Runs(Program::First)),
            Writes(100),
            Lead(Runs(Program::Last)),
            Writes(100),
            ReplaceBy(At(1), Program::Last),
            Writes(100),
            Lead(Runs(Program::First)),
            Writes(100),
            ReplaceBy(At(2), Program::Last),
            Kill(Leader),
            Writes(100),
            Start(Same),
            ReplaceBy(At(2), Program::First),
            Lead(Runs(Program::Last)),
            Writes(100),
            ReplaceBy(At(0), Program::First),
            Lead(Runs(Program::First)),
            Writes(100),
            ReplaceBy(At(1), Program::First),
            Writes(100),
        ],
        ..PLAIN
    },
    Scenario {
        name: "sides",
        rows: "O1, N6: the leader now of one program, now of the other, members of each behind and caught up by snapshot",
        args: SMALL_LOG,
        logged: Some("applied snapshot"),
        steps: &[
            Lead(Runs(Program::First)),
            Kill(Runs(Program::Last)),
            Writes(300),
            Start(Same),
            Writes(30),
            Lead(Runs(Program::Last)),
            Kill(Runs(Program::First)),
            Writes(300),
            Start(Same),
            Writes(30),
        ],
        ..PLAIN
    },
    Scenario {
        name: "long-pause",
        rows: "T3: pauses that outlast elections, leases and requests, of the leader and of a follower",
        steps: &[
            Pause(Leader),
            Wait(6_000, 9_000),
            Resume(Same),
            Wait(0, 200),
            Pause(Follower),
            Wait(6_000, 9_000),
            Resume(Same),
            Writes(50),
        ],
        ..PLAIN
    },
];

/// Arguments for a log so short that a member which misses some entries needs a snapshot.
const SMALL_LOG: &[&str] = &["--snapshot-count=100", "--snapshot-catchup-entries=50"];

impl Scenario {
    /// Returns the scenario with a name.
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Scenario> {
        SCENARIOS.iter().find(|scenario| scenario.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_unique_and_found() {
        for (number, scenario) in SCENARIOS.iter().enumerate() {
            let later = &SCENARIOS[number + 1..];
            assert!(later.iter().all(|other| other.name != scenario.name));
            assert_eq!(Scenario::named(scenario.name).unwrap().rows, scenario.rows);
        }
        assert!(Scenario::named("no such thing").is_none());
    }

    #[test]
    fn every_scenario_resumes_paused_members_and_heals_links() {
        for scenario in SCENARIOS {
            let count =
                |is: fn(&Step) -> bool| scenario.steps.iter().filter(|step| is(step)).count();
            let pauses = count(|step| matches!(step, Pause(_)));
            assert_eq!(
                pauses,
                count(|step| matches!(step, Resume(_))),
                "{}",
                scenario.name
            );
            let last_set = scenario
                .steps
                .iter()
                .rposition(|step| matches!(step, Set(..)));
            let last_heal = scenario.steps.iter().rposition(|step| *step == Heal);
            assert!(last_set <= last_heal, "{}", scenario.name);
        }
    }
}
