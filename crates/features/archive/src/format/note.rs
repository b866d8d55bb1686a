//! Notes: empty objects whose names record what a writer knows of its timeline. Earlier releases ignore them.
use std::fmt;

use super::TimelineId;

/// A note in a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The timeline comes from there.
    Descent(Descent),
    /// Its cluster still ran when this later timeline existed.
    Seen(TimelineId),
    /// It has the same history as this other timeline, which ended at this index.
    Covers(TimelineId, u64),
    /// A client has put a key after this time, in milliseconds since 1970.
    Written(u64),
    /// Its writer was stopped after the entry with this index, and no other one has gone on.
    Stopped(u64),
    /// The base with this index and time is from a member that was later found to differ from the others.
    Suspect(u64, u64),
    /// The base with this index and time was read back whole, and had this size in bytes.
    Verified(u64, u64, u64),
    /// A rehearsal has succeeded.
    Rehearsed(Rehearsed),
    /// Its writer is a shadow of the cluster with this id, so it has that cluster's revisions.
    Shadows(u64),
    /// The cluster with this id has another history than this timeline, and than the earlier ones of its writer.
    Parted(u64),
}

/// The source of a timeline's first state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Descent {
    /// The first timeline of all that come from the same data.
    pub family: TimelineId,
    /// The timeline whose writes it has, with the highest revision of these.
    pub parent: Option<(TimelineId, i64)>,
    /// Revision at which its cluster was founded or restored; 0 if that is unknown.
    pub origin_revision: i64,
    /// Id of a branch of its cluster's [lineage](quorate_core::Lineage); 0 if none is known.
    pub branch: u64,
}

/// A restore that had the cluster's hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rehearsed {
    /// Time of its end, in milliseconds since 1970.
    pub time_ms: u64,
    /// Its duration, in milliseconds.
    pub took_ms: u64,
    /// Revision that was compared.
    pub revision: i64,
}

impl Note {
    /// Builds a note from the suffix and the numbers of its name. Returns `None` if they fit no kind of note.
    pub(super) fn parse(kind: &str, numbers: &[u64]) -> Option<Self> {
        let revision = |number: u64| i64::try_from(number).ok();
        Some(match (kind, numbers) {
            ("descent", &[family, parent_id, parent_revision, origin_revision, branch]) => {
                let parent = (TimelineId(parent_id), revision(parent_revision)?);
                let has_parent = parent_id > 0;
                Self::Descent(Descent {
                    family: TimelineId(family),
                    parent: has_parent.then_some(parent),
                    origin_revision: revision(origin_revision)?,
                    branch,
                })
            }
            ("seen", &[id]) => Self::Seen(TimelineId(id)),
            ("covers", &[id, index]) => Self::Covers(TimelineId(id), index),
            ("shadows", &[id]) => Self::Shadows(id),
            ("parted", &[id]) => Self::Parted(id),
            ("written", &[time_ms]) => Self::Written(time_ms),
            ("stopped", &[index]) => Self::Stopped(index),
            ("suspect", &[index, time_ms]) => Self::Suspect(index, time_ms),
            ("verified", &[index, time_ms, bytes]) => Self::Verified(index, time_ms, bytes),
            ("rehearsed", &[time_ms, took_ms, compared]) => Self::Rehearsed(Rehearsed {
                time_ms,
                took_ms,
                revision: revision(compared)?,
            }),
            _ => return None,
        })
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Descent(descent) => {
                let (parent, revision) = descent.parent.unwrap_or((TimelineId(0), 0));
                let family = descent.family;
                let origin = descent.origin_revision;
                let branch = descent.branch;
                write!(
                    f,
                    "{family}-{parent}-{revision:x}-{origin:x}-{branch:x}.descent"
                )
            }
            Self::Seen(id) => write!(f, "{id}.seen"),
            Self::Covers(id, index) => write!(f, "{id}-{index:x}.covers"),
            Self::Shadows(id) => write!(f, "{id:016x}.shadows"),
            Self::Parted(id) => write!(f, "{id:016x}.parted"),
            Self::Written(time_ms) => write!(f, "{time_ms:016x}.written"),
            Self::Stopped(index) => write!(f, "{index:016x}.stopped"),
            Self::Suspect(index, time_ms) => write!(f, "{index:016x}-{time_ms:x}.suspect"),
            Self::Verified(index, time_ms, bytes) => {
                write!(f, "{index:016x}-{time_ms:x}-{bytes:x}.verified")
            }
            Self::Rehearsed(done) => {
                let time_ms = done.time_ms;
                let took_ms = done.took_ms;
                let revision = done.revision;
                write!(f, "{time_ms:016x}-{took_ms:x}-{revision:x}.rehearsed")
            }
        }
    }
}
