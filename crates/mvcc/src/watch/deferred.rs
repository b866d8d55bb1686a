//! Responses that are too large to queue. They name their events, which are read from the backend when the client has room.
//!
//! For example, a response is deferred if it exceeds 4 MiB.
use std::ops::Range;
use std::sync::Arc;

use super::encode::{BatchBuilder, EventBatch};
use super::history::{History, PrevKvCache};
use super::hub::WatchHub;
use super::message::{StreamId, WatchResponse};
use super::options::WatchOptions;
use super::packed_range::PackedRange;
use super::watcher_group::WatchFilter;
use crate::event_log::{LogHold, LogRead};
use crate::{Error, EventLog, EventRecord, Revision};

/// Number of responses of the largest size whose bytes are encoded for the same events. Further responses are deferred.
const STEP_RESPONSES_MAX: usize = 4;

/// Reader of a response whose events are deferred: see [`WatchHub::with_deferred_events`].
#[derive(Debug)]
pub struct DeferredResponse {
    /// The response without events. `fragment` is true if it may be split into fragments.
    head: WatchResponse,
    events: Arc<DeferredEvents>,
    accepts_parts: bool,
    /// Revision at which reading continues.
    next: Revision,
    /// Events that were read and not returned yet.
    builder: BatchBuilder,
    stage: Stage,
    /// True if one of the events cannot be read.
    is_damaged: bool,
    /// Set by a load whose events are not used yet; true if they are the last ones.
    loaded: Option<bool>,
    /// Length of encoded events in the client's format, and its sum over the measured events.
    text_measure: Option<fn(&[u8]) -> usize>,
    text_len: usize,
}

/// Result of [`WatchHub::read_deferred`].
#[derive(Debug, PartialEq, Eq)]
pub enum ResponsePart {
    /// Whole messages. There are none if more must be read first.
    Messages(Vec<WatchResponse>),
    /// Beginning of a message whose events follow as [`ResponsePart::Events`].
    Begin {
        /// The response without its events.
        response: WatchResponse,
        /// Length of all its encoded events, in bytes.
        events_bytes: usize,
    },
    /// Next events of the message that was begun; may be empty.
    Events(EventBatch),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Events are kept until they make a message.
    Collecting,
    /// The message is too large to keep. Its events are read only to count their bytes.
    Measuring {
        bytes: usize,
    },
    /// The events are read again and returned.
    Sending {
        bytes_left: usize,
    },
    Done,
}

/// The events in a range of revisions that a watcher gets.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct DeferredEvents {
    pub(super) range: PackedRange,
    pub(super) filter: WatchFilter,
    pub(super) revisions: Range<Revision>,
    /// After a compaction only the log has the events.
    pub(super) _log_hold: LogHold,
}

/// Limit for the bytes that a hub encodes from one batch of revisions.
#[derive(Debug)]
pub(super) struct EncodeBudget {
    response_bytes_max: usize,
    bytes_left: usize,
}

impl EncodeBudget {
    pub(super) fn new(response_bytes_max: Option<usize>) -> EncodeBudget {
        let response_bytes_max = response_bytes_max.unwrap_or(usize::MAX);
        EncodeBudget {
            response_bytes_max,
            bytes_left: response_bytes_max.saturating_mul(STEP_RESPONSES_MAX),
        }
    }

    /// Returns true if a response of `bytes` bytes is too large to encode now, and its events can be read from the
    /// backend later. They cannot if `first`, their first revision, is compacted: only the log has them then.
    pub(super) fn defers(&self, source: &impl History, bytes: usize, first: Revision) -> bool {
        bytes > self.response_bytes_max.min(self.bytes_left)
            && first.main >= source.compact_revision()
    }

    /// Subtracts encoded bytes from the budget.
    pub(super) fn spend(&mut self, bytes: usize) {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
    }
}

/// Returns the event's revision with the next sub revision.
pub(super) fn revision_after(event: &EventRecord) -> Revision {
    Revision {
        sub: event.revision.sub + 1,
        ..event.revision
    }
}

/// Returns the first events in a range of revisions from the log, or `None` if it no longer has them.
fn read_log(
    log: &EventLog,
    revisions: Range<Revision>,
    options: &WatchOptions,
) -> Option<Vec<EventRecord>> {
    // No event may be left in the first revision, so the next one is read too.
    let revisions_max = 2;
    let from = revisions.start.main;
    let to = revisions.end.main + 1;
    let mut logged = Vec::new();
    if log.read(from, to, revisions_max, usize::MAX, &mut logged) == LogRead::Forgotten {
        return None;
    }
    let events = logged.iter().flat_map(|revision| {
        let events = &revision.events;
        let first = events.partition_point(|event| event.revision < revisions.start);
        &events[first..]
    });
    let events = events.take_while(|event| event.revision < revisions.end);
    Some(events.take(options.stretch_rows.max(1)).cloned().collect())
}

