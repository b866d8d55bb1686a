//! Faults of processes, links and disks, and a full quota.

use std::time::Duration;

use quorate_proto::etcdserverpb as pb;

use super::play::{CallResults, Player};
use super::scenario::Step;
use crate::Outcome;
use crate::cluster::operations::set_links;
use crate::cluster::{DiskKind, LinkRules, Place, Stall};
use crate::inspect::flip_bits;
use crate::requests::physical_compaction;

pub(super) const QUOTA_BYTES: usize = 24 << 20;
const LARGE_VALUE_BYTES: usize = 1 << 20;
/// Time after which etcd's database has a write. Source: etcd v3.7.1 `defaultBatchInterval`, twice.
const COMMIT_TIME: Duration = Duration::from_millis(200);
const NEARLY_FULL_BYTES: u64 = 2 << 20;
const SLOW_SYNC_MS: u32 = 300;
/// Overwritten value in which a bit flips.
const MARK: &[u8] = b"a bit of this value flips";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    Kill,
    Pause,
    Partition,
    /// A bit of the database flips during a restart.
    FlippedBit,
    SlowDisk,
    StalledDisk,
    /// Another program takes all free space, once a second.
    FullDisk,
    /// The same, but it leaves a little.
    NearlyFullDisk,
}

impl Fault {
    /// Returns the faults to draw from. Those of a special disk come twice.
    pub(super) fn all(members: usize, disk: DiskKind) -> Vec<Fault> {
        let mut all = vec![Fault::Kill, Fault::Pause, Fault::FlippedBit];
        all.extend((members > 1).then_some(Fault::Partition));
        all.extend(match disk {
            DiskKind::Plain | DiskKind::Limited => Vec::new(),
            DiskKind::Small => [Fault::FullDisk, Fault::NearlyFullDisk].repeat(2),
            DiskKind::Slow => [Fault::SlowDisk, Fault::StalledDisk].repeat(2),
        });
        all
    }

    fn begin(self, player: &mut Player<'_>, place: Place) -> Outcome {
        let cluster = &mut player.cluster;
        match self {
            Fault::Kill => player.kill([place]),
            Fault::Pause => cluster.pause(place, true),
            Fault::Partition => {
                set_links(cluster, place, &cluster.places(), LinkRules::CUT);
                Ok(())
            }
            Fault::FlippedBit => flip_bit(player, place),
            Fault::SlowDisk => cluster.stall_disk(place, Stall::slow(SLOW_SYNC_MS)),
            Fault::StalledDisk => cluster.stall_disk(place, Stall::HELD),
            Fault::FullDisk => cluster.fill_disk(place, true),
            Fault::NearlyFullDisk => cluster
                .member(place)
                .small_disk()?
                .fill_up_to(NEARLY_FULL_BYTES),
        }
    }

    fn end(self, player: &mut Player<'_>, place: Place) -> Outcome {
        let cluster = &mut player.cluster;
        match self {
            Fault::Kill | Fault::FlippedBit => {}
            Fault::Pause => cluster.pause(place, false)?,
            Fault::Partition => cluster.network().heal(),
            Fault::SlowDisk | Fault::StalledDisk => cluster.stall_disk(place, Stall::default())?,
            Fault::FullDisk | Fault::NearlyFullDisk => cluster.fill_disk(place, false)?,
        }
        Ok(())
    }
}

pub(super) fn cuts_links(step: &Step) -> bool {
    matches!(step, Step::Faults(faults, _) if faults.iter().any(|(fault, _)| *fault == Fault::Partition))
}

pub(super) fn run(player: &mut Player<'_>, faults: &[(Fault, Place)], seconds: u64) -> Outcome {
    // A database in use has free pages, with which etcd outlasts a full disk.
    player.put("marked", vec![1; LARGE_VALUE_BYTES])?;
    player.sleep(COMMIT_TIME)?;
    compact(player, player.put("marked", MARK)?)?;
    player.put("marked", "intact")?;
    player.serve(player.places())?;
    // The shutdown before a flip takes etcd much longer while a peer is paused, which would prolong the other fault.
    let mut ordered = faults.to_vec();
    ordered.sort_by_key(|(fault, _)| *fault != Fault::FlippedBit);
    ordered
        .iter()
        .try_for_each(|(fault, place)| fault.begin(player, *place))?;
    for _ in 0..seconds {
        player.sleep(Duration::from_secs(1))?;
        for (fault, place) in faults
            .iter()
            .filter(|(fault, _)| matches!(fault, Fault::FullDisk | Fault::NearlyFullDisk))
        {
            fault.begin(player, *place)?;
        }
    }
    faults
        .iter()
        .try_for_each(|(fault, place)| fault.end(player, *place))
}

fn compact(player: &Player<'_>, revision: i64) -> Outcome {
    player.call(0, "KV/Compact", physical_compaction(revision))
}

fn flip_bit(player: &mut Player<'_>, place: Place) -> Outcome {
    player.stop(place)?;
    let dir = player.cluster.member(place).data_dir().join("member/snap");
    // Releases before 0.1.3 have only the first name.
    let path = Some(dir.join("quorate.db"))
        .filter(|path| path.exists())
        .unwrap_or(dir.join("db"));
    flip_bits(&path, MARK)?;
    player.cluster.begin_start(place)
}

/// Overwrites a key until the quota is exceeded, and then compacts, defragments and disarms.
pub(super) fn exceed_quota(player: &mut Player<'_>) -> Outcome<CallResults> {
    let mut calls = Vec::new();
    let mut revision = 0;
    for number in 0..QUOTA_BYTES / LARGE_VALUE_BYTES {
        let put = player.put("large", vec![1; LARGE_VALUE_BYTES]);
        revision = *put.as_ref().unwrap_or(&revision);
        calls.push((format!("put {number}"), put.map(|_| String::new())));
        player.sleep(COMMIT_TIME)?;
    }
    compact(player, revision)?;
    player.sleep(Duration::from_secs(1))?;
    for place in player.places() {
        let () = player.call(place, "Maintenance/Defragment", ())?;
    }
    let pb::AlarmResponse { alarms, .. } = player.call(0, "Maintenance/Alarm", ())?;
    for pb::AlarmMember { member_id, alarm } in alarms {
        let action = pb::alarm_request::AlarmAction::Deactivate.into();
        let () = player.call(
            0,
            "Maintenance/Alarm",
            pb::AlarmRequest {
                action,
                member_id,
                alarm,
            },
        )?;
    }
    Ok(calls)
}
