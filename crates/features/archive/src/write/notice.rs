//! Events of the writer.
use crate::{BaseName, Checkpoint, Error, Timeline};

/// Event for the operator.
#[derive(Debug)]
pub enum Notice {
    /// The member appends to a timeline after this entry.
    Continued(Timeline, Checkpoint),
    /// The log no longer has the last entry of a timeline, so a new timeline begins after a gap.
    Unproved(Timeline, Checkpoint),
    /// A base is stored.
    Base(Timeline, BaseName),
    /// So many objects have expired, and are deleted.
    Deleted(usize),
    /// Expired objects cannot be deleted.
    NotDeleted(Error),
    /// The newest moment cannot be restored from the timeline, for this reason. A base follows.
    Broken(Timeline, String),
    /// The member does not go on with the timeline, for this reason.
    Left(Timeline, &'static str),
    /// A request or a base has failed. It will be repeated.
    Failed(Error),
}
