//! Requests for the member lists of unknown members. A member that is contacted by another one, of which it does not know that it
//! ever ran, requests its list of members, like in the server (`node/src/peers/member_list_probe.rs`). The list may show that
//! the requesting member has lost its data.
use quorate_core::{Submission, SubmitResult, Token};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb as pb;

use super::{Event, World};

/// Interval between two requests to the same member, in milliseconds, as in the server.
const RETRY_MS: u64 = 2_000;
/// Milliseconds until the response arrives.
const ANSWER_MS: u64 = 2;
/// Possible times until the response reaches a member without its data, in milliseconds. Messages of raft may arrive before it.
const SLOW_ANSWER_MS: [u64; 4] = [ANSWER_MS, 50, 400, 900];

/// List of members, as another member knows it.
#[derive(Clone, Debug)]
pub(super) struct MemberList {
    pub(super) from: MemberId,
    pub(super) members: Vec<pb::Member>,
}

impl World {
    /// Lets a member contact its peers. Peers that do not know it request its list of members.
    pub(super) fn exchange_member_lists(&mut self, number: u64) {
        let running = self.machines.get(&number).and_then(|m| m.running.as_ref());
        let dialed: Vec<_> = running.iter().flat_map(|r| r.dialed_peers()).collect();
        for (id, to) in dialed {
            let is_there = self.machines.get(&to).is_some_and(|m| m.member_id == id);
            if is_there && self.network.can_dial(to, number, self.now_ms) {
                self.request_member_list(to, number);
            }
        }
    }

    /// Lets the member on machine `number` request the member list of machine `asked`, unless it knows that `asked` has
    /// run before or has asked it recently.
    pub(super) fn request_member_list(&mut self, number: u64, asked: u64) {
        let now_ms = self.now_ms;
        let Some((from, members)) = self.machines.get(&asked).and_then(|machine| {
            let members = machine.member()?.status().members();
            Some((machine.member_id, members))
        }) else {
            return;
        };
        let Some(running) = self.running(number) else {
            return;
        };
        let known = running.member.status().members();
        let has_run = |m: &pb::Member| m.id == from.0 && !m.client_ur_ls.is_empty();
        let asked_ms = running.member_lists_asked_ms.get(&from);
        if asked_ms.is_some_and(|ms| now_ms < ms + RETRY_MS) || known.iter().any(has_run) {
            return;
        }
        running.member_lists_asked_ms.insert(from, now_ms);
        let ms = match self.has_empty_disk(number) {
            true => self.member_list_random.choose(&SLOW_ANSWER_MS),
            false => ANSWER_MS,
        };
        let members = members.to_vec();
        self.after(ms, number, Event::MemberList(MemberList { from, members }));
    }

    /// Passes a list of members to a member and starts a linearizable read. The member gets the list again after the read.
    pub(super) fn handle_member_list(&mut self, number: u64, list: MemberList) {
        let token = Token(self.next_token);
        let Some(running) = self.running(number) else {
            return;
        };
        let member = &mut running.member;
        member.handle_member_list(list.from, &list.members, false);
        member.handle_submissions(vec![Submission::ReadIndex { token }]);
        self.next_token += 1;
        self.waiting.insert(token, number);
        self.member_lists.insert(token, list);
    }

    /// Handles the result of the linearizable read that `handle_member_list` started: on success, passes the list to
    /// the member again. Returns false if `token` belongs to no such read.
    pub(super) fn finish_member_list_read(
        &mut self,
        number: u64,
        token: Token,
        outcome: &SubmitResult,
    ) -> bool {
        let Some(list) = self.member_lists.remove(&token) else {
            return false;
        };
        if matches!(outcome, SubmitResult::ReadReady)
            && let Some(running) = self.running(number)
        {
            let member = &mut running.member;
            member.handle_member_list(list.from, &list.members, true);
            self.hit("list of members judged");
        }
        true
    }
}
