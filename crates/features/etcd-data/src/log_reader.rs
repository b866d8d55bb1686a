//! Reader of etcd's log. It keeps only the positions of the entries in memory.
//!
//! Source: etcd v3.7.1 server/storage/wal/wal.go `ValidSnapshotEntries`, `ReadAll`; repair.go. Differs from etcd: an entry at or
//! before the snapshot also removes all later entries that were written before it, as in raft.
use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_disk::{Disk, Mapped, OpenMode};
use quorate_proto::etcdserverpb::Metadata;
use quorate_proto::raftpb::{self, EntryType};
use quorate_proto::walpb;
use quorate_wal::{Entry, HardState, Identity, SnapshotMark};

use crate::directories::{Directories, Segment, list};
use crate::error::{Error, corrupt, io_error};
use crate::record::{self, Frame};
use crate::snapshot_file;

/// Largest index or term that is accepted. No cluster reaches it, and sums of such numbers do not overflow.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

/// Position of an incomplete write at the end of etcd's log. It was never acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornWrite {
    /// The last segment.
    pub path: PathBuf,
    /// End of the last intact record, in bytes.
    pub offset: usize,
}

/// Content of etcd's log.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) identity: Identity,
    pub(crate) hard_state: HardState,
    /// Newest committed snapshot.
    pub(crate) snapshot: SnapshotMark,
    /// Ids of the members in its record. etcd 3.4 writes none.
    pub(crate) snapshot_members: Vec<u64>,
    /// True if the log did not contain the entry of the snapshot, so that the snapshot came from a leader.
    pub(crate) is_snapshot_received: bool,
    /// **Invariant:** `entries[i].index == snapshot.index + 1 + i`.
    pub(crate) entries: Vec<Location>,
    pub(crate) torn_write: Option<TornWrite>,
    segments: Vec<Segment>,
}

/// An entry without its data.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) data_bytes: usize,
    pub(crate) is_conf_change: bool,
    position: Position,
    /// Checksum of the records before it.
    crc: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    segment: usize,
    offset: usize,
}

/// State after the records so far.
#[derive(Default)]
struct Scan {
    position: Position,
    crc: u32,
    identity: Option<Identity>,
    hard_state: HardState,
    snapshot: walpb::Snapshot,
    is_snapshot_received: bool,
    /// Snapshot records whose index is not committed yet, oldest first. A crash may have left them without a hard state.
    uncommitted: VecDeque<(walpb::Snapshot, Position)>,
    /// Entries without gaps.
    entries: VecDeque<Location>,
    /// Names of the files, if only snapshots with a file count.
    snapshot_files: Option<Vec<String>>,
}

/// Largest number of uncommitted snapshot records that are remembered. Each one needs a crash.
const UNCOMMITTED_SNAPSHOTS_MAX: usize = 64;

impl Log {
    /// Reads and checks all segments.
    pub(crate) fn read(disk: &dyn Disk, dirs: &Directories) -> Result<Self, Error> {
        Self::scan(disk, dirs, Scan::default())
    }

    /// Works like [`Self::read`], but ignores the records of snapshots that have no file.
    pub(crate) fn read_from_snapshot_file(
        disk: &dyn Disk,
        dirs: &Directories,
    ) -> Result<Self, Error> {
        let scan = Scan {
            snapshot_files: Some(list(disk, &dirs.snap)?),
            ..Scan::default()
        };
        Self::scan(disk, dirs, scan)
    }

    /// Reads all segments in order into the initial state `scan`, and checks that no segment or entry is missing. The
    /// result has the newest committed snapshot, and only the entries after it.
    fn scan(disk: &dyn Disk, dirs: &Directories, mut scan: Scan) -> Result<Self, Error> {
        let segments = dirs.segments(disk)?;
        let mut torn_write = None;
        let mut previous_sequence: Option<u64> = None;
        for (number, Segment { sequence, path }) in segments.iter().enumerate() {
            if let Some(previous) = previous_sequence
                && previous.checked_add(1) != Some(*sequence)
            {
                let what = format!("it does not continue the previous segment {previous:016x}");
                return Err(corrupt(path, 0, what));
            }
            previous_sequence = Some(*sequence);
            let is_last = number + 1 == segments.len();
            torn_write = scan.read_segment(number, path, &map(disk, path)?, is_last)?;
        }
        let Some(identity) = scan.identity else {
            let path = segments.first().map_or(&dirs.wal, |first| &first.path);
            return Err(corrupt(path, 0, "the WAL contains no member ID"));
        };
        let snapshot = SnapshotMark {
            index: scan.snapshot.index(),
            term: scan.snapshot.term(),
        };
        scan.entries.retain(|entry| entry.index > snapshot.index);
        if let Some(first) = scan.entries.front()
            && first.index != snapshot.index + 1
        {
            return Err(Error::MissingEntries {
                wal_dir: dirs.wal.clone(),
                first_index: snapshot.index + 1,
                last_index: first.index - 1,
            });
        }
        let conf_state = scan.snapshot.conf_state.unwrap_or_default();
        Ok(Self {
            identity,
            hard_state: scan.hard_state,
            snapshot,
            snapshot_members: [conf_state.voters, conf_state.learners].concat(),
            is_snapshot_received: scan.is_snapshot_received,
            entries: scan.entries.into(),
            torn_write,
            segments,
        })
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.snapshot.index + self.entries.len() as u64
    }

