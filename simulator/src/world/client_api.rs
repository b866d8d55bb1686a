//! Access of clients to members: see [`crate::client`].
use std::sync::Arc;

use quorate_auth::{AuthReader, Identity};
use quorate_core::{CurrentStores, MemberStatus, Proposal, Request, Submission, Token};
use quorate_mvcc::{Reader, WatchHub};
use quorate_proto::MemberId;

use super::trace_format::format_submission;
use super::{Event, World};
use crate::plan::FaultKind;

/// One request in this many is delayed, if the run has delays.
const DELAYED_ONE_IN: u64 = 3;

/// Result of sending a request from a client to a member.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestDelivery {
    /// It arrives immediately.
    Arrives,
    /// It arrives after this many milliseconds.
    Late(u64),
    /// It never arrives.
    Lost,
}

impl World {
    /// Returns the true time in milliseconds. The clocks of all clients show it.
    pub fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns true if clients can reach a member.
    pub fn is_ready(&self, machine: u64) -> bool {
        let running = self.machines.get(&machine).and_then(|m| m.running.as_ref());
        running.is_some_and(|r| r.is_ready)
    }

    /// Lists the machines whose members clients can reach.
    pub fn ready(&self) -> Vec<u64> {
        let numbers = self.machines.keys().copied();
        numbers.filter(|n| self.is_ready(*n)).collect()
    }

    /// Returns true if a member is receiving or installing a snapshot.
    pub(crate) fn awaits_snapshot(&self, machine: u64) -> bool {
        let running = self.machines.get(&machine).and_then(|m| m.running.as_ref());
        running.is_some_and(|r| r.install.is_some() || !r.incoming_snapshots.is_empty())
    }

    /// Returns the machine of a member.
    pub fn machine_of(&self, id: MemberId) -> Option<u64> {
        let machine = self.machines.values().find(|m| m.member_id == id);
        machine.map(|m| m.number)
    }

    /// Returns the time on a member's clock. Its tokens and its watch hub use this time.
    pub fn member_now_ms(&self, machine: u64) -> u64 {
        let machine = self.machines.get(&machine);
        machine.map_or(self.now_ms, |m| m.clock.at(self.now_ms))
    }

    /// Returns the epoch of a member. It changes with every start and stop.
    pub fn epoch(&self, machine: u64) -> u64 {
        self.machines.get(&machine).map_or(0, |m| m.epoch)
    }

    /// Returns the number of submissions to all members.
    pub(crate) fn submission_count(&self) -> u64 {
        self.next_token - 1
    }

    /// Submits a request to a member. Returns `None` if clients cannot reach it. The response arrives as an event.
    pub fn submit(
        &mut self,
        machine: u64,
        make: impl FnOnce(Token) -> Submission,
    ) -> Option<Token> {
        if !self.is_ready(machine) {
            return None;
        }
        self.submit_as(machine, "by a client", make)
    }

    /// Submits a request, even to a member that does not serve clients yet. `who` names the caller in the trace.
    pub(super) fn submit_as(
        &mut self,
        machine: u64,
        who: &str,
        make: impl FnOnce(Token) -> Submission,
    ) -> Option<Token> {
        let token = Token(self.next_token);
        let running = self.machines.get_mut(&machine)?.running.as_mut()?;
        self.next_token += 1;
        let submission = make(token);
        if self.trace.is_on() {
            let what = format_submission(&submission);
            let text = format!("m{machine} is asked {} {who}: {what}", token.0);
            self.trace.write_line(self.now_ms, &text);
        }
        running.inbox.push(submission);
        if running.inbox.len() == 1 {
            let ms = self.random.below(2);
            self.after(ms, machine, Event::Inbox);
        }
        self.waiting.insert(token, machine);
        Some(token)
    }

