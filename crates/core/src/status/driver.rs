//! The part of the status that the member's driver writes: what it finds out about the disk, the peers and its own tasks.
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, MutexGuard, RwLock};
use quorate_proto::etcdserverpb::ScrubStatus;

use crate::applied_times::AppliedTimes;
use crate::condition::LeaderReport;

/// Inputs of a member that any thread of its driver may set. The member and the API server read them.
#[derive(Debug)]
pub struct DriverStatus {
    disk_room: AtomicU64,
    free_space: AtomicU64,
    lagging: AtomicBool,
    awaits_repair: AtomicBool,
    dispensable: AtomicBool,
    reached: AtomicBool,
    shadow: AtomicBool,
    wants_comparison: AtomicBool,
    leader_report: RwLock<Option<LeaderReport>>,
    backup_warning: RwLock<Option<String>>,
    applied_times: Mutex<AppliedTimes>,
    scrub: Mutex<ScrubStatus>,
}

impl DriverStatus {
    pub(super) fn new() -> Self {
        Self {
            disk_room: AtomicU64::new(u64::MAX),
            free_space: AtomicU64::new(u64::MAX),
            lagging: AtomicBool::new(false),
            awaits_repair: AtomicBool::new(false),
            dispensable: AtomicBool::new(false),
            reached: AtomicBool::new(false),
            shadow: AtomicBool::new(false),
            wants_comparison: AtomicBool::new(false),
            leader_report: RwLock::default(),
            backup_warning: RwLock::default(),
            applied_times: Mutex::default(),
            scrub: Mutex::default(),
        }
    }

    /// Sets the free space of the disk in bytes. Without a call it is unlimited.
    pub fn set_disk_room(&self, bytes: u64) {
        self.disk_room.store(bytes, Relaxed);
        self.set_free_space(bytes);
    }

    /// Sets the free space of a disk that is not guarded. It limits only the entries that are kept for followers.
    pub fn set_free_space(&self, bytes: u64) {
        self.free_space.store(bytes, Relaxed);
    }

    pub(crate) fn free_space(&self) -> u64 {
        self.free_space.load(Relaxed)
    }

    /// Returns the bytes of the last [`set_disk_room`](Self::set_disk_room).
    pub fn disk_room(&self) -> u64 {
        self.disk_room.load(Relaxed)
    }

    /// Sets the verdict of the [`LagWatchdog`](crate::LagWatchdog).
    pub fn set_lagging(&self, is_lagging: bool) {
        self.lagging.store(is_lagging, Relaxed);
    }

    /// Sets whether this member stops for a repair as soon as the cluster can spare it.
    pub fn set_awaits_repair(&self, awaits_repair: bool) {
        self.awaits_repair.store(awaits_repair, Relaxed);
    }

    /// Sets whether this member is damaged, and the others can serve all clients without it.
    pub fn set_dispensable(&self, is_dispensable: bool) {
        self.dispensable.store(is_dispensable, Relaxed);
    }

    /// Returns the value of the last [`set_dispensable`](Self::set_dispensable).
    pub fn is_dispensable(&self) -> bool {
        self.dispensable.load(Relaxed)
    }

    /// Records that the running peers have reached this member at its peer URLs.
    pub fn set_reached(&self) {
        self.reached.store(true, Relaxed);
    }

    /// Returns true after [`set_reached`](Self::set_reached).
    pub fn was_reached(&self) -> bool {
        self.reached.load(Relaxed)
    }

    /// Makes this member a shadow, before its first tick. It then changes neither keys nor members by itself, and takes entries of
    /// any size.
    pub fn set_shadow(&self) {
        self.shadow.store(true, Relaxed);
    }

    /// Returns true if this member is the copy of another cluster.
    pub fn is_shadow(&self) -> bool {
        self.shadow.load(Relaxed)
    }

    /// Makes this member compare the states of all members when it next asks for their digests.
    pub fn request_comparison(&self) {
        self.wants_comparison.store(true, Relaxed);
    }

    pub(crate) fn take_comparison_request(&self) -> bool {
        self.wants_comparison.swap(false, Relaxed)
    }

    /// Returns the warning about the continuous backup, if there is one.
    pub fn backup_warning(&self) -> Option<String> {
        self.backup_warning.read().clone()
    }

    /// Sets the warning about the continuous backup.
    pub fn set_backup_warning(&self, warning: Option<String>) {
        *self.backup_warning.write() = warning;
    }

    /// Returns the times at which entries were applied. The Raft loop records them, and waits for the guard.
    pub fn applied_times(&self) -> MutexGuard<'_, AppliedTimes> {
        self.applied_times.lock()
    }

    /// Returns the state of the scrubber. Setting `is_busy` requests a round.
    pub fn scrub(&self) -> MutexGuard<'_, ScrubStatus> {
        self.scrub.lock()
    }

    pub(super) fn is_lagging(&self) -> bool {
        self.lagging.load(Relaxed)
    }

    pub(super) fn awaits_repair(&self) -> bool {
        self.awaits_repair.load(Relaxed)
    }

    /// Takes in the report of a leader.
    pub fn handle_leader_report(&self, report: LeaderReport) {
        let mut newest = self.leader_report.write();
        if newest.is_none_or(|newest| newest.term <= report.term) {
            *newest = Some(report);
        }
    }

    /// Returns the commit index that the leader of this term has reported last, or else 0.
    pub(super) fn reported_commit(&self, term: u64) -> u64 {
        let report = self
            .leader_report
            .read()
            .filter(|report| report.term == term);
        report.map_or(0, |report| report.committed)
    }
}