    /// Returns the term of the entry or the snapshot at `index`; `None` if the index is before the snapshot or after the log.
    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.snapshot.index {
            return Some(self.snapshot.term);
        }
        let (before, _) = self.split_after(index);
        let last = before.last().filter(|entry| entry.index == index);
        last.map(|entry| entry.term)
    }

    /// Returns the entries up to an index, and those after it.
    pub(crate) fn split_after(&self, index: u64) -> (&[Location], &[Location]) {
        let count = self.entries.partition_point(|entry| entry.index <= index);
        self.entries.split_at(count)
    }

    /// Reads the entries at these locations from the disk, checks them again, and passes each to `visit`. The locations
    /// must be in log order.
    pub(crate) fn visit<'a>(
        &self,
        disk: &dyn Disk,
        entries: impl IntoIterator<Item = &'a Location>,
        mut visit: impl FnMut(Entry) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut entries = entries.into_iter().peekable();
        for (number, Segment { path, .. }) in self.segments.iter().enumerate() {
            let is_in_segment = |entry: &&Location| entry.position.segment == number;
            if !entries.peek().is_some_and(is_in_segment) {
                continue;
            }
            let bytes = map(disk, path)?;
            while let Some(Location { position, crc, .. }) = entries.next_if(is_in_segment) {
                let entry = match record::decode(&bytes, position.offset, *crc) {
                    Frame::Record(record, _) => decode_entry(record.data.unwrap_or_default()),
                    _ => Err("the record has changed since it was first read".to_owned()),
                };
                let entry = entry.map_err(|what| corrupt(path, position.offset, what))?;
                visit(entry)?;
            }
        }
        Ok(())
    }
}

impl Scan {
    /// Adds all records of a segment, whose content is `bytes` and whose position among the segments is `segment`.
    /// Returns the torn write at its end, which only the last segment may have.
    fn read_segment(
        &mut self,
        segment: usize,
        path: &Path,
        bytes: &[u8],
        is_last: bool,
    ) -> Result<Option<TornWrite>, Error> {
        if bytes.starts_with(&quorate_wal::SEGMENT_MAGIC) {
            return Err(Error::MixedFormats(path.to_owned()));
        }
        // etcd gives a segment its final name only after its first records are durable, so this cannot be a torn write.
        if !record::is_segment_head(bytes) {
            return Err(corrupt(path, 0, "it is not an etcd WAL segment"));
        }
        let mut offset = 0;
        let is_torn = loop {
            self.position = Position { segment, offset };
            match record::decode(bytes, offset, self.crc) {
                Frame::Record(record, next) => {
                    self.add(record)
                        .map_err(|what| corrupt(path, offset, what))?;
                    offset = next;
                }
                // The checksum at the start of the next segment shows if records are missing here.
                Frame::End if !is_last => break false,
                // Nonzero bytes after the end are the rest of a torn write whose beginning did not reach the disk.
                Frame::End => {
                    let after_end = bytes.get(offset..).unwrap_or_default();
                    break !record::is_zero(after_end);
                }
                Frame::Torn if is_last => break true,
                Frame::Torn => return Err(corrupt(path, offset, "record is incomplete")),
                Frame::Damaged(what) => return Err(corrupt(path, offset, what)),
            }
        };
        let path = path.to_owned();
        Ok(is_torn.then_some(TornWrite { path, offset }))
    }

    /// Applies one record to the state of the scan. The error describes the damage.
    fn add(&mut self, record: walpb::Record) -> Result<(), String> {
        let kind = record.r#type();
        let crc = record.crc();
        let data = record.data.unwrap_or_default();
        match kind {
            // Each segment begins with the checksum of the records before it. That of the first segment cannot be verified.
            record::CHECKSUM if self.position == Position::default() || crc == self.crc => {}
            record::CHECKSUM => {
                return Err(format!(
                    "segment continues checksum {crc:08x}, but the records before it end with {:08x}",
                    self.crc
                ));
            }
            record::METADATA => self.set_identity(&decode(data)?)?,
            record::ENTRY => self.add_entry(&decode_entry(data)?)?,
            record::HARD_STATE => {
                let state: raftpb::HardState = decode(data)?;
                self.hard_state = HardState {
                    term: check_number(state.term())?,
                    vote: state.vote(),
                    commit: check_number(state.commit())?,
                };
                self.commit_snapshots();
            }
            record::SNAPSHOT => {
                let snapshot: walpb::Snapshot = decode(data)?;
                check_number(snapshot.index().max(snapshot.term()))?;
                if self.uncommitted.len() == UNCOMMITTED_SNAPSHOTS_MAX {
                    self.uncommitted.pop_front();
                }
                self.uncommitted.push_back((snapshot, self.position));
                self.commit_snapshots();
            }
            _ => return Err(format!("record has the unknown type {kind}")),
        }
        self.crc = crc;
        Ok(())
    }

