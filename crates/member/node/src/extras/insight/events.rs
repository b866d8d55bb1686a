//! Turns the steps of a member into events, and keeps them in `member/events.json`. The file is written only after a new event.
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_backend::crc32c_append;
use quorate_core::{LogEvent, MemberChangeKind, MemberStatus};
use quorate_disk::{Disk, PinnedDisk};
use quorate_insight::Insight;
use quorate_insight::events::{EventLog, Kind};
use quorate_insight::operator::Event;
use quorate_insight::text::{escape, member_name};
use quorate_threads::ThreadPool;
use tokio::sync::Notify;

use crate::config::Config;
use crate::data_dir::reserve::plain_disk;
use crate::data_dir::{Fault, Repairs, notes};
use crate::error::ExitReason;

/// Pause after a write for each event in the file, so that a flood of events writes little.
const PAUSE_PER_EVENT: Duration = Duration::from_millis(50);
/// Number of events up to which there is no pause.
const EVENTS_WITHOUT_PAUSE: u32 = 20;

/// The events of a member, with their file.
pub(crate) struct Recorder {
    insight: Arc<Insight>,
    /// Disk and data directory, until the member stops. The lock is held during a write.
    place: Mutex<Option<(Arc<dyn Disk>, PathBuf)>>,
    changed: Notify,
}

impl Recorder {
    /// Reads the stored events, and adds one for each recorded repair that they lack, and one for this start.
    /// `is_forced` is true if this start has forced a single-member cluster.
    pub(super) fn open(
        config: &Config,
        disk: &Arc<PinnedDisk>,
        insight: Arc<Insight>,
        is_forced: bool,
    ) -> Self {
        let disk = plain_disk(config, disk);
        let dir = &config.data_dir;
        let now_ms = (insight.unix_time_ms)();
        let stored: Option<Vec<Event>> = notes::read(&*disk, dir, notes::EVENTS);
        let path = dir.join("member").join(notes::EVENTS);
        if stored.is_none() && disk.exists(&path).unwrap_or(false) {
            tracing::warn!("cannot read member/events.json; starting a new event list");
        }
        let mut log = EventLog::new(stored.unwrap_or_default());
        let repairs: Repairs = notes::read(&*disk, dir, notes::REPAIRS);
        let name = escape(config.name.as_bytes());
        for (unix_ms, fault, cause) in repairs.all() {
            let text = match fault {
                Fault::Loss => {
                    format!("{name} lost its disk or its WAL and rejoined under a new ID")
                }
                Fault::Damage | Fault::Divergence => {
                    format!("{name} repaired its database: {}", escape(cause.as_bytes()))
                }
            };
            log.add(Event {
                id: format!("repair {name} {unix_ms}"),
                ..Kind::Repair.event(unix_ms, text)
            });
        }
        let how = if is_forced {
            " as a forced single-member cluster"
        } else if log.has_open_run() {
            " after an unclean shutdown"
        } else {
            ""
        };
        let release = env!("CARGO_PKG_VERSION");
        log.add(Kind::Start.event(now_ms, format!("{name} started{how} (Quorate {release})")));
        *insight.events.lock() = log;
        Self {
            insight,
            place: Mutex::new(Some((disk, dir.clone()))),
            changed: Notify::new(),
        }
    }

    /// Adds an event that has just happened. `id` identifies it across members, or is empty; an event with a known `id`
    /// is ignored.
    pub(crate) fn add(&self, kind: Kind, id: String, text: String) {
        let event = Event {
            id,
            ..kind.event((self.insight.unix_time_ms)(), text)
        };
        let is_new = self.insight.events.lock().add(event);
        if is_new {
            self.save_soon();
        }
    }

    /// Has the events written to their file.
    pub(super) fn save_soon(&self) {
        self.changed.notify_one();
    }

