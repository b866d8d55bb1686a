//! Names of objects. They have all that is needed to plan a restore, so a catalog needs only listings.
//!
//! | object | name in `CLUSTER/TIMELINE/` |
//! |---|---|
//! | segment | `log/FIRST-FROMHASH-END.zst` |
//! | base | `bases/END-PREVIOUS-LOGEND.db.zst` |
//! | mark of the oldest base | `bases/INDEX.oldest` |
//! | [`Note`] | `bases/NUMBERS.KIND` |
//!
//! `END` is `INDEX-HASH-ANCHOR-REVISION-TIME`. Numbers are hexadecimal. The first one has 16 digits, so that names sort by it.
//! The name of an encrypted object ends with `.enc`.
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{Checkpoint, Note, Position};

const ENCRYPTED_SUFFIX: &str = ".enc";
/// Largest index, revision or time in a name. Sums of them cannot overflow.
const NUMBER_MAX: u64 = i64::MAX as u64;

/// Id of a timeline: the seconds since 1970 at its creation in the upper half, and a random number in the lower one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TimelineId(pub u64);

/// Directory with the objects of one history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timeline {
    /// Id of the cluster that writes it.
    pub cluster_id: u64,
    /// Its own id.
    pub id: TimelineId,
}

/// Name of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    /// Position before its first entry. **Invariant:** `from.index < end.position.index`.
    pub from: Position,
    /// Its last entry.
    pub end: Checkpoint,
    /// True if it is encrypted.
    pub is_encrypted: bool,
}

/// Name of a base.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BaseName {
    /// Its last entry.
    pub end: Checkpoint,
    /// Index of the base before it; 0 if there is none.
    pub previous: u64,
    /// Index up to which the timeline had entries. It is below that of the base after a gap, and 0 for the first base.
    pub log_end: u64,
    /// True if it is encrypted.
    pub is_encrypted: bool,
}

/// Name of any object in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Name {
    /// A segment.
    Segment(SegmentName),
    /// A base.
    Base(BaseName),
    /// Mark that all before the base at this index has expired, and true if the mark is encrypted.
    Oldest(u64, bool),
    /// A note.
    Note(Note),
}

impl Timeline {
    /// Returns its directory in the store.
    pub fn dir(self) -> String {
        format!("{:016x}/{}", self.cluster_id, self.id)
    }

    /// Returns the name of one of its objects in the store.
    pub fn path(self, name: Name) -> String {
        let dir = match name {
            Name::Segment(_) => "log",
            Name::Base(_) | Name::Oldest(..) | Name::Note(_) => "bases",
        };
        format!("{}/{dir}/{name}", self.dir())
    }
}

impl BaseName {
    /// Returns true if the entries before the base were lost before they could be archived.
    pub fn closes_gap(&self) -> bool {
        (1..self.end.position.index).contains(&self.log_end)
    }
}

impl Name {
    /// Parses the last part of a name. Returns `None` for anything that this release does not write.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let plain = text.strip_suffix(ENCRYPTED_SUFFIX);
        let is_encrypted = plain.is_some();
        let (numbers, suffix) = plain.unwrap_or(text).split_once('.')?;
        let numbers = numbers
            .split('-')
            .map(|number| u64::from_str_radix(number, 16).ok())
            .collect::<Option<Vec<_>>>()?;
        // The numbers are laid out as in the table at the top of this file.
        let name = match (suffix, numbers.as_slice()) {
            ("zst", [first_index, from_hash, end @ ..]) => {
                let from = Position {
                    index: first_index.checked_sub(1)?,
                    hash: *from_hash,
                };
                Self::Segment(SegmentName {
                    from,
                    end: checkpoint(end).filter(|end| end.position.index > from.index)?,
                    is_encrypted,
                })
            }
            ("db.zst", [end @ .., previous, log_end]) => Self::Base(BaseName {
                end: checkpoint(end).filter(|end| end.position.index >= *log_end)?,
                previous: *previous,
                log_end: *log_end,
                is_encrypted,
            }),
            ("oldest", [index]) if *index <= NUMBER_MAX => Self::Oldest(*index, is_encrypted),
            (kind, numbers) => Self::Note(Note::parse(kind, numbers)?),
        };
        // Only the canonical spelling counts, because the object is later opened by its formatted name.
        (name.to_string() == text).then_some(name)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        match self {
            Self::Segment(segment) => segment.is_encrypted,
            Self::Base(base) => base.is_encrypted,
            Self::Oldest(_, is_encrypted) => *is_encrypted,
            Self::Note(_) => false,
        }
    }
}

/// Converts the five numbers of `END` in a name. Returns `None` if their count is wrong or one is out of range.
fn checkpoint(numbers: &[u64]) -> Option<Checkpoint> {
    let &[index, hash, anchor, revision, time_ms] = numbers else {
        return None;
    };
    if anchor > index || index > NUMBER_MAX || time_ms > NUMBER_MAX {
        return None;
    }
    Some(Checkpoint {
        position: Position { index, hash },
        anchor,
        revision: revision.try_into().ok()?,
        time_ms,
    })
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format_end = |end: &Checkpoint| {
            let Position { index, hash } = end.position;
            let anchor = end.anchor;
            let revision = end.revision;
            let time_ms = end.time_ms;
            format!("{index:016x}-{hash:016x}-{anchor:x}-{revision:x}-{time_ms:x}")
        };
        match self {
            Self::Segment(SegmentName { from, end, .. }) => {
                let first = from.index + 1;
                let hash = from.hash;
                write!(f, "{first:016x}-{hash:016x}-{}.zst", format_end(end))?;
            }
            Self::Base(base) => {
                let previous = base.previous;
                let log_end = base.log_end;
                write!(
                    f,
                    "{}-{previous:x}-{log_end:x}.db.zst",
                    format_end(&base.end)
                )?;
            }
            Self::Oldest(index, _) => write!(f, "{index:016x}.oldest")?,
            Self::Note(note) => note.fmt(f)?,
        }
        if self.is_encrypted() {
            f.write_str(ENCRYPTED_SUFFIX)?;
        }
        Ok(())
    }
}

impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl FromStr for TimelineId {
    type Err = ();

    /// Parses 16 hexadecimal digits in lower case.
    fn from_str(text: &str) -> Result<Self, ()> {
        let id = u64::from_str_radix(text, 16).map(Self).map_err(drop)?;
        (id.to_string() == text).then_some(id).ok_or(())
    }
}
