//! Former names of public items, for programs that still use them. An enum is exported a second time, because its variants
//! cannot be imported through a type alias.

use quorate_proto::MemberId;

use crate::{BoxFuture, Transport};

/// Former name of [`OpenedSnapshot`](crate::OpenedSnapshot).
#[doc(hidden)]
pub use crate::OpenedSnapshot as OpenedImage;
/// Former name of [`RejectReason`](crate::RejectReason).
#[doc(hidden)]
pub use crate::RejectReason as Refusal;
/// Former name of [`SnapshotFile`](crate::SnapshotFile).
#[doc(hidden)]
pub use crate::SnapshotFile as ImageFile;
/// Former name of [`SnapshotFormat`](crate::SnapshotFormat).
#[doc(hidden)]
pub use crate::SnapshotFormat as SnapshotForm;
/// Former name of [`SnapshotSource`](crate::SnapshotSource).
#[doc(hidden)]
pub use crate::SnapshotSource as ImageSource;
/// Former name of [`SnapshotStore`](crate::SnapshotStore).
#[doc(hidden)]
pub use crate::SnapshotStore as ImageStore;

/// Former name of [`BoxFuture`].
#[doc(hidden)]
#[deprecated(note = "renamed to `BoxFuture`")]
pub type Answer<T> = BoxFuture<T>;

impl Transport {
    /// Former name of [`is_quorate`](Self::is_quorate).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `is_quorate`")]
    #[must_use]
    pub fn is_kindred(&self, id: MemberId) -> bool {
        self.is_quorate(id)
    }
}