    /// Adds the event for a notice, if it has one. Alarms and membership changes are ignored until the member
    /// `is_ready`, because until then it replays old entries.
    pub(super) fn note(&self, view: &MemberStatus, notice: &LogEvent, is_ready: bool) {
        let cluster = view.cluster_id().0;
        let own_name = || name_of(view, view.member_id().0);
        // An event that all members see gets the same `id` on each, so that it is listed only once.
        let (kind, id, text) = match notice {
            LogEvent::LeaderChanged { leader: 0, .. } => (
                Kind::Election,
                None,
                format!("{} lost its leader", own_name()),
            ),
            LogEvent::LeaderChanged { leader, term, .. } => {
                let text = format!("{} became leader in term {term}", name_of(view, *leader));
                (Kind::Election, Some(format!("term {term}")), text)
            }
            LogEvent::AlarmChanged {
                index,
                name,
                id,
                is_active,
            } if is_ready => {
                let change = if *is_active {
                    "was raised"
                } else {
                    "was cleared"
                };
                let text = format!("the {name} alarm on {} {change}", name_of(view, *id));
                (Kind::Alarm, Some(format!("entry {index}")), text)
            }
            LogEvent::MemberChanged {
                kind,
                id,
                urls,
                is_learner,
            } if is_ready => {
                let urls = escape(urls.join(",").as_bytes());
                let change = match kind {
                    MemberChangeKind::Added if *is_learner => {
                        format!("was added as a learner at {urls}")
                    }
                    MemberChangeKind::Added => format!("was added at {urls}"),
                    MemberChangeKind::Promoted => "was promoted".to_owned(),
                    MemberChangeKind::Removed => format!("at {urls} was removed"),
                    MemberChangeKind::Updated => format!("has moved to {urls}"),
                };
                let key = crc32c_append(0, change.as_bytes());
                (
                    Kind::Member,
                    Some(format!("member {id:x} {key:x}")),
                    format!("member {id:x} {change}"),
                )
            }
            LogEvent::SnapshotInstalled {
                index,
                applied_before,
            } => {
                let missed = index.saturating_sub(*applied_before);
                let text = format!(
                    "{} was {missed} entries behind and received a Raft snapshot",
                    own_name()
                );
                (Kind::Repair, None, text)
            }
            _ => return,
        };
        let id = id.map_or_else(String::new, |id| format!("{cluster:x} {id}"));
        self.add(kind, id, text);
    }

    /// Writes the events at once, and again whenever there are new ones. The pause between writes grows with the file.
    pub(crate) async fn keep(self: Arc<Self>, pool: ThreadPool) {
        loop {
            let this = self.clone();
            let _ = pool.run(move || this.write(false)).await;
            let count = u32::try_from(self.insight.events.lock().all().len()).unwrap_or(0);
            tokio::time::sleep(PAUSE_PER_EVENT * count.saturating_sub(EVENTS_WITHOUT_PAUSE)).await;
            self.changed.notified().await;
        }
    }

    /// Adds the end of the member, and writes the file for the last time.
    pub(crate) fn close(&self, view: &MemberStatus, reason: &ExitReason) {
        let name = name_of(view, view.member_id().0);
        let text = match reason {
            ExitReason::Stopped => format!("{name} was stopped"),
            ExitReason::Removed => format!("{name} stopped because it was removed"),
            ExitReason::Fatal(why) => {
                format!("{name} failed: {}", escape(why.to_string().as_bytes()))
            }
        };
        self.add(Kind::Stop, String::new(), text);
        self.write(true);
    }

    /// Writes the events to their file. After the write that `is_last`, further calls write nothing.
    fn write(&self, is_last: bool) {
        let mut place = self.place.lock();
        let events = self.insight.events.lock().all().to_vec();
        if let Some((disk, dir)) = &*place
            && let Err(error) = notes::write(&**disk, dir, notes::EVENTS, &events)
        {
            tracing::warn!(%error, "cannot save the event list");
        }
        if is_last {
            *place = None;
        }
    }
}

fn name_of(view: &MemberStatus, id: u64) -> String {
    let members = view.members();
    let found = members.iter().find(|member| member.id == id);
    member_name(id, found.map_or("", |member| &member.name))
}