    /// Records the ids of member and cluster from a segment's metadata. Fails if they differ from earlier ones, or if the
    /// member's id is 0.
    fn set_identity(&mut self, metadata: &Metadata) -> Result<(), String> {
        let found = Identity {
            cluster_id: metadata.cluster_id(),
            member_id: metadata.node_id(),
        };
        let expected = *self.identity.get_or_insert(found);
        if found.member_id == 0 {
            return Err("the member ID is 0".to_owned());
        }
        if found != expected {
            return Err(format!("it belongs to {found}, expected {expected}"));
        }
        Ok(())
    }

    /// Adds an entry. It replaces the entry with its index and all later ones. If it follows a gap, all earlier entries are
    /// dropped.
    fn add_entry(&mut self, entry: &Entry) -> Result<(), String> {
        let index = check_number(entry.index)?;
        while self.entries.back().is_some_and(|last| last.index >= index) {
            self.entries.pop_back();
        }
        // A snapshot received from the leader leaves a gap in the indexes. If no snapshot covers it, `Log::scan` fails
        // later.
        if self
            .entries
            .back()
            .is_some_and(|last| last.index + 1 < index)
        {
            self.entries.clear();
        }
        self.entries.push_back(Location {
            index,
            term: check_number(entry.term)?,
            data_bytes: entry.data.len(),
            is_conf_change: i32::from(entry.kind) == EntryType::EntryConfChange as i32,
            position: self.position,
            crc: self.crc,
        });
        Ok(())
    }

    /// Returns true if a snapshot record may be used: always, unless this scan requires its snapshot file to exist.
    fn counts(&self, snapshot: &walpb::Snapshot) -> bool {
        let index = snapshot.index();
        let term = snapshot.term();
        let files = self.snapshot_files.as_ref();
        files.is_none_or(|names| names.contains(&snapshot_file::name(SnapshotMark { index, term })))
    }

    /// Advances to the newest snapshot whose index is committed, and drops the entries that it replaces. Also records
    /// whether that snapshot came from the leader, which is the case if the log lacks its last entry.
    fn commit_snapshots(&mut self) {
        for (snapshot, position) in std::mem::take(&mut self.uncommitted) {
            let index = snapshot.index();
            if index > self.hard_state.commit {
                self.uncommitted.push_back((snapshot, position));
                continue;
            }
            if index <= self.snapshot.index() || !self.counts(&snapshot) {
                continue;
            }
            let covered_count = self.entries.partition_point(|entry| entry.index <= index);
            let last_covered = self.entries.drain(..covered_count).next_back();
            // A snapshot from the leader replaces a log that contradicts it, also the entries after its index. Only those that
            // were written after the snapshot's record remain.
            if last_covered.is_some_and(|last| last.term != snapshot.term()) {
                self.entries.retain(|entry| entry.position > position);
            }
            let is_in_log = last_covered
                .is_some_and(|last| last.index == index && last.term == snapshot.term());
            self.is_snapshot_received = !is_in_log;
            self.snapshot = snapshot;
        }
    }
}

/// Returns an index or a term unchanged, or an error if it is too large to be real.
fn check_number(number: u64) -> Result<u64, String> {
    match number {
        0..=NUMBER_MAX => Ok(number),
        _ => Err(format!("index or term {number} is too large")),
    }
}

fn decode<M: prost::Message + Default>(data: Bytes) -> Result<M, String> {
    M::decode(data).map_err(|error| error.to_string())
}

/// Decodes a raft entry. Fails unless it is a normal entry or a simple configuration change.
fn decode_entry(data: Bytes) -> Result<Entry, String> {
    let entry: raftpb::Entry = decode(data)?;
    // etcd never proposes a joint configuration change, and cannot apply one.
    let kind = match entry.r#type.unwrap_or_default() {
        kind if kind == EntryType::EntryNormal as i32 => 0,
        kind if kind == EntryType::EntryConfChange as i32 => 1,
        other => return Err(format!("entry has the unsupported type {other}")),
    };
    Ok(Entry {
        term: entry.term(),
        index: entry.index(),
        kind,
        data: entry.data.unwrap_or_default(),
    })
}

/// Maps a whole file into memory for reading.
pub(crate) fn map(disk: &dyn Disk, path: &Path) -> Result<Mapped, Error> {
    let file = disk.open(path, OpenMode::Read);
    file.and_then(|file| file.map())
        .map_err(io_error("read", path))
}

#[cfg(test)]
mod tests;
