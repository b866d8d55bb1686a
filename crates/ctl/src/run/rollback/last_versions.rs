//! The versions that keys had just before their deletion, where these are newer than the target of the rollback.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_insight::deletions;
use quorate_insight::selection::Selection;
use quorate_proto::mvccpb::KeyValue;

use super::change_file::{Change, ChangeReader, ChangeWriter};
use crate::failure::{Failure, Outcome};
use crate::run::backup::opened::Location;
use crate::run::invocation::Connected;
use crate::run::past::{Past, Visitor};

/// The versions in a temporary file, with the position of each key's last one.
pub(super) struct LastVersions {
    positions: BTreeMap<Bytes, u64>,
    file: ChangeReader,
}

struct Collector {
    target: i64,
    positions: BTreeMap<Bytes, u64>,
    file: Outcome<ChangeWriter>,
}

impl Visitor for Collector {
    fn visit(&mut self, change: deletions::Change) {
        let begins_deletion = change.begins_deletion();
        let is_newer = |kv: &KeyValue| begins_deletion && kv.mod_revision > self.target;
        let (Some(last), Ok(file)) = (change.previous.filter(is_newer), &mut self.file) else {
            return;
        };
        // A copy of the key lets go of the response that it came in.
        let key = Bytes::copy_from_slice(&last.key);
        let stored = Change {
            old: Some(last),
            ..Change::default()
        };
        match file.append(&stored) {
            Ok(position) => drop(self.positions.insert(key, position)),
            Err(failure) => self.file = Err(failure),
        }
    }
}

impl LastVersions {
    /// Reads the deletions after the revision `target`, up to `until` or else to the present.
    pub(super) async fn read(
        ctx: &Connected,
        selection: &Selection,
        target: i64,
        until: Option<i64>,
        location: Option<&Location>,
    ) -> Outcome<Self> {
        let mut past = Past::open(ctx, selection).await?;
        past.end_at(until.unwrap_or(i64::MAX));
        let collector = Collector {
            target,
            positions: BTreeMap::new(),
            file: Ok(ChangeWriter::new()),
        };
        let (collector, reach) = past.read_from(target + 1, location, 0, collector).await?;
        if let Some(gap) = past.describe_missing(&reach).await {
            return Err(Failure::error(format!(
                "--only-deleted needs all changes after revision {target}. {gap}"
            )));
        }
        Ok(Self {
            positions: collector.positions,
            file: collector.file?.finish()?,
        })
    }

    /// Returns the smallest key that is left.
    pub(super) fn peek(&self) -> Option<Bytes> {
        self.positions.keys().next().cloned()
    }

    pub(super) fn take(&mut self, key: &Bytes) -> Outcome<Option<KeyValue>> {
        let Some(position) = self.positions.remove(key) else {
            return Ok(None);
        };
        Ok(self.file.read_at(position)?.old)
    }
}
