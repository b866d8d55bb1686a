//! Performs the actions of the follower, each after a delay, as the thread `shadow` of a member does.
use std::collections::VecDeque;

use quorate_core::Request;
use quorate_proto::LeaseId;
use quorate_shadow::{
    Accounts, Action, Call, Download, End, Event, Follower, Origin, Purpose, Verdict, WatchMessage,
    judge,
};
use quorate_snap::ImageReader;

use super::store::Store;
use super::{CheckResult, Run};

/// Time after which a call fails on a link that is cut, in milliseconds.
const TIMEOUT_MS: u64 = 5_000;

/// Work that is under way. The number in a variant is that of its connection.
pub(super) enum Work {
    Call(u64, Call),
    Reply(u64, Event),
    List(u64),
    Fetch(u64, Purpose),
    Judge(u64, Purpose, ImageReader),
    Settle,
    /// The results so far of the requests in `Run::log`.
    Write(Vec<Result<i64, String>>),
    FindUnused(Vec<i64>),
    Hash(i64),
}

pub(super) struct Watch {
    next: i64,
    has_fragments: bool,
    /// Its responses on their way, each with the time of its arrival.
    sent: VecDeque<(u64, Event)>,
    /// True if it sends nothing more.
    pub(super) is_silent: bool,
}

impl Watch {
    /// Ends it with an event, after those that are on their way.
    pub(super) fn end(&mut self, time_ms: u64, event: Event) {
        self.sent.push_back((time_ms, event));
        self.is_silent = true;
    }
}

impl Run {
    /// Starts the member again. Requests that its log has are still applied.
    pub(super) fn restart(&mut self) {
        self.note("the shadow starts");
        self.follower = Follower::new(self.options, self.stored.clone(), self.now());
        self.watch = None;
        self.read = None;
        self.work.clear();
    }

    /// Replaces the copy with a snapshot.
    pub(super) fn install(&mut self, image: &ImageReader) {
        let origin = Origin::of(image);
        let accounts = Accounts::of_image(image);
        self.stored.note_copy(
            origin.expect("it is sound"),
            accounts.expect("it is sound").state,
            self.now_ms,
        );
        self.copy = Store::new(Some((image, 1)));
        self.log = VecDeque::new();
        self.note_copy();
        self.restart();
    }

    pub(super) fn handle(&mut self, event: Event) -> CheckResult {
        if self.trace.is_on() && !matches!(event, Event::Tick) {
            self.note(&format!("{event:?}"));
        }
        self.events += 1;
        let actions = self.follower.handle(self.now(), event, &self.copy.reader());
        self.check_progress()?;
        for action in actions {
            if self.trace.is_on() {
                self.note(&format!("  {action:?}"));
            }
            self.check_action(&action)?;
            // The process may end between any two actions.
            if self.has_fault(super::Fault::Crash) {
                let kept = self.place_below(self.log.len() + 1);
                self.log.truncate(kept);
                self.restart();
                break;
            }
            self.perform(action)?;
        }
        Ok(())
    }

    fn perform(&mut self, action: Action) -> CheckResult {
        match action {
            Action::Call(call) => self.schedule(Work::Call(self.connection, call)),
            Action::Watch {
                revision,
                has_fragments,
            } => {
                self.watch = Some(Watch {
                    next: revision,
                    has_fragments,
                    sent: VecDeque::new(),
                    is_silent: false,
                });
            }
            Action::CloseWatch => {
                self.coverage.hit("shadow closed its watch");
                self.watch = None;
            }
            Action::Disconnect => (self.watch, self.connection) = (None, self.connection + 1),
            Action::Download(purpose) => self.schedule(Work::Fetch(self.connection, purpose)),
            Action::ListAccounts => self.schedule(Work::List(self.connection)),
            Action::Settle => self.schedule(Work::Settle),
            Action::Write(requests) => {
                self.log.extend(requests);
                self.schedule(Work::Write(Vec::new()));
            }
            Action::FindUnused(ids) => self.schedule(Work::FindUnused(ids)),
            Action::Hash(revision) => self.schedule(Work::Hash(revision)),
            Action::Store(record) => self.stored = record,
            Action::Refuse(_) => self.coverage.hit("shadow refused its promotion"),
            Action::End(End::Replace) => {
                self.coverage.hit("shadow took a new copy");
                let image = self.accepted.take().expect("a snapshot was judged");
                self.install(&image);
            }
            Action::End(End::Promote(promotion)) => return self.check_promotion(promotion),
        }
        Ok(())
    }

    fn place_below(&mut self, end: usize) -> usize {
        usize::try_from(self.random.below(end as u64)).unwrap_or(0)
    }

    fn schedule(&mut self, work: Work) {
        let delay_ms = match work {
            Work::Write(_) => self.random.below(self.delay_ms_max / 20 + 1),
            _ => self.random.below(self.delay_ms_max + 1),
        };
        self.schedule_in(delay_ms, work);
    }

    fn schedule_in(&mut self, delay_ms: u64, work: Work) {
        self.scheduled += 1;
        self.work
            .insert((self.now_ms + delay_ms, self.scheduled), work);
    }

    /// Does all work that is due.
    pub(super) fn work(&mut self) -> CheckResult {
        while let Some(due) = self
            .work
            .first_entry()
            .filter(|due| due.key().0 <= self.now_ms)
        {
            let work = due.remove();
            if let Some(event) = self.advance(work) {
                self.handle(event)?;
            }
            self.check_copy()?;
        }
        self.send_events();
        let now_ms = self.now_ms;
        while let Some((_, event)) = self
            .watch
            .as_mut()
            .and_then(|watch| watch.sent.pop_front_if(|(ms, _)| *ms <= now_ms))
        {
            self.handle(event)?;
        }
        Ok(())
    }

