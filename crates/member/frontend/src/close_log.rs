//! Log of the connections and streams that the server ends, and of connections that it lets wait.
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Shortest time between two lines with the same message and reason.
const LINE_INTERVAL: Duration = Duration::from_secs(5);

const CLOSED: &str = "closed client connection";
const ENDED_STREAMS: &str = "ended streams of client";
const WAITING: &str = "client connections wait to be accepted";

/// Writes the first event of a kind at once, and sums up those that follow within [`LINE_INTERVAL`].
#[derive(Debug, Default)]
pub(crate) struct CloseLog {
    /// Events by message and reason. **Limit:** one entry for each such pair in the program.
    kinds: RefCell<BTreeMap<(&'static str, &'static str), Events>>,
}

/// Events of one kind since its last line.
#[derive(Debug)]
struct Events {
    count: usize,
    /// Client of the latest event, if it has an address.
    remote: Option<SocketAddr>,
    next_line: Instant,
}

impl Events {
    /// Returns and resets the count if a line is due, and schedules the next line.
    fn take_due(&mut self, now: Instant) -> Option<usize> {
        if self.count == 0 || now < self.next_line {
            return None;
        }
        self.next_line = now + LINE_INTERVAL;
        Some(std::mem::take(&mut self.count))
    }
}

impl CloseLog {
    pub(crate) fn closed(&self, remote: Option<SocketAddr>, reason: &'static str) {
        self.add((CLOSED, reason), remote, 1);
    }

    pub(crate) fn waiting(&self, remote: Option<SocketAddr>, reason: &'static str) {
        self.add((WAITING, reason), remote, 1);
    }

    /// Counts events of a `kind`, which is a message with its reason, and writes the lines that are due.
    fn add(&self, kind: (&'static str, &'static str), remote: Option<SocketAddr>, count: usize) {
        let mut kinds = self.kinds.borrow_mut();
        let events = kinds.entry(kind).or_insert_with(|| Events {
            count: 0,
            remote,
            next_line: Instant::now(),
        });
        events.count += count;
        events.remote = remote;
        drop(kinds);
        self.flush();
    }

    /// Writes the lines that are due. Call it at every tick.
    pub(crate) fn flush(&self) {
        let mut kinds = self.kinds.borrow_mut();
        for ((message, reason), events) in kinds.iter_mut() {
            if events.count == 0 {
                continue;
            }
            let Some(count) = events.take_due(Instant::now()) else {
                continue;
            };
            let remote = match events.remote {
                Some(remote) if !remote.ip().is_unspecified() => remote.to_string(),
                // Go writes the client of a Unix socket in this way.
                _ => "@".to_owned(),
            };
            tracing::warn!(reason, remote, count, "{message}");
        }
    }
}

/// The log of a thread, as one of its connections uses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientLog {
    pub(crate) log: Rc<CloseLog>,
    pub(crate) remote: Option<SocketAddr>,
}

impl ClientLog {
    pub(crate) fn closed(&self, reason: &'static str) {
        self.log.closed(self.remote, reason);
    }

    pub(crate) fn ended_streams(&self, reason: &'static str, count: usize) {
        self.log.add((ENDED_STREAMS, reason), self.remote, count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_after_the_first_are_summed_up_in_one_line_for_each_reason() {
        let log = CloseLog::default();
        for reason in ["a", "a", "b", "a"] {
            log.closed(None, reason);
        }
        let mut kinds = log.kinds.borrow_mut();
        let mut due = |now| Vec::from_iter(kinds.values_mut().map(|events| events.take_due(now)));
        let later = Instant::now() + LINE_INTERVAL;
        assert_eq!(due(later), [Some(2), None]);
        assert_eq!(due(later + LINE_INTERVAL), [None, None]);
    }
}
