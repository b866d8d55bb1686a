//! Opens a log that may not exist yet.

use crate::{Error, Identity, Options, Recovered, Wal};
use quorate_disk::Disk;
use std::path::Path;
use std::sync::Arc;

impl Wal {
    /// Opens the log of `identity` as [`Wal::open`] does, after it has created an empty one if there is none.
    ///
    /// A member of a cluster must not use this: it cannot tell a lost log from a first start.
    ///
    /// # Errors
    /// Those of [`Wal::create`] and [`Wal::open`].
    pub fn open_or_create(
        disk: Arc<dyn Disk>,
        dir: &Path,
        identity: Identity,
        mut options: Options,
    ) -> Result<(Wal, Recovered), Error> {
        options.identity = Some(identity);
        if !Wal::exists(&*disk, dir)? {
            Wal::create(Arc::clone(&disk), dir, identity, options.clone())?;
        }
        Wal::open(disk, dir, options)
    }
}
