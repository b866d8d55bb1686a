//! Errors of the archive.
use std::io;

use quorate_core::{ApplyError, ImageError};

use crate::{Name, SourceError, StoreError, Timeline, TimelineId};

/// Reason why the archive cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The store cannot be reached, or refuses.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// An object cannot be used.
    #[error("object {name} {fault}")]
    Object {
        /// Its name in the store.
        name: String,
        /// The reason.
        fault: Fault,
    },
    /// No segment has these entries, although later ones exist.
    #[error(
        "the segment {}/log/{first:016x}-* is missing: no object contains entries {first} to {last}",
        timeline.dir()
    )]
    MissingEntries {
        /// Timeline that lacks them.
        timeline: Timeline,
        /// Index of the first one.
        first: u64,
        /// Index of the last one.
        last: u64,
    },
    /// A base is missing that other objects need or name. The text is the pattern of its name.
    #[error("the base snapshot {0} is missing, or its upload has not finished")]
    MissingBase(String),
    /// The archive has no base.
    #[error("the archive is empty")]
    Empty,
    /// The archive has no such timeline.
    #[error("the archive has no timeline {0} that can be restored")]
    NoTimeline(TimelineId),
    /// No history has the requested revision or time.
    #[error("the archive does not cover that time or revision")]
    NotCovered,
    /// The entries around the requested time were archived by a member that has not applied them in time.
    #[error(
        "that time corresponds to one of the revisions {first} to {last}; the member that archived them was lagging or restarting, or its clock jumped"
    )]
    TimeUnknown {
        /// Lowest possible revision.
        first: i64,
        /// Highest possible revision.
        last: i64,
    },
    /// Several histories have the requested moment. The texts are their selectors.
    #[error("several timelines have that moment: {}", .0.join(", "))]
    Ambiguous(Vec<String>),
    /// The entries of a segment cannot be applied, or have another effect than on their writer.
    #[error("cannot replay {name}: {source}")]
    Replay {
        /// Name of the segment.
        name: String,
        /// Error of the applier.
        source: ApplyError,
    },
    /// An image cannot be read or written.
    #[error("{0}")]
    Image(#[from] ImageError),
    /// A local file cannot be written.
    #[error("cannot write a local file: {0}")]
    Local(#[source] io::Error),
    /// The caller has ended a replay.
    #[error("the restore was canceled")]
    GivenUp,
    /// The member cannot give its entries or its state.
    #[error("{0}")]
    Source(#[from] SourceError),
}

/// Reason why an object cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It was listed, and is gone.
    #[error("is missing")]
    Missing,
    /// It ends too early.
    #[error("is truncated")]
    Cut,
    /// Its bytes are not those that were written.
    #[error("is damaged: {0}")]
    Changed(String),
    /// It was written under this other name.
    #[error("is swapped: it contains the data of {0:?}")]
    Swapped(String),
    /// It has this version of the format.
    #[error("is damaged, or uses format {0} from a newer release")]
    Newer(u32),
    /// It is encrypted with the key of this id, which the reader lacks.
    #[error("is encrypted with the key {0:016x}, which is not in the key file")]
    UnknownKey(u64),
    /// It is encrypted, and the reader has no keys.
    #[error("is encrypted; specify the key file")]
    NoKeys,
    /// It is not encrypted, and the reader has keys. Anybody with access to the store could have written it.
    #[error("is not encrypted, so it cannot be authenticated; omit the key file to read it")]
    NotEncrypted,
    /// The state in this base is not the result of the entries before it, in this part.
    #[error("differs from the replay of the entries before it: {0}")]
    Differs(String),
    /// It is a base with the state of a member that was later found to differ from the others.
    #[error("is suspect: the member that wrote it was later found to have diverged")]
    Suspect,
    /// It is a base whose state a salvage has replaced before the requested moment.
    #[error("predates a salvage, which changed the data")]
    BeforeSalvage,
    /// It is a base that, with the entries after it, has other keys at this revision than a running member.
    #[error("and the entries after it do not match this member's HashKV at revision {0}")]
    NotTheClusters(i64),
}

impl Error {
    /// Returns true if the error concerns one object, so that others may still be sound.
    pub fn is_of_object(&self) -> bool {
        matches!(self, Self::Object { .. } | Self::Replay { .. })
    }

    /// Returns true if the error concerns the object with this name in the store.
    pub(crate) fn is_about(&self, path: &str) -> bool {
        matches!(self, Self::Object { name, .. } | Self::Replay { name, .. } if name == path)
    }

    /// Returns the object of a timeline that the error is about.
    pub(crate) fn object_in(&self, timeline: Timeline) -> Option<Name> {
        let (Self::Object { name: path, .. } | Self::Replay { name: path, .. }) = self else {
            return None;
        };
        let name = Name::parse(path.rsplit('/').next()?)?;
        (timeline.path(name) == *path).then_some(name)
    }

    /// Converts an error of reading the object `name`. The `io::Error` may wrap a [`StoreError`] or a [`Fault`].
    /// Any other I/O error counts as damage of the object.
    pub(crate) fn of_read(name: &str, error: io::Error) -> Self {
        let error = match error.downcast::<StoreError>() {
            Ok(StoreError::NotFound) => return Fault::Missing.of(name),
            Ok(store_error) => return store_error.into(),
            Err(error) => error,
        };
        if error.kind() == io::ErrorKind::UnexpectedEof {
            return Fault::Cut.of(name);
        }
        let fault = match error.downcast::<Fault>() {
            Ok(fault) => fault,
            Err(error) => Fault::Changed(error.to_string()),
        };
        fault.of(name)
    }
}

/// Turns an error that concerns only one object (it is missing, damaged or unusable) into `None`.
pub(crate) fn if_intact<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if error.is_of_object() => Ok(None),
        Err(Error::MissingEntries { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl Fault {
    /// Returns the fault of an object that has another size than it was stored with.
    pub(crate) fn of_size(found_bytes: u64, stored_bytes: u64) -> Self {
        if found_bytes < stored_bytes {
            Self::Cut
        } else {
            Self::changed("it is larger than when it was stored")
        }
    }

    pub(crate) fn changed(what: &str) -> Self {
        Self::Changed(what.to_owned())
    }

    pub(crate) fn of(self, name: &str) -> Error {
        Error::Object {
            name: name.to_owned(),
            fault: self,
        }
    }
}

impl From<Fault> for io::Error {
    fn from(fault: Fault) -> Self {
        Self::other(fault)
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        Self::other(error)
    }
}