    /// Submits a request that goes through the log.
    pub fn propose(&mut self, machine: u64, request: Request, identity: Identity) -> Option<Token> {
        self.submit(machine, |token| {
            Submission::Propose(Proposal {
                token,
                request,
                raw: None,
                identity,
                added_bytes: 0,
            })
        })
    }

    /// Cancels a submission whose caller is gone. No event will report a response.
    pub fn cancel(&mut self, token: Token) {
        let Some(machine) = self.waiting.remove(&token) else {
            return;
        };
        self.write_trace(|| format!("nobody waits for the answer to {} any more", token.0));
        self.cancelled.insert(token);
        self.operator.forget(token);
        let machine = self.machines.get_mut(&machine);
        if let Some(running) = machine.and_then(|m| m.running.as_mut()) {
            running.inbox.push(Submission::Cancel { token });
            let number = running.number;
            let is_first = running.inbox.len() == 1;
            if is_first {
                self.after(1, number, Event::Inbox);
            }
        }
    }

    /// Returns the handle through which readers access a member's stores.
    pub fn current_stores(&self, machine: u64) -> Option<CurrentStores> {
        let running = self.machines.get(&machine)?.running.as_ref()?;
        Some(running.current_stores.clone())
    }

    /// Returns a reader of a member's current keys.
    pub fn reader(&self, machine: u64) -> Option<Reader> {
        Some(self.current_stores(machine)?.reader())
    }

    /// Returns the status of a member.
    pub fn member_status(&self, machine: u64) -> Option<Arc<MemberStatus>> {
        Some(self.machines.get(&machine)?.member()?.status())
    }

    /// Returns the tokens and permissions of a member.
    pub fn auth(&self, machine: u64) -> Option<AuthReader> {
        let member = self.machines.get(&machine)?.member()?;
        Some(member.stores().auth.reader())
    }

    /// Returns the watch hub of a member. Its streams end when the member stops.
    pub fn hub(&mut self, machine: u64) -> Option<&mut WatchHub<Reader>> {
        let running = self.machines.get_mut(&machine)?.running.as_mut()?;
        Some(&mut running.hub)
    }

    /// Schedules work of a member's watch hub. Must be called after every request to the hub and after taking its output.
    pub fn schedule_watches(&mut self, machine: u64) {
        if let Some(running) = self.running(machine) {
            running.is_hub_due = true;
        }
        self.schedule_watch_poll(machine);
    }

    /// Lets a member's watch hub check its timers and its event signal soon.
    pub(super) fn schedule_watch_poll(&mut self, machine: u64) {
        let Some(machine) = self.machines.get_mut(&machine) else {
            return;
        };
        let number = machine.number;
        if let Some(running) = &mut machine.running
            && !std::mem::replace(&mut running.is_watch_due, true)
        {
            let ms = self.random.below(2);
            self.after(ms, number, Event::Watch);
        }
    }

    /// Draws the result of sending a request from a client to a member.
    pub(crate) fn draw_request_delivery(&mut self) -> RequestDelivery {
        let loss = self.plan.faults.rate(FaultKind::ClientLoss);
        if self.draw_fault(FaultKind::ClientLoss, loss).is_some() {
            return RequestDelivery::Lost;
        }
        let late_ms = self.draw_fault(FaultKind::ClientDelay, DELAYED_ONE_IN);
        late_ms.map_or(RequestDelivery::Arrives, |ms| RequestDelivery::Late(1 + ms))
    }

    /// Returns true if a response gets lost on the way to the client.
    pub(crate) fn draw_reply_loss(&mut self) -> bool {
        let loss = self.plan.faults.rate(FaultKind::ClientLoss);
        self.draw_fault(FaultKind::ClientLoss, loss).is_some()
    }

    /// Sets an alarm. It arrives as [`crate::WorkloadEvent::Wake`] with this number.
    pub fn set_alarm(&mut self, after_ms: u64, number: u64) {
        self.after(after_ms, 0, Event::Alarm(number));
    }
}
