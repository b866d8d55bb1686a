//! The move of a cluster to new addresses, with `--update-peer-urls`.
//!
//! 1. Each member notes the URLs that it has stored in `member/moved.json`, and dials the others at the URLs of `--initial-cluster`
//!    (`peers/addresses.rs`).
//! 2. The leader replaces the old URLs with ordinary member updates, also for members that are down. It changes no other URL, so
//!    a member that comes late, or has a wrong list, undoes nothing.
//! 3. Once its database has the new URLs, each member notes that too. It then dials the stored URLs from its start on.
use std::path::PathBuf;
use std::sync::Arc;

use quorate_config::PeerUrlsByName;
use quorate_core::{MemberChange, Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use tokio::time::{sleep, timeout};

use crate::config::{Config, url_texts};
use crate::data_dir::force_new_cluster::PLACEHOLDER_PEER_URL;
use crate::data_dir::{Moved, notes};
pub use crate::peers::addresses::{has_old_urls, listed_urls};
use crate::peers::{ClusterClient, parking_url};
use crate::tasks;

/// Rounds with a quorum after which a follower records its own URLs. The leader may lack the flag, or have a wrong list.
const FOLLOWER_ROUNDS: u32 = 5;
/// Rounds between two warnings about the same obstacle.
const WARNING_ROUNDS: u32 = 60;

/// New peer URLs of a member.
type Update = (MemberId, Vec<String>);

/// Replaces the members' old peer URLs with those of `--initial-cluster`, waits until this member's database has them,
/// and marks the move as recorded in `moved.json`.
pub(crate) async fn record(cluster: ClusterClient, mut moved: Moved, data_dir: PathBuf) {
    tracing::info!("dialing the other members at the peer URLs in --initial-cluster");
    warn_about_unlisted(&cluster, &moved.listed);
    let members = current_members(&cluster).await;
    // The entries that this member has just caught up on may have URLs from before the move. If its own URLs are still
    // outdated, all current URLs count as old. Those of an unlisted member always do.
    let own = cluster.view.member_id();
    let has_old_own_urls = outdated(&moved.listed, &members)
        .iter()
        .any(|(id, _)| *id == own);
    for member in members.iter() {
        if has_old_own_urls || listed_urls(&moved.listed, &members, member).is_none() {
            moved.old.insert(member.id, member.peer_ur_ls.clone());
        }
    }
    cluster.addresses.set_progress(moved.clone());
    let members = update_until_recorded(&cluster, &moved).await;
    // Wait until the new URLs are flushed: once the move is recorded, a restart dials the URLs in the database file.
    let applied = cluster.view.applied();
    while cluster.live.backend().durable().index < applied {
        sleep(tasks::MOVE.period).await;
    }
    // Members that are not in `--initial-cluster` keep their old URLs, which stay in `old` so that they are not dialed.
    let is_left_behind = |member: &&Member| {
        has_old_urls(&moved, member) && listed_urls(&moved.listed, &members, member).is_none()
    };
    let left_behind = members.iter().filter(is_left_behind);
    moved.old = left_behind
        .map(|member| (member.id, member.peer_ur_ls.clone()))
        .collect();
    moved.is_recorded = true;
    let is_complete = moved.old.is_empty();
    cluster.addresses.set_progress(moved.clone());
    let disk = cluster.disk.clone();
    let write = move || notes::write(&*disk, &data_dir, notes::MOVED, &moved);
    if let Ok(Err(error)) = cluster.pool.run(write).await {
        tracing::warn!(%error, "cannot note that the new peer URLs are recorded");
    }
    match is_complete {
        true => tracing::info!("recorded the new peer URLs; you can remove --update-peer-urls"),
        false => tracing::warn!(
            "recorded the new peer URLs, but some members are not in --initial-cluster; update or remove them before you remove \
             --update-peer-urls"
        ),
    }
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
            if !outdated(&listed, &members).is_empty() {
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

/// Proposes updates until no listed member has old URLs, and this one has its own. Returns the members at that moment.
/// The leader updates all members. A follower updates only itself, and only after `FOLLOWER_ROUNDS`.
async fn update_until_recorded(cluster: &ClusterClient, moved: &Moved) -> Arc<Vec<Member>> {
    let own = cluster.view.member_id();
    let mut rounds = 0;
    loop {
        let members = current_members(cluster).await;
        let is_old = |id: MemberId| {
            members
                .iter()
                .any(|m| m.id == id.0 && has_old_urls(moved, m))
        };
        let mut outdated = outdated(&moved.listed, &members);
        outdated.retain(|(id, _)| *id == own || is_old(*id));
        if outdated.is_empty() {
            return members;
        }
        rounds += 1;
        // The first warning comes after followers have had time to record their own URLs.
        if rounds % WARNING_ROUNDS == 2 * FOLLOWER_ROUNDS {
            tracing::warn!(
                members = ?Vec::from_iter(outdated.iter().map(|(id, _)| id.to_string())),
                "the new peer URLs are not recorded yet; check that all members have --update-peer-urls and the same --initial-cluster"
            );
        }
        for (id, peer_urls) in next_updates(outdated, &members) {
            let records_own_urls = id == own && rounds >= FOLLOWER_ROUNDS;
            if cluster.leads() || records_own_urls {
                // The next round repeats an update that has failed.
                let _ = cluster
                    .change_members(MemberChange::Update { id, peer_urls })
                    .await;
            }
        }
    }
}

fn warn_about_unlisted(cluster: &ClusterClient, listed: &PeerUrlsByName) {
    let members = cluster.view.members();
    for member in members
        .iter()
        .filter(|m| listed_urls(listed, &members, m).is_none())
    {
        tracing::warn!(
            name = member.name,
            "member-id" = %MemberId(member.id),
            "not dialing a member whose name is not in --initial-cluster"
        );
    }
}

/// Returns the updates that are still needed: the `listed` URLs of each member whose stored URLs differ from them.
#[must_use]
pub fn outdated(listed: &PeerUrlsByName, members: &[Member]) -> Vec<Update> {
    let update = |member: &Member| {
        let urls = listed_urls(listed, members, member)?;
        let is_recorded = urls.len() == member.peer_ur_ls.len()
            && urls.iter().all(|url| member.peer_ur_ls.contains(url));
        (!is_recorded).then_some((MemberId(member.id), urls))
    };
    members.iter().filter_map(update).collect()
}

/// Returns the updates that the cluster accepts now. It rejects a URL that another member has, so if members have
/// swapped their addresses, one of them first gets a placeholder URL.
#[must_use]
pub fn next_updates(mut outdated: Vec<Update>, members: &[Member]) -> Vec<Update> {
    // Returns another member that still has one of the update's URLs.
    let blocker_of = |(id, urls): &Update| {
        let has_one = |member: &&Member| member.peer_ur_ls.iter().any(|url| urls.contains(url));
        members
            .iter()
            .filter(|member| member.id != id.0)
            .find(has_one)
    };
    let is_unblocked = |update: &Update| blocker_of(update).is_none();
    if outdated.iter().any(is_unblocked) {
        outdated.retain(is_unblocked);
        return outdated;
    }
    let Some(blocker) = outdated.first().and_then(blocker_of) else {
        return Vec::new();
    };
    let id = MemberId(blocker.id);
    vec![(id, vec![parking_url(id)])]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(id: u64, name: &str, url: &str) -> Member {
        Member {
            id,
            name: name.to_owned(),
            peer_ur_ls: vec![url.to_owned()],
            ..Member::default()
        }
    }

    /// Applies one update at a time, because a restart may follow each. Returns their number.
    fn apply_all(listed: &PeerUrlsByName, members: &mut [Member]) -> usize {
        let mut count = 0;
        while let Some((id, urls)) = next_updates(outdated(listed, members), members).pop() {
            let is_taken = |other: &Member| other.id != id.0 && other.peer_ur_ls == urls;
            assert!(!members.iter().any(is_taken), "{urls:?} in {members:?}");
            let updated = members.iter_mut().find(|member| member.id == id.0);
            updated.unwrap().peer_ur_ls = urls;
            count += 1;
            assert!(count <= 2 * members.len(), "{members:?}");
        }
        count
    }

    #[test]
    fn members_reach_any_addresses_including_those_of_each_other() {
        let addresses = ["a", "b", "c", "x", "y", "z"];
        for number in 0..addresses.len().pow(3) {
            let new = [1, 6, 36].map(|step| addresses[number / step % addresses.len()]);
            if new[0] == new[1] || new[1] == new[2] || new[0] == new[2] {
                continue;
            }
            let urls = new.map(|url| vec![url.to_owned()]);
            let names = ["m1", "m2", "m3"].map(str::to_owned);
            let listed = PeerUrlsByName::from_iter(names.into_iter().zip(urls.clone()));
            let mut members = [
                member(1, "m1", "a"),
                member(2, "m2", "b"),
                member(3, "m3", "c"),
            ];
            assert!(apply_all(&listed, &mut members) <= 4);
            assert_eq!(members.map(|member| member.peer_ur_ls), urls);
        }
    }

    #[test]
    fn name_of_two_members_updates_neither() {
        let listed = PeerUrlsByName::from([("m".to_owned(), vec!["x".to_owned()])]);
        let mut members = [member(1, "m", "a"), member(2, "m", "b")];
        assert_eq!(apply_all(&listed, &mut members), 0);
    }
}
