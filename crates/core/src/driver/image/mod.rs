//! Database snapshots, written and read. Backups, restores and snapshots between members use them.
//!
//! [`BboltEncoder`] encodes all tables as etcd's database image, in bounded memory. [`import_image`] fills a new
//! backend from an image, and [`restore_backup`] creates a data directory from one. Between two Quorate members, a
//! snapshot consists of rows: [`RowEncoder`], [`BulkLoad`]. [`received`] has all files of a received snapshot.

mod check;
mod error;
mod export;
mod import;
mod new_history_marker;
mod received;
mod restore;
mod row_format;
mod row_source;

pub use check::{SnapshotInfo, check_image, check_image_with};
pub use error::ImageError;
pub use export::{BboltEncoder, BboltSizer};
pub use import::{BatchPipeline, Import, Sequential, import_image};
pub use new_history_marker::{
    has_new_history, mark_new_history, new_history_path, unmark_new_history,
};
pub use received::{
    BulkLoad, IncomingImage, ROWS_SUFFIX, image_file, install_image, install_rows,
    is_received_file, rename_received, rename_received_for_removal, rows_file,
};
pub use restore::{
    BACKEND_FILE, InitialMember, RESTORING, RestoreConfig, Restored, backend_path, bump_revision,
    import_copy, restore_backup,
};
pub use row_format::{RowDecoder, RowEncoder, RowSnapshotInfo};

#[cfg(test)]
mod row_format_tests;
#[cfg(test)]
mod tests;
