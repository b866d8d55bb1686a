//! Simulated machine: its disk, its clock and its member.
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use quorate_core::{LineageSummary, Member};
use quorate_disk::{CrashPolicy, Disk as _, SimDisk};
use quorate_proto::{ClusterId, MemberId};
use quorate_server::bootstrap::Start;

use crate::check::DurableLog;
use crate::clock::Clock;
use crate::plan::Limits;
use crate::{CommittedEntry, Random};

mod incoming_snapshot;
mod recovery_drills;
mod running_member;
mod snapshot_data;
mod start;

pub(crate) use incoming_snapshot::Chunking;
pub(crate) use recovery_drills::REVISION_BUMP;
pub(crate) use running_member::{RunningMember, run_jobs};
pub(crate) use snapshot_data::{
    SnapshotData, SnapshotEnd, read_snapshot_data as make_image, with_older_voters,
};
pub(crate) use start::{CLUSTER_VERSION, StartReport, WALL_CLOCK_START_MS};

/// Length of a pause that a member notices, in ticks: more than three by its own clock, which may be slow.
const NOTICED_PAUSE_TICKS: u64 = 4;
/// Damage of a machine whose member continues with a different state than the others.
pub(crate) const STATE_DIVERGED: &str = "state went another way";

/// Damage of a machine whose member was started again without its data.
pub(crate) const EMPTY_DISK: &str = "disk was replaced by an empty one";

/// Damage of a machine whose member was started again with older data.
pub(crate) const OLD_COPY: &str = "disk was replaced by an older copy";

/// Data directory of the member on every machine.
pub(crate) const DATA_DIR: &str = "/data";

/// Status of the member on a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Status {
    /// The member runs.
    Up,
    /// The member is down and will be started again.
    Down,
    /// The member does not start or had to stop, for a permanent reason.
    Failed(String),
    /// The member was removed from the cluster and never starts again.
    Removed,
}

/// Simulated machine. It keeps its disk when its member is killed.
pub struct Machine {
    /// Number of the machine. It is also in its peer URL.
    pub number: u64,
    /// Id of its member.
    pub member_id: MemberId,
    pub(crate) cluster_id: ClusterId,
    pub(crate) start: Start,
    pub(crate) disk: SimDisk,
    /// True if no member was started on the disk yet.
    pub(crate) is_disk_new: bool,
    pub(crate) clock: Clock,
    pub(crate) limits: Limits,
    /// Version of its member, and highest cluster version that the member supports.
    pub(crate) version: String,
    /// Version that the operator will start next, even if the downgrade is canceled in the meantime.
    pub(crate) next_version: Option<String>,
    pub(crate) random: Random,
    pub(crate) status: Status,
    /// True if the member has found itself in its own list of members.
    pub(crate) has_joined: bool,
    pub(crate) running: Option<RunningMember>,
    /// Number of starts and stops. An event from an earlier epoch does not reach the member.
    pub(crate) epoch: u64,
    /// Time until which the process is paused.
    pub(crate) paused_until_ms: u64,
    /// Time at which the last pause began.
    paused_since_ms: u64,
    /// True if no event was delayed by the current pause yet.
    pub(crate) is_pause_uncounted: bool,
    /// Delay of older messages and ticks after a pause, in milliseconds. Client requests are handled before them.
    pub(crate) message_delay_after_pause_ms: u64,
    /// Time from which the buffers are full during a pause, so that messages are dropped.
    pub(crate) inbox_full_from_ms: u64,
    /// Time until which other members receive nothing from this one. They closed its streams during a pause.
    pub(crate) disconnected_until_ms: u64,
    /// Additional time that every action of the machine takes, and the time at which this ends.
    pub(crate) slowdown: (u64, u64),
    /// True if the machine will lose power at a planned disk operation.
    pub(crate) is_power_loss_planned: bool,
    /// True if only the process is killed at that operation, and the machine keeps its power.
    pub(crate) is_planned_kill: bool,
    /// True if a disk fault was injected since the last start. The member may stop because of it.
    pub(crate) is_faulty: bool,
    /// True if a disk fault took effect since the last start.
    pub(crate) has_met_fault: bool,
    /// Damage to its stored data. A damaged member may refuse to start.
    pub(crate) damage: Option<&'static str>,
    /// True if the stored digest becomes wrong at the next start, and the state stays right.
    pub(crate) gets_wrong_digest: bool,
    /// Number of durable log appends until damage at the end of the log can be detected. A crash before that would hide the
    /// damage.
    pub(crate) appends_until_damage_shows: u8,
    /// Log as raft has it, durable or not. Entries are removed when they are compared with the committed log.
    pub(crate) log: BTreeMap<u64, CommittedEntry>,
    pub(crate) durable: DurableLog,
    /// Last entry of its log that was overwritten. The segment that contains it stays until the log is released up to this index.
    pub(crate) overwritten: u64,
    /// Time since which its links to other members are up.
    pub(crate) links: BTreeMap<MemberId, u64>,
    /// Number of images received so far. It is used for file names.
    pub(crate) images_received: u64,
    /// Responses of its process while that decides how to start.
    pub(crate) shown: Option<Shown>,
    /// True if its member leaves lost files once the cluster has their data.
    pub(crate) rejoins: bool,
}

/// Responses of a process that has no running member yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Shown {
    /// True if it has never had data.
    pub(crate) is_new: bool,
    /// True if it asks for the repair of a damaged database.
    pub(crate) is_damaged: bool,
    pub(crate) summary: Option<LineageSummary>,
}

/// Block sizes of direct I/O on the simulated disks. 1 means that the disk has no direct I/O.
const BLOCKS_BYTES: [u64; 3] = [1, 512, 4_096];

