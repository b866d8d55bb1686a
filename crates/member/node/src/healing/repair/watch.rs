//! Prepares a running member for a repair: notes whom it can ask, and ends it if it is damaged and the cluster can spare it: when
//! it can be repaired, or before its database fills the quota.
use std::path::PathBuf;
use std::time::Duration;

use quorate_core::Condition;
use quorate_disk::Disk as _;
use quorate_net::unix_time_ms;
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use tokio::time::{Instant, sleep};

use super::can_be_spared;
use super::rules::is_dispensable;
use super::source::{REPAIR_TOPIC, Request};
use crate::config::Config;
use crate::data_dir::{Fault, Repairs, SNAP_DIR, notes, store_sources};
use crate::error::Failure;
use crate::peers::hashes::UNLIMITED;
use crate::peers::{ClusterClient, reports_of};
use crate::queue::{Event, Report};
use crate::tasks;

/// First and longest time between two attempts to find a source. Each one makes the others read all keys.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(2);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(600);
/// Time after a failed repair in which a member that can serve does not stop for another one.
const PAUSE_AFTER_FAILURE_MS: u64 = 3_600_000;

/// Stops this member if it is damaged, and the cluster can spare it.
pub(crate) struct DamageWatch {
    cluster: ClusterClient,
    data_dir: PathBuf,
    repairs: bool,
    hands_over_leadership: bool,
}

impl DamageWatch {
    pub(crate) fn new(config: &Config, cluster: ClusterClient) -> Self {
        Self {
            cluster,
            data_dir: config.data_dir.clone(),
            repairs: config.healing.repairs,
            hands_over_leadership: config.extras.hands_over_leadership,
        }
    }

    /// Returns true if repairs are enabled, within their daily limit and not paused after a failure, and the disk has
    /// room for a second database.
    fn may_be_repaired(&self) -> bool {
        let disk = &*self.cluster.disk;
        let data_dir = &self.data_dir;
        let repairs: Repairs = notes::read(disk, data_dir, notes::REPAIRS);
        let failed_ms: u64 = notes::read(disk, data_dir, notes::REPAIR_FAILED);
        let free = disk.free_space(&data_dir.join(SNAP_DIR)).ok().flatten();
        let needed_bytes = self.cluster.live.backend().sizes().in_use_bytes;
        self.repairs
            && repairs.allows(Fault::Damage, unix_time_ms())
            && unix_time_ms().abs_diff(failed_ms) >= PAUSE_AFTER_FAILURE_MS
            && free.is_none_or(|free| free.bytes >= needed_bytes + needed_bytes / 4)
    }

    /// Returns true if a damaged page keeps compactions from freeing space, and three quarters of the quota are in use. This
    /// member would then raise the alarm NOSPACE for all.
    fn is_outgrowing_quota(&self) -> bool {
        let stores = self.cluster.live.current();
        let in_use_bytes = stores.backend.sizes().in_use_bytes;
        let is_near = |limit: i64| in_use_bytes >= limit.unsigned_abs() / 4 * 3;
        stores.quota.limit_bytes().is_some_and(is_near) && stores.backend.damaged_page().is_some()
    }

    async fn wait_until_outgrowing_quota(&self) {
        while !self.is_outgrowing_quota() {
            sleep(tasks::DAMAGE.period).await;
        }
    }

    /// Returns the conditions of the other voters that run, and the number of all voters.
    async fn running_voters(&self) -> (Vec<(MemberId, Condition)>, usize) {
        let members = self.cluster.view.members();
        let own = self.cluster.view.member_id();
        let ids = sources(&members, own).into_iter().map(|m| MemberId(m.id));
        let running = |(id, report): (MemberId, Option<Report>)| {
            let is_etcd = !self.cluster.transport.is_quorate(id)
                && self.cluster.transport.active_since(id).is_some();
            let condition = match report {
                Some((_, condition)) => condition,
                // An etcd member sends no report.
                None if is_etcd => Condition::UNTOLD,
                None => return None,
            };
            Some((id, condition))
        };
        let reports = reports_of(&self.cluster, ids.collect()).await;
        let others = Vec::from_iter(reports.into_iter().filter_map(running));
        (others, members.iter().filter(|m| !m.is_learner).count())
    }

    /// Returns true if this member may stop now: the others keep their quorum without it, and no member with a lower ID
    /// awaits a repair too.
    async fn can_be_spared(&self) -> bool {
        let (others, voters) = self.running_voters().await;
        // A leader hands over first, unless it has been told to keep its leadership.
        let hands_over = self.cluster.leads() && self.hands_over_leadership;
        !hands_over && can_be_spared(self.cluster.view.member_id(), &others, voters)
    }

