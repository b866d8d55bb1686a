//! Prepares a running member for a repair: notes whom it can ask, and ends it if it has a damaged value and can be repaired.
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_disk::{Disk as _, RealDisk};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use tokio::time::{Instant, sleep};

use super::source::{OPEN_TIMEOUT, REPAIR_TOPIC, Request};
use super::{Fault, History, notes};
use crate::crate_options::unix_time_ms;
use crate::error::Failure;
use crate::peers::Monitor;
use crate::queue::Event;

const INTERVAL: Duration = Duration::from_secs(1);
/// First and longest time between two attempts to find a source. Each one makes the others read all keys.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(2);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Time after a failed repair in which a member that can serve does not stop for another one.
const PAUSE_AFTER_FAILURE_MS: u64 = 3_600_000;

impl Monitor {
    /// Starts the task that notes the peers, and the one that looks for damage.
    pub(crate) fn prepare_repairs(&self, data_dir: PathBuf) {
        let (this, dir) = (self.clone(), data_dir.clone());
        self.runtime
            .spawn(async move { this.note_peers(dir).await });
        if self.healing.repairs {
            let this = self.clone();
            self.runtime
                .spawn(async move { this.watch_damage(data_dir).await });
        }
    }

    /// Returns true if another voter would repair this member now, the disk has room, and the others keep their quorum meanwhile.
    pub(crate) async fn can_be_repaired(&self, data_dir: &Path) -> bool {
        let (members, own) = (self.view.members(), self.view.member_id());
        let history: History = notes::read(data_dir, notes::REPAIRS);
        let failed_ms: u64 = notes::read(data_dir, notes::REPAIR_FAILED);
        let free = RealDisk.free_space(data_dir).ok().flatten();
        let needed_bytes = self.live.backend().sizes().in_use_bytes;
        if !self.healing.repairs
            || !history.allows(Fault::Damage, unix_time_ms())
            || unix_time_ms().abs_diff(failed_ms) < PAUSE_AFTER_FAILURE_MS
            || free.is_some_and(|free| free.bytes < needed_bytes + needed_bytes / 4)
        {
            return false;
        }
        for voter in sources(&members, own) {
            let probe = Request::Probe(own.0).encode();
            let response =
                self.transport
                    .exchange(MemberId(voter.id), REPAIR_TOPIC, probe, OPEN_TIMEOUT);
            if response.await.is_ok() {
                return true;
            }
        }
        false
    }

    /// Keeps the addresses of the sources outside the database, which may be unreadable when they are needed.
    async fn note_peers(&self, data_dir: PathBuf) {
        let mut noted: Vec<Vec<String>> = notes::read(&data_dir, notes::PEERS);
        loop {
            let members = self.view.members();
            let voters = sources(&members, self.view.member_id());
            let urls = Vec::from_iter(voters.iter().map(|voter| voter.peer_ur_ls.clone()));
            if urls != noted {
                let (dir, list) = (data_dir.clone(), urls.clone());
                let written =
                    tokio::task::spawn_blocking(move || notes::write(&dir, notes::PEERS, &list));
                if let Ok(Ok(())) = written.await {
                    noted = urls;
                }
            }
            sleep(INTERVAL).await;
        }
    }

    async fn watch_damage(&self, data_dir: PathBuf) {
        let (mut pause, mut next_probe) = (PROBE_PAUSE_MIN, Instant::now() + PROBE_PAUSE_MIN);
        loop {
            sleep(INTERVAL).await;
            let backend = self.live.backend();
            // A leader hands over first.
            if !backend.has_damage() || self.leads() || Instant::now() < next_probe {
                continue;
            }
            let damaged = tokio::task::spawn_blocking(move || backend.damaged_values().pop());
            let Ok(Some(value)) = damaged.await else {
                continue;
            };
            if self.can_be_repaired(&data_dir).await {
                return self
                    .queue
                    .push(Event::Fatal(Failure::AwaitsRepair(value.to_string())));
            }
            next_probe = Instant::now() + pause;
            pause = PROBE_PAUSE_MAX.min(2 * pause);
        }
    }
}

/// Returns the other voters, or none if they are no majority.
fn sources(members: &[Member], own: MemberId) -> Vec<&Member> {
    let voters = members.iter().filter(|member| !member.is_learner);
    let others = Vec::from_iter(voters.clone().filter(|member| member.id != own.0));
    if others.len() > voters.count() / 2 {
        others
    } else {
        Vec::new()
    }
}