/// Returns the peer URL of a machine.
pub(crate) fn peer_url(number: u64) -> String {
    format!("http://m{number}:2380")
}

/// Returns the number of the machine with a peer URL.
pub(crate) fn machine_at(url: &str) -> Option<u64> {
    let host = url.strip_prefix("http://m")?;
    host.split(':').next()?.parse().ok()
}

impl Machine {
    pub(crate) fn new(number: u64, start: Start, limits: Limits, seed: u64, now_ms: u64) -> Self {
        let identity = start.identity().expect("a machine is given a member");
        let disk = SimDisk::new(seed);
        disk.set_block_bytes(Random::for_purpose(seed, "blocks").choose(&BLOCKS_BYTES));
        Self {
            number,
            member_id: MemberId(identity.member_id),
            cluster_id: ClusterId(identity.cluster_id),
            start,
            disk,
            is_disk_new: true,
            clock: Clock::new(now_ms),
            limits,
            version: CLUSTER_VERSION.to_owned(),
            next_version: None,
            random: Random::for_purpose(seed, "machine"),
            status: Status::Down,
            has_joined: true,
            running: None,
            epoch: 0,
            paused_until_ms: 0,
            paused_since_ms: 0,
            is_pause_uncounted: false,
            message_delay_after_pause_ms: 0,
            inbox_full_from_ms: u64::MAX,
            disconnected_until_ms: 0,
            slowdown: (0, 0),
            is_power_loss_planned: false,
            is_planned_kill: false,
            is_faulty: false,
            has_met_fault: false,
            damage: None,
            gets_wrong_digest: false,
            appends_until_damage_shows: 0,
            log: BTreeMap::new(),
            durable: DurableLog::default(),
            overwritten: 0,
            links: BTreeMap::new(),
            images_received: 0,
            shown: None,
            rejoins: false,
        }
    }

    /// Forgets all that belongs to the id under which its member has run before.
    pub(crate) fn forget_old_id(&mut self) {
        self.damage = None;
        self.next_version = None;
        self.has_joined = false;
        self.gets_wrong_digest = false;
        self.appends_until_damage_shows = 0;
        self.overwritten = 0;
        self.durable = DurableLog::default();
        self.log.clear();
    }

    /// Returns the member, if it runs.
    pub fn member(&self) -> Option<&Member> {
        self.running.as_ref().map(|r| &r.member)
    }

    /// Returns the member if it runs, unless it was restarted on an empty disk. The state of such a member does not
    /// count for the cluster.
    pub(crate) fn counted_member(&self) -> Option<&Member> {
        self.member().filter(|_| self.damage != Some(EMPTY_DISK))
    }

    /// Returns true if its member was removed from the cluster.
    pub fn is_removed(&self) -> bool {
        self.status == Status::Removed
    }

    /// Returns the disk.
    pub fn disk(&self) -> &SimDisk {
        &self.disk
    }

    /// Returns the clock.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(crate) fn is_paused(&self, now_ms: u64) -> bool {
        now_ms < self.paused_until_ms
    }

    /// Returns true if the machine is in a pause that is long enough for its member to notice it.
    pub(crate) fn is_paused_noticeably(&self, now_ms: u64) -> bool {
        let noticed_ms = self.paused_since_ms + NOTICED_PAUSE_TICKS * self.limits.tick_ms;
        self.is_paused(now_ms) && self.paused_until_ms >= noticed_ms
    }

    /// Begins a pause, or extends the current one.
    pub(crate) fn pause_until(&mut self, now_ms: u64, until_ms: u64) {
        if !self.is_paused(now_ms) {
            self.paused_since_ms = now_ms;
        }
        self.paused_until_ms = self.paused_until_ms.max(until_ms);
    }

    /// Returns the additional time that every action takes now, in milliseconds.
    pub(crate) fn slowness_ms(&self, now_ms: u64) -> u64 {
        let (ms, until_ms) = self.slowdown;
        if now_ms < until_ms { ms } else { 0 }
    }

    pub(crate) fn snap_dir() -> PathBuf {
        Path::new(DATA_DIR).join("member/snap")
    }

    pub(crate) fn wal_dir() -> PathBuf {
        Path::new(DATA_DIR).join("member/wal")
    }

    /// Returns true if the machine has power.
    pub(crate) fn has_power(&self) -> bool {
        self.disk.is_powered()
    }

    /// Ends the process immediately. `lost_power` is `None` for a kill; for a power loss it is the seed that decides
    /// which unsynced writes are lost.
    pub(crate) fn end_process(&mut self, lost_power: Option<u64>) {
        self.epoch += 1;
        self.status = Status::Down;
        let after = match lost_power {
            Some(seed) => self.disk.crash(&CrashPolicy::Seeded(seed)),
            None => self.disk.kill(),
        };
        // The member below must not write when it is dropped, since its process has ended.
        self.disk.power_off_at(0);
        if let Some(running) = self.running.take() {
            self.durable.record_crash(&running.writing);
        }
        self.disk = after;
        self.is_power_loss_planned = false;
        self.is_planned_kill = false;
        self.shown = None;
    }

    /// Lists the files in the snapshot directory. This does not count as a disk operation.
    pub(crate) fn snap_names(&self) -> Vec<OsString> {
        self.disk.list(&Self::snap_dir()).unwrap_or_default()
    }

    /// Lists the files in the snapshot directory, and those in the log directory without the evidence of a rejoin.
    pub(crate) fn files(&self) -> (Vec<String>, Vec<String>) {
        let list = |path: &Path| {
            let names = self.disk.read_dir(path).unwrap_or_default();
            let texts = names.into_iter().map(|n| n.to_string_lossy().into_owned());
            texts.filter(|name| !name.starts_with("replaced")).collect()
        };
        (list(&Self::snap_dir()), list(&Self::wal_dir()))
    }
}