    /// Returns true if another voter would send its state now.
    async fn has_source(&self) -> bool {
        let members = self.cluster.view.members();
        let own = self.cluster.view.member_id();
        for voter in sources(&members, own) {
            let probe = Request::Probe(own.0).encode();
            let id = MemberId(voter.id);
            let request = self
                .cluster
                .transport
                .exchange(id, REPAIR_TOPIC, probe, UNLIMITED);
            match self.cluster.while_connected(id, request).await {
                Ok(_) => return true,
                Err(error) => {
                    tracing::warn!("remote-peer-id" = %id, %error, "cannot repair from this source");
                }
            }
        }
        false
    }

    /// Checks for damage once per period. Stops the member when the cluster can spare it, and either another member can
    /// repair it or its database is about to fill the quota.
    pub(crate) async fn run(self) {
        let view = &self.cluster.view;
        let mut pause = PROBE_PAUSE_MIN;
        let mut next_probe = Instant::now() + PROBE_PAUSE_MIN;
        loop {
            sleep(tasks::DAMAGE.period).await;
            let backend = self.cluster.live.backend();
            let has_damage = backend.has_damage();
            // A read error may be temporary, so unreadable pages are read again before they count as damage.
            let describe = move || {
                backend.retry_unreadable_pages();
                backend.known_damage()
            };
            let damage = match has_damage {
                true => self.cluster.pool.run(describe).await.ok().flatten(),
                false => None,
            };
            let (others, voters) = match damage {
                Some(_) => self.running_voters().await,
                None => (Vec::new(), 0),
            };
            // Publish whether the member is damaged and the others have a quorum without it.
            view.driver()
                .set_dispensable(is_dispensable(&others, voters));
            let must_leave = damage.is_some() && self.is_outgrowing_quota();
            let reason_to_stop = damage.filter(|_| must_leave || self.may_be_repaired());
            // The others must see this before this member checks whether they stay, or two members could stop together.
            view.driver()
                .set_awaits_repair(reason_to_stop.is_some() && !view.is_learner());
            let Some(damage) = reason_to_stop else {
                continue;
            };
            let is_due = must_leave || Instant::now() >= next_probe;
            if !is_due || !self.can_be_spared().await {
                continue;
            }
            if must_leave {
                let why = format!(
                    "the database is damaged and near its quota, and compactions free no space: {damage}"
                );
                return self.cluster.queue.push(Event::Fatal(Failure::Read(why)));
            }
            // The search for a source may take minutes, so the cluster is checked again after it.
            let has_source = tokio::select! {
                has_source = self.has_source() => has_source,
                () = self.wait_until_outgrowing_quota() => false,
            };
            if has_source && self.can_be_spared().await {
                return self
                    .cluster
                    .queue
                    .push(Event::Fatal(Failure::AwaitsRepair(damage)));
            }
            next_probe = Instant::now() + pause;
            pause = PROBE_PAUSE_MAX.min(2 * pause);
        }
    }
}

/// Returns the voters that could repair the member `own`: all other voters, or none if they are not a majority without
/// it.
fn sources(members: &[Member], own: MemberId) -> Vec<&Member> {
    let voters = members.iter().filter(|member| !member.is_learner);
    let others = Vec::from_iter(voters.clone().filter(|member| member.id != own.0));
    if others.len() > voters.count() / 2 {
        others
    } else {
        Vec::new()
    }
}

/// Keeps the peer URLs of the voters that could repair this member up to date in a file of their own, because the
/// database may be unreadable when they are needed.
pub(crate) async fn store_source_urls(cluster: ClusterClient, data_dir: PathBuf) {
    let ClusterClient {
        view,
        disk,
        pool,
        addresses,
        ..
    } = cluster;
    let mut stored_urls: Vec<Vec<String>> = notes::read(&*disk, &data_dir, notes::PEERS);
    loop {
        let members = view.members();
        let voters = sources(&members, view.member_id());
        let urls = voters
            .iter()
            .map(|voter| addresses.urls_of(MemberId(voter.id)));
        let urls = Vec::from_iter(urls.filter(|urls| !urls.is_empty()));
        if urls != stored_urls {
            let disk = disk.clone();
            let dir = data_dir.clone();
            let list = urls.clone();
            let written = pool.run(move || store_sources(&*disk, &dir, &list));
            if let Ok(Ok(())) = written.await {
                stored_urls = urls;
            }
        }
        sleep(tasks::REPAIR_SOURCES.period).await;
    }
}
