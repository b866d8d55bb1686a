//! The move of a cluster to new addresses, with `--update-peer-urls`. `peers/moves.rs` has the decisions.
//!
//! 1. Each member asks the others at their listed and their stored URLs, and dials those that know it at its current address
//!    (`search.rs`).
//! 2. Members whose own stored URL is outdated replace the old URLs with ordinary member updates, also for members that are down.
//! 3. Once its database has URLs that are all current, each member logs that the flag can be removed.
mod search;

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_core::{MemberChange, Submission, SubmitResult};
use quorate_disk::Disk;
use quorate_proto::etcdserverpb::Member;
use tokio::time::{sleep, timeout};

pub(crate) use self::search::Search;
use crate::config::{Config, url_texts};
use crate::data_dir::force_new_cluster::PLACEHOLDER_PEER_URL;
use crate::data_dir::{bootstrap, notes};
use crate::peers::ClusterClient;
use crate::peers::moves::is_same;
pub use crate::peers::moves::{Finding, Move, OwnAddresses, Update};
use crate::tasks;

/// Rounds with a quorum after which a follower records URLs too. The leader may lack the flag, or have kept its address.
const FOLLOWER_ROUNDS: u32 = 5;
/// Rounds between two warnings about the same obstacle.
const WARNING_ROUNDS: u32 = 60;

/// Stores the address of a member that has just started, and begins its move if it has the flag. Without the flag, that is the address
/// in its member list, or the `advertised` one of a new member.
///
/// # Errors
/// The member has the flag, and the directory cannot be changed.
pub fn begin(
    state: Option<&mut Move>,
    advertised: &[String],
    member: &quorate_core::Member,
    disk: &dyn Disk,
    data_dir: &Path,
) -> Result<(), bootstrap::Error> {
    let stored: OwnAddresses = notes::read(disk, data_dir, notes::OWN_URLS);
    let mut addresses = stored.clone();
    let own = member.history_summary();
    let members = member.status().members();
    let has_flag = state.is_some();
    if let Some(state) = state {
        state.note_start(&own, &members, &mut addresses);
    } else {
        let listed = members.iter().find(|listed| listed.id == own.member_id);
        addresses.add(listed.map_or(advertised, |listed| &listed.peer_ur_ls));
    }
    if addresses == stored {
        return Ok(());
    }
    match notes::write(disk, data_dir, notes::OWN_URLS, &addresses) {
        // A missing address is safe. One that the flag has not erased is not.
        Err(error) if has_flag => Err(error),
        _ => Ok(()),
    }
}

/// Proposes the updates of a move, and logs when this member's database has only current URLs.
pub(crate) async fn record(cluster: ClusterClient, state: Arc<Mutex<Move>>) {
    for round in 1_u64.. {
        let mut members = current_members(&cluster).await;
        let may_propose = cluster.leads() || round >= u64::from(FOLLOWER_ROUNDS);
        let next_update = |members: &[Member]| state.lock().next_update(members);
        while may_propose && let Some((id, peer_urls)) = next_update(&members) {
            // The next round repeats an update that has failed.
            let change = MemberChange::Update { id, peer_urls };
            let Ok((_, changed)) = cluster.change_members(change).await else {
                break;
            };
            members = Arc::new(changed);
        }
        let is_recorded = next_update(&members).is_none();
        let unsettled = state.lock().unsettled(&members);
        if is_recorded && unsettled.is_empty() {
            break;
        }
        // The warning comes after the followers have had time to record the URLs.
        if round == u64::from(2 * FOLLOWER_ROUNDS) {
            let members = Vec::from_iter(unsettled.iter().map(ToString::to_string));
            match is_recorded {
                true => tracing::warn!(
                    ?members,
                    "some members are not in --initial-cluster at their stored URLs, and do not respond there; update or remove \
                     them before you remove --update-peer-urls"
                ),
                false => tracing::warn!(?members, "the new peer URLs are not recorded yet"),
            }
        }
    }
    // A restart without the flag dials the URLs in the database file.
    let applied = cluster.view.applied();
    while cluster.live.backend().durable().index < applied {
        sleep(tasks::MOVE.period).await;
    }
    tracing::info!("recorded the new peer URLs; you can remove --update-peer-urls");
}

/// Returns a task that recommends `--update-peer-urls` in the log if the flags have other peer URLs than the database.
/// It ends once this member has a leader or reaches a peer.
pub(crate) fn advise(config: &Config, cluster: ClusterClient) -> impl Future<Output = ()> + use<> {
    let mut listed = config.initial_peer_urls();
    let advertised = url_texts(&config.initial_advertise_peer_urls);
    listed.entry(config.name.clone()).or_insert(advertised);
    // A restart does not need peer URLs in its flags, so the default URL is no sign that the member has moved.
    listed.retain(|_, urls| *urls != [PLACEHOLDER_PEER_URL]);
    async move {
        let mut pause = tasks::MOVE.period * FOLLOWER_ROUNDS;
        loop {
            sleep(pause).await;
            let members = cluster.view.members();
            let has_leader = cluster.view.leader().0 != 0;
            if has_leader || cluster.transport.active_peers() > 0 {
                return;
            }
            let has_moved = |member: &Member| {
                let urls = listed.get(&member.name);
                urls.is_some_and(|urls| !is_same(urls, &member.peer_ur_ls))
            };
            if members.iter().any(has_moved) {
                let stored = Vec::from_iter(members.iter().map(|m| m.peer_ur_ls.join(",")));
                tracing::warn!(
                    "stored-peer-urls" = stored.join(" "),
                    "no peer is reachable at its stored URL, and the flags have other URLs; if the members have moved, restart all \
                     of them with --update-peer-urls"
                );
            }
            pause = tasks::MOVE.period * WARNING_ROUNDS;
        }
    }
}

/// Waits for a period and for a quorum, and returns the members after all committed changes.
async fn current_members(cluster: &ClusterClient) -> Arc<Vec<Member>> {
    loop {
        sleep(tasks::MOVE.period).await;
        let read = cluster
            .local_client
            .request(|token| Submission::ReadIndex { token });
        if let Ok(SubmitResult::ReadReady) = timeout(cluster.timeout, read).await {
            return cluster.view.members();
        }
    }
}
