//! All statistics of one member.
use parking_lot::Mutex;

use crate::audit::AuditLog;
use crate::authors::Authors;
use crate::day::Day;
use crate::events::EventLog;
use crate::service::{Records, RecordsRequest};
use crate::slow::SlowCalls;
use crate::stalls::Stalls;
use crate::traffic::TrafficLog;
use crate::users::RevisionUsers;

/// Statistics that the threads of a member share.
#[derive(Debug)]
pub struct Insight {
    /// Wall clock, in milliseconds since 1970.
    pub unix_time_ms: fn() -> u64,
    /// Samples of the calls.
    pub traffic: Mutex<TrafficLog>,
    /// The slowest calls.
    pub slow_calls: SlowCalls,
    /// Long steps of the log and the raft loop.
    pub stalls: Stalls,
    /// Authors of the revisions that this member has proposed.
    pub authors: Mutex<Authors>,
    /// Users of all revisions.
    pub users: Mutex<RevisionUsers>,
    /// Samples of the last day.
    pub day: Mutex<Day>,
    /// Events, also of earlier starts.
    pub events: Mutex<EventLog>,
    /// Lines that wait for the audit log, if there is one.
    pub audit: Option<AuditLog>,
    /// The flags that the member was given, without their secrets.
    pub flags: Vec<String>,
}

impl Insight {
    /// Creates empty statistics.
    #[must_use]
    pub fn new(unix_time_ms: fn() -> u64, audit: Option<AuditLog>) -> Self {
        Self {
            unix_time_ms,
            traffic: Mutex::new(TrafficLog::new(unix_time_ms())),
            slow_calls: SlowCalls::default(),
            stalls: Stalls::default(),
            authors: Mutex::default(),
            users: Mutex::default(),
            day: Mutex::default(),
            events: Mutex::default(),
            audit,
            flags: Vec::new(),
        }
    }

    /// Returns the statistics that `request` asks for. The other fields of the result stay empty.
    #[must_use]
    pub fn records(&self, request: &RecordsRequest) -> Records {
        let mut records = Records::default();
        match request {
            RecordsRequest::Events => records.events = self.events.lock().all().to_vec(),
            RecordsRequest::Day => {
                records.day.samples = self.day.lock().samples();
                records.day.periods = self.traffic.lock().periods((self.unix_time_ms)());
            }
            RecordsRequest::Authors(revisions) => {
                let authors = self.authors.lock();
                let find = |revision: &i64| Some((*revision, authors.of(*revision)?.into()));
                records.authors = revisions.iter().filter_map(find).collect();
            }
        }
        records
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::day::{Reading, SAMPLE_MS};
    use crate::events::Kind::{Alarm, Deletion, Election, Member, Repair, Start, Stop};
    use crate::operator::{DeletedPrefix, DeletionExtent, Event};
    use crate::traffic::{Client, Counts};

    /// The JSON of a record is larger than the record, because it names each field.
    #[test]
    fn records_of_the_worst_day_are_below_their_bound() {
        let insight = Insight::new(|| 1_440 * SAMPLE_MS, None);
        let long = "x".repeat(9_999);
        for minute in 0..=1_440_u32 {
            let unix_ms = u64::from(minute) * SAMPLE_MS;
            insight.day.lock().add(Reading {
                unix_ms,
                ..Reading::default()
            });
            for kind in [Start, Stop, Election, Alarm, Member, Repair, Deletion] {
                let prefix = DeletedPrefix {
                    prefix: long[..32].to_owned(),
                    keys: u64::MAX,
                };
                let extent = DeletionExtent {
                    author: long[..300].to_owned(),
                    prefixes: vec![prefix; 32],
                    ..DeletionExtent::default()
                };
                insight.events.lock().add(Event {
                    command: long[..if kind == Deletion { 1_024 } else { 0 }].to_owned(),
                    deletion: (kind == Deletion).then_some(extent),
                    ..kind.event(unix_ms, long.clone())
                });
            }
            for number in 0..60 {
                let host = SocketAddr::from(((minute * 60 + number).to_be_bytes(), 1));
                let mut measures = [1.0; 4];
                measures[number as usize % 4] += f64::from(number);
                let [reads, bytes, scanned, events] = measures;
                let counts = Counts {
                    reads,
                    writes: 0.0,
                    bytes,
                    scanned,
                    events,
                };
                let client = Client::new(&long, host, &long);
                insight
                    .traffic
                    .lock()
                    .record(unix_ms, client, &[], &counts, 1);
            }
        }
        let len = |request| {
            serde_json::to_vec(&insight.records(&request))
                .unwrap()
                .len()
        };
        let events = len(RecordsRequest::Events);
        let day = len(RecordsRequest::Day);
        assert!((400_000..1 << 20).contains(&events), "{events}");
        assert!((400_000..1 << 20).contains(&day), "{day}");
    }
}
