//! Records each revision that this member has proposed: its line in the audit log, its author, and a warning if it deletes many keys.
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use quorate_core::{Member, OwnRevision, Request, SkippedRevisions};
use quorate_insight::audit::{AuditLog, KEY_BYTES_MAX, KEYS_MAX, Level, Line, last_revision};
use quorate_insight::text::{escape_start, range_text};
use quorate_insight::traffic::address_text;
use quorate_mvcc::EventKind;
use quorate_proto::etcdserverpb::request_op::Request as Operation;

use super::SharedInsight;
use super::deletion_warning::LargeDeletions;
use crate::config::Config;

/// Sizes of the ends of the audit log in which its last revision is sought, in bytes.
const TAIL_BYTES: [u64; 2] = [64 << 10, 16 << 20];

pub(crate) struct RevisionLog {
    insight: SharedInsight,
    /// Last revision that had a line before this start. After a crash, the member applies some of them again.
    written_until: i64,
    deletions: LargeDeletions,
}

impl RevisionLog {
    pub(crate) fn new(config: &Config, insight: SharedInsight) -> Self {
        let audit = config.insight.audit.as_ref();
        Self {
            insight,
            written_until: audit.and_then(|(path, ..)| last_in(path)).unwrap_or(0),
            deletions: LargeDeletions::default(),
        }
    }

    /// Returns true if a member with these settings has a use for the authors of its revisions.
    pub(crate) fn is_wanted(config: &Config) -> bool {
        config.extras.keeps_statistics || config.insight.audit.is_some()
    }

    /// Remembers the users of the revisions that the member has applied since the last call.
    pub(crate) fn record_users(&self, member: &Member, named: &[(i64, String)]) {
        let mut users = self.insight.statistics.users.lock();
        users.extend(named);
        users.recorded_until = member.stores().kv.current_revision();
    }

    /// Writes the audit lines of the revisions that this member has proposed, warns about large deletions, and
    /// remembers their authors. A revision that `is_recovered` is replayed without its author, as after a restart, and
    /// only gets an audit line if it has none yet. `skipped` describes revisions that arrived in a snapshot instead of
    /// being applied.
    ///
    /// `begins_flush` is true if the database is about to be flushed. A restart would then not replay these revisions,
    /// so their audit lines are written at once.
    pub(crate) fn record(
        &mut self,
        member: &Member,
        revisions: Vec<OwnRevision>,
        skipped: Option<SkippedRevisions>,
        begins_flush: bool,
    ) {
        let statistics = &self.insight.statistics;
        let audit = statistics.audit.as_ref();
        if let Some(log) = audit.filter(|log| log.level >= Level::Writes) {
            let is_new =
                |own: &&OwnRevision| !own.is_recovered || own.events.main > self.written_until;
            for own in revisions.iter().filter(is_new) {
                write_line(log, (statistics.unix_time_ms)(), own);
            }
            if let Some(skipped) = skipped {
                log.record_snapshot((statistics.unix_time_ms)(), &skipped.revisions);
                log.count_dropped(skipped.requests);
            }
            if begins_flush {
                log.hurry();
            }
        }
        let has_deleted = |own: &OwnRevision| deleted_keys(own).next().is_some();
        let has_deleted = revisions.iter().any(has_deleted);
        for own in revisions.into_iter().filter(|own| !own.is_recovered) {
            self.deletions.check(&self.insight, member, &own);
            statistics.authors.lock().add(own.events.main, own.author);
        }
        if has_deleted {
            self.insight.deleted.notify_one();
        }
    }
}

pub(super) fn deleted_keys(own: &OwnRevision) -> impl Iterator<Item = &[u8]> {
    let events = own.events.events.iter();
    events
        .filter(|event| event.kind == EventKind::Delete)
        .map(|event| &event.key[..])
}

/// Writes the audit line of a revision that this member has proposed.
fn write_line(log: &AuditLog, unix_ms: u64, own: &OwnRevision) {
    let events = &own.events.events;
    let deleted = deleted_keys(own).count() as u64;
    let named = events.iter().take(KEYS_MAX);
    let target = (deleted > 0).then(|| deletion_target(own)).flatten();
    let line = Line {
        user: &escape_start(own.author.user.as_bytes(), KEY_BYTES_MAX),
        address: &own.author.remote.map(address_text).unwrap_or_default(),
        method: own.author.method,
        keys: &Vec::from_iter(named.map(|event| escape_start(&event.key, KEY_BYTES_MAX))),
        more_keys: events.len().saturating_sub(KEYS_MAX),
        target: &target.unwrap_or_default(),
        result: "ok",
        revision: Some(own.events.main),
        header_revision: None,
        is_recovered: own.is_recovered,
        deleted: (deleted > 0).then_some(deleted),
        succeeded: own.succeeded.filter(|_| own.author.method == "Txn"),
    };
    log.record(unix_ms, &line);
}

/// Returns the lease or the range that a client has named in a deletion. Its transactions have no target.
fn deletion_target(own: &OwnRevision) -> Option<String> {
    if own.succeeded.is_some() && own.author.method != "DeleteRange" {
        return None;
    }
    let range = match own.request()? {
        Request::LeaseRevoke(revoke) => return Some(format!("ID={:016x}", revoke.id)),
        Request::DeleteRange(range) => range,
        // A deletion that includes the keys of the v2 API is proposed behind a guard.
        Request::Txn(mut guarded) => match guarded.success.pop()?.request? {
            Operation::RequestDeleteRange(range) => range,
            _ => return None,
        },
        _ => return None,
    };
    let is_range = !range.range_end.is_empty();
    is_range.then(|| range_text(&range.key, &range.range_end, KEY_BYTES_MAX))
}

/// Returns the last revision in an audit log, unless that is a pipe or a device.
#[expect(
    clippy::disallowed_methods,
    reason = "the audit log is no file of the data directory"
)]
fn last_in(path: &Path) -> Option<i64> {
    let len = path
        .metadata()
        .ok()
        .filter(|metadata| metadata.is_file())?
        .len();
    let file = File::open(path).ok()?;
    TAIL_BYTES.into_iter().find_map(|bytes_max| {
        let mut tail = vec![0; usize::try_from(len.min(bytes_max)).ok()?];
        file.read_exact_at(&mut tail, len.saturating_sub(bytes_max))
            .ok()?;
        last_revision(&String::from_utf8_lossy(&tail))
    })
}