impl DeferredResponse {
    /// Creates the reader, or returns `None` if the events of the response are not deferred.
    ///
    /// If `accepts_parts` is false, only [`ResponsePart::Messages`] are returned. A message may then have any size, and previous
    /// key-values are left out beyond 128 MiB of it.
    pub fn new(mut response: WatchResponse, accepts_parts: bool) -> Option<DeferredResponse> {
        let events = std::mem::take(&mut response.events).into_deferred()?;
        Some(DeferredResponse {
            head: response,
            next: events.revisions.start,
            events,
            accepts_parts,
            builder: BatchBuilder::default(),
            stage: Stage::Collecting,
            is_damaged: false,
            loaded: None,
            text_measure: None,
            text_len: 0,
        })
    }

    /// Also measures the events of a message in parts with `measure`, for a client that gets them in another format.
    #[must_use]
    pub fn with_text_measure(mut self, measure: Option<fn(&[u8]) -> usize>) -> DeferredResponse {
        self.text_measure = measure;
        self
    }

    /// Returns the sum of that measure. It is complete with [`ResponsePart::Begin`].
    pub fn text_len(&self) -> usize {
        self.text_len
    }

    /// Returns true if all parts were returned.
    pub fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    /// Reads the events for the next [`WatchHub::read_deferred`]. Call it with a blocking reader if that call would block.
    /// Does nothing if the events of the last load are not used yet.
    ///
    /// # Errors
    /// Same as [`WatchHub::read_deferred`].
    pub fn load(&mut self, source: &impl History, options: &WatchOptions) -> Result<(), Error> {
        if self.loaded.is_some() || self.is_done() {
            return Ok(());
        }
        let result = self.read(source, options);
        self.is_damaged = result
            .as_ref()
            .is_err_and(|error| source.is_damaged_value(error));
        if self.is_damaged {
            // A damaged value is reported as `Compacted`, so that the caller cancels only this watcher.
            return Err(Error::Compacted);
        }
        let is_end = result?;
        self.loaded = Some(is_end);
        Ok(())
    }

    /// Reads the next events from the log or the backend, and adds those that the watcher wants to `builder`, about
    /// `stretch_bytes` at a time. Returns true if none are left. Fails with `Compacted` if the backend was needed for a
    /// compacted revision.
    fn read(&mut self, source: &impl History, options: &WatchOptions) -> Result<bool, Error> {
        let DeferredEvents {
            range,
            filter,
            revisions,
            ..
        } = &*self.events;
        let unread = self.next..revisions.end;
        let logged = read_log(source.event_log(), unread.clone(), options);
        // The log has no previous key-values.
        let needs_backend = logged.is_none() || filter.prev_kv;
        let events = match logged {
            Some(events) => events,
            None => source.events(unread, options.stretch_rows, options.stretch_bytes)?,
        };
        // The compact revision moves before rows are removed, so this check after the read detects missing rows.
        if needs_backend && self.next.main < source.compact_revision() {
            return Err(Error::Compacted);
        }
        let bytes_max = self
            .builder
            .len_bytes()
            .saturating_add(options.stretch_bytes);
        let mut prev_kvs = PrevKvCache::default();
        for (at, event) in (0..).zip(&events) {
            if filter.wants(event.kind) && range.contains(&event.key) {
                let prev = if filter.prev_kv && self.builder.len_bytes() < PrevKvCache::BYTES_MAX {
                    prev_kvs.cached_or_read(source, at, event)?
                } else {
                    None
                };
                self.builder.push(event, prev.as_ref());
            }
            self.next = revision_after(event);
            if self.builder.len_bytes() > bytes_max {
                break;
            }
        }
        Ok(events.is_empty() || self.next >= revisions.end)
    }

    /// Takes the full fragments out of the events read so far; with `is_end`, also the final message.
    fn take_messages(&mut self, fragment_bytes: usize, is_end: bool) -> Vec<WatchResponse> {
        let bytes = self.builder.len_bytes();
        let mut messages = Vec::new();
        let fills_fragment = self.head.fragment && bytes >= fragment_bytes;
        if bytes > 0 && (is_end || fills_fragment) {
            let mut response = self.head.clone();
            response.events = std::mem::take(&mut self.builder).finish();
            response.split(fragment_bytes, |part| messages.push(part));
        }
        // The last fragment is held back: only later events show whether it ends the response.
        if !is_end && let Some(last) = messages.pop() {
            self.builder.extend(&last.events);
        }
        messages
    }