    /// Takes the next step of some work. Returns its event if that was the last.
    fn advance(&mut self, work: Work) -> Option<Event> {
        let is_cut = self.now_ms < self.cut_until_ms;
        let lost = || "the link is cut".to_owned();
        match work {
            Work::Call(connection, _) | Work::List(connection) if is_cut => {
                let delay_ms = self.random.choose(&[0, TIMEOUT_MS]);
                self.schedule_in(delay_ms, Work::Reply(connection, Event::Failed(lost())));
            }
            Work::Call(connection, call) => self.schedule(Work::Reply(
                connection,
                Event::Replied(self.source.reply(call)),
            )),
            Work::Reply(connection, event) => {
                return (connection == self.connection).then_some(event);
            }
            Work::List(connection) => {
                let mut listing = self.source.store.accounts().into_listing();
                listing.state = self.source.auth_state();
                self.schedule(Work::Reply(
                    connection,
                    Event::Listed(listing, self.copy.accounts()),
                ));
            }
            Work::Fetch(connection, _) | Work::Judge(connection, ..)
                if connection != self.connection => {}
            Work::Fetch(_, purpose) | Work::Judge(_, purpose, _) if is_cut => {
                return Some(Event::Downloaded(purpose, Err(lost())));
            }
            Work::Fetch(connection, purpose) => self.schedule(Work::Judge(
                connection,
                purpose,
                self.source.store.snapshot(),
            )),
            Work::Judge(_, purpose, image) => {
                return Some(Event::Downloaded(
                    purpose,
                    self.read_snapshot(purpose, image),
                ));
            }
            Work::Settle => {
                while let Some(request) = self.log.pop_front() {
                    drop(self.apply(&request));
                }
                return Some(Event::Settled(Ok(self.copy.leases())));
            }
            Work::Write(results) => return self.write_next(results),
            Work::FindUnused(mut ids) => {
                ids.retain(|id| {
                    self.copy
                        .stores()
                        .lessor
                        .keys(LeaseId(*id))
                        .is_some_and(|keys| keys.is_empty())
                });
                return Some(Event::Unused(ids));
            }
            Work::Hash(revision) => {
                return Some(Event::Hashed(self.copy.reader().hash_kv(revision).ok()));
            }
        }
        None
    }

    fn read_snapshot(&mut self, purpose: Purpose, image: ImageReader) -> Result<Download, String> {
        if purpose == Purpose::Accounts {
            self.coverage.hit("shadow copied users");
            return Ok(Download::Accounts(
                Accounts::of_image(&image).expect("it is sound"),
            ));
        }
        let verdict = judge(&image, self.stored.origin, &self.copy.reader())
            .map_err(|error| error.to_string())?;
        match verdict {
            Verdict::Continues => self.accepted = Some(image),
            Verdict::Differs(_) => self.coverage.hit("shadow refused a snapshot"),
        }
        Ok(Download::Data(verdict))
    }

    /// Applies the next request of a write. It may be refused, or the write may time out, and take effect later.
    fn write_next(&mut self, mut results: Vec<Result<i64, String>>) -> Option<Event> {
        if self.log.is_empty() {
            return Some(Event::Written(results));
        } else if self.has_fault(super::Fault::WriteTimeout) {
            results.push(Err("timed out".to_owned()));
            return Some(Event::Written(results));
        }
        let request = self.log.pop_front()?;
        results.push(match self.has_fault(super::Fault::Refusal) {
            true => Err("too many requests".to_owned()),
            false => self.apply(&request),
        });
        self.schedule(Work::Write(results));
        None
    }

    fn apply(&mut self, request: &Request) -> Result<i64, String> {
        let result = self.copy.apply(request);
        self.note_copy();
        result
    }

    /// Lets the source send the next response of the watch.
    fn send_events(&mut self) {
        let revision = self.source.store.revision();
        let is_cut = self.now_ms < self.cut_until_ms;
        let Some(mut watch) = self
            .watch
            .take_if(|watch| !watch.is_silent && !is_cut && watch.next <= revision)
        else {
            return;
        };
        let time_ms = self.now_ms + self.random.below(self.delay_ms_max + 1);
        let (mut message, next) = self
            .source
            .events(watch.next, self.random.pick(&[1, 10, 1_000]).unwrap_or(1));
        if !message.events.is_empty() && self.has_fault(super::Fault::DroppedEvent) {
            message
                .events
                .remove(self.place_below(message.events.len()));
            self.has_dropped = true;
        }
        // A compaction keeps only the last change that its own revision has made to a key.
        self.has_dropped |= watch.next == self.source.store.reader().compact_revision();
        watch.next = next;
        watch.is_silent = message.canceled;
        while watch.has_fragments && message.events.len() > 3 {
            let events = message.events.drain(..3).collect();
            let part = WatchMessage {
                header: message.header,
                events,
                fragment: true,
                ..WatchMessage::default()
            };
            watch.sent.push_back((time_ms, Event::Watched(part)));
        }
        match prost::Message::encoded_len(&message) > self.options.message_bytes() {
            true => watch.end(time_ms, Event::Oversized),
            false => watch.sent.push_back((time_ms, Event::Watched(message))),
        }
        self.watch = Some(watch);
    }
}
