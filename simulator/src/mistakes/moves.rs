//! Members with `--update-peer-urls`: whom they dial, and which URLs they record.
use std::path::Path;

use quorate_core::MemberChange;
use quorate_disk::replace_atomic;
use quorate_node::data_dir::Moved;
use quorate_node::healing::moves::{has_old_urls, listed_urls, next_updates, outdated};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;

use super::host::{Host, name_of};
use super::{CheckResult, Run};
use crate::check::Violation;
use crate::node::{DATA_DIR, machine_at, peer_url};

/// Time between two rounds of updates, in milliseconds.
const ROUND_MS: u64 = 300;
/// Rounds after which a follower records its own URLs.
const FOLLOWER_ROUNDS: u32 = 5;

/// The state of a running member that has the flag.
pub(super) struct Moving {
    moved: Moved,
    knows_old_urls: bool,
    rounds: u32,
}

impl Host {
    /// Begins the move of a member that has just started, if it has the flag.
    pub(super) fn begin_move(&mut self) {
        let stored = self.data_dir().read(true).unwrap_or_default().moved;
        self.moving = stored.map(|moved| Moving {
            knows_old_urls: moved.is_recorded,
            moved,
            rounds: 0,
        });
    }

    /// Replaces the addresses that a member with the flag dials.
    pub(super) fn redial(&mut self) {
        let (Some(moving), Some(running)) = (&self.moving, &mut self.machine.running) else {
            return;
        };
        let members = running.member.status().members();
        let address_of = |member: &Member| {
            let urls = match moving.knows_old_urls && !has_old_urls(&moving.moved, member) {
                true => member.peer_ur_ls.clone(),
                false => listed_urls(&moving.moved.listed, &members, member)?,
            };
            Some((MemberId(member.id), machine_at(urls.first()?)?))
        };
        let others = members.iter().filter(|m| m.id != self.machine.member_id.0);
        running.peers = others.filter_map(address_of).collect();
    }
}

impl Run {
    /// Runs a round of the task that records the new URLs.
    pub(super) fn record_urls(&mut self, number: u64) -> CheckResult {
        let moving = self.hosts[&number].moving.as_ref();
        let is_recording = moving.is_some_and(|moving| !moving.moved.is_recorded);
        if !is_recording || !self.now_ms.is_multiple_of(ROUND_MS) || !self.read(number)? {
            return Ok(());
        }
        let host = self.host(number);
        let own = host.machine.member_id;
        let (Some(moving), Some(running)) = (&mut host.moving, &host.machine.running) else {
            return Ok(());
        };
        let members = running.member.status().members();
        let leads = running.member.leads();
        let moved = &mut moving.moved;
        let mut updates = outdated(&moved.listed, &members);
        if !std::mem::replace(&mut moving.knows_old_urls, true) {
            let has_old_own_urls = updates.iter().any(|(id, _)| *id == own);
            for member in members.iter() {
                if has_old_own_urls || listed_urls(&moved.listed, &members, member).is_none() {
                    moved.old.insert(member.id, member.peer_ur_ls.clone());
                }
            }
        }
        let is_old = |id: MemberId| {
            members
                .iter()
                .any(|m| m.id == id.0 && has_old_urls(moved, m))
        };
        updates.retain(|(id, _)| *id == own || is_old(*id));
        if updates.is_empty() {
            let durable = running.member.stores().backend.durable().index;
            if durable < running.member.status().applied() {
                return Ok(());
            }
            let left_behind = members.iter().filter(|member| {
                has_old_urls(moved, member)
                    && listed_urls(&moved.listed, &members, member).is_none()
            });
            moved.old = left_behind.map(|m| (m.id, m.peer_ur_ls.clone())).collect();
            moved.is_recorded = true;
            let path = Path::new(DATA_DIR).join("member/moved.json");
            let json = serde_json::to_vec(moved).unwrap_or_default();
            let _ = replace_atomic(&host.machine.disk, &path, &json);
            return Ok(());
        }
        moving.rounds += 1;
        let is_late = moving.rounds >= FOLLOWER_ROUNDS;
        let updates = next_updates(updates, &members).into_iter();
        let mut due = updates.filter(|(id, _)| leads || (is_late && *id == own));
        match due.next() {
            Some((id, peer_urls)) => self.update_url(number, id, peer_urls),
            None => Ok(()),
        }
    }

    /// Has a member record the peer URLs of another. They must not replace those at which that one is.
    fn update_url(&mut self, number: u64, id: MemberId, peer_urls: Vec<String>) -> CheckResult {
        let host = &self.hosts[&number];
        let members = host.member().map(|m| m.status().members());
        let is_at = |member: &Member, other: &Host| {
            other.is_copy == host.is_copy
                && member.name == name_of(other.address)
                && member.peer_ur_ls == [peer_url(other.address)]
        };
        let is_current = |m: &Member| m.id == id.0 && self.hosts.values().any(|h| is_at(m, h));
        if members.is_some_and(|members| members.iter().any(is_current)) {
            let text = format!("m{number} replaces the current URL of {id} with {peer_urls:?}");
            return Err(Violation::new("a finished flag changes nothing", text));
        }
        self.note(&format!("m{number} records {peer_urls:?} for {id}"));
        self.coverage.hit("member recorded a new peer URL");
        self.change(number, MemberChange::Update { id, peer_urls })
            .map(drop)
    }

    /// Checks that a member with the flag opens no stream from a copy to its original.
    pub(super) fn check_stream(&self, number: u64, to: u64) -> CheckResult {
        let host = &self.hosts[&number];
        let is_across = self.hosts.get(&to).is_some_and(|other| {
            other.is_copy != host.is_copy && other.machine.cluster_id == host.machine.cluster_id
        });
        if is_across && host.flags.new_peer_urls.is_some() {
            let text = format!("m{number} opens a stream to m{to}");
            return Err(Violation::new("a copy never meets its original", text));
        }
        Ok(())
    }

    /// Checks a start that the flag has refused: its list must be wrong.
    pub(super) fn check_refused_move(&self, number: u64, reason: &str) -> CheckResult {
        let host = &self.hosts[&number];
        let side = self.side_of(host.is_copy);
        if host.settings.initial == side {
            let text = format!("m{number} has the right list, and is refused: {reason}");
            return Err(Violation::new("a right flag is not refused", text));
        }
        Ok(())
    }
}