    /// Turns the events read so far into the next part of the response, and updates the stage. `bytes_max` is the size
    /// above which a message is sent in parts. `is_end` means that all events were read.
    ///
    /// A message must begin with its length. So the events of a message in parts are read twice: first they are only
    /// measured and dropped, and after `Begin` they are read again from the start and returned.
    fn take_part(
        &mut self,
        fragment_bytes: usize,
        bytes_max: usize,
        is_end: bool,
    ) -> Result<ResponsePart, Error> {
        let read_bytes = self.builder.len_bytes();
        let needs_parts =
            !is_end && !self.head.fragment && self.accepts_parts && read_bytes > bytes_max;
        match self.stage {
            Stage::Collecting if needs_parts => self.stage = Stage::Measuring { bytes: read_bytes },
            Stage::Collecting => {
                if is_end {
                    self.stage = Stage::Done;
                }
                let messages = self.take_messages(fragment_bytes, is_end);
                return Ok(ResponsePart::Messages(messages));
            }
            Stage::Measuring { bytes } if is_end => {
                let events_bytes = bytes + read_bytes;
                self.stage = Stage::Sending {
                    bytes_left: events_bytes,
                };
                self.next = self.events.revisions.start;
                self.discard_measured();
                let response = self.head.clone();
                return Ok(ResponsePart::Begin {
                    response,
                    events_bytes,
                });
            }
            Stage::Measuring { bytes } => {
                self.stage = Stage::Measuring {
                    bytes: bytes + read_bytes,
                }
            }
            Stage::Sending { bytes_left } => {
                // The length differs if a compaction has removed previous key-values since they were measured.
                self.stage = match bytes_left.checked_sub(read_bytes) {
                    Some(0) if is_end => Stage::Done,
                    Some(bytes_left) if !is_end => Stage::Sending { bytes_left },
                    _ => return Err(Error::Compacted),
                };
                return Ok(ResponsePart::Events(
                    std::mem::take(&mut self.builder).finish(),
                ));
            }
            Stage::Done => {}
        }
        self.discard_measured();
        Ok(ResponsePart::Messages(Vec::new()))
    }

    /// Drops the events read so far, and adds their length in the client's format to `text_len`.
    fn discard_measured(&mut self) {
        let events = std::mem::take(&mut self.builder);
        if let Some(measure) = self.text_measure {
            self.text_len += measure(events.finish().bytes());
        }
    }
}

impl<H: History> WatchHub<H> {
    /// Lets the hub defer the events of responses with more than about `bytes_max` bytes, so that a revision of any size needs
    /// little memory.
    ///
    /// The owner must then check the last response of each [`take`](WatchHub::take) with [`EventBatch::is_deferred`]. It reads
    /// such a response with [`read_deferred`](WatchHub::read_deferred) before it takes more from that stream.
    #[must_use]
    pub fn with_deferred_events(mut self, bytes_max: usize) -> WatchHub<H> {
        self.response_bytes_max = Some(bytes_max);
        self
    }

    /// Reads a limited part of a deferred response. Call it until [`DeferredResponse::is_done`] returns true.
    ///
    /// A watcher that allows fragments gets them one by one. Any other must get a revision in one message, so a large message is
    /// measured first and then returned in parts.
    ///
    /// # Errors
    /// [`Error::Compacted`] if a compaction has overtaken the response and the event log cannot serve it, or if one of its
    /// values is damaged: call [`cancel_deferred`](WatchHub::cancel_deferred).
    /// After an error of the backend, the stream must be closed, since its client would miss events.
    pub fn read_deferred(
        &mut self,
        response: &mut DeferredResponse,
    ) -> Result<ResponsePart, Error> {
        response.load(&self.source, &self.options)?;
        // `load` leaves `loaded` unset only if the response is already done.
        let is_end = response.loaded.take().unwrap_or(true);
        // Any number of streams may be reading deferred responses at once, so a message above `stretch_bytes` is sent in parts if
        // possible.
        let bytes_max = self.response_bytes_max.unwrap_or(usize::MAX);
        let bytes_max = bytes_max.min(self.options.stretch_bytes);
        let part = response.take_part(self.options.fragment_bytes, bytes_max, is_end)?;
        let event_count = match &part {
            ResponsePart::Messages(messages) => {
                messages.iter().map(|message| message.events.len()).sum()
            }
            ResponsePart::Begin { .. } => 0,
            ResponsePart::Events(events) => events.len(),
        };
        self.streams.events_sent += event_count as u64;
        Ok(part)
    }

    /// Ends a deferred response that a compaction has overtaken or that has a damaged value, and cancels its watcher as
    /// compacted. The watcher's queued responses are dropped, since they would follow a gap. Returns the cancellation,
    /// which must be the next message of the stream. Other watchers of the stream continue.
    ///
    /// Returns `None` if the stream is closed, or if a part of a message was already returned. The stream must then be closed.
    pub fn cancel_deferred(
        &mut self,
        stream: StreamId,
        response: &mut DeferredResponse,
    ) -> Option<WatchResponse> {
        if matches!(response.stage, Stage::Sending { .. }) {
            return None;
        }
        let at = self.streams.resolve(stream)?;
        response.stage = Stage::Done;
        let watch_id = response.head.watch_id;
        // If the client has cancelled the watcher, its id may belong to a new one.
        let is_canceled_by_client = self.streams.discard_responses(at, watch_id);
        if !is_canceled_by_client
            && let Some(&watcher) = self.streams.at(at).watchers.get(&watch_id)
        {
            self.make_compacted(watcher);
        }
        self.resume_stream(at);
        let compact_revision = if response.is_damaged {
            // The client must resume after the damaged value.
            self.synced_revision + 1
        } else {
            self.source.compact_revision()
        };
        Some(WatchResponse::compacted(watch_id, compact_revision))
    }
}
