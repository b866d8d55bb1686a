//! Takes the place of the module `backup` in a build without that feature. No value of its types exists.
use quorate_insight::service::Backups;
use quorate_metrics::TextEncoder;

use crate::config::Config;
use crate::error::StartError;
use crate::extras::StartArgs;
use crate::storage::restore::Restore;

pub(crate) enum OpenArchive {}

pub(crate) enum Backup {}

impl OpenArchive {
    pub(crate) fn open(config: &Config) -> Result<Option<Self>, StartError> {
        match config.backup.as_ref() {
            Some(_) => Err(StartError::BackupLeftOut),
            None => Ok(None),
        }
    }

    pub(crate) fn start(self, _: &StartArgs<'_>) -> Result<Backup, StartError> {
        match self {}
    }
}

impl Backup {
    pub(crate) fn finish(&self) {
        match *self {}
    }

    pub(crate) fn listing(&self) -> fn() -> Result<Backups, String> {
        match *self {}
    }

    pub(crate) fn metrics(&self) -> fn(&mut TextEncoder) {
        match *self {}
    }
}

pub(crate) fn has_data(_: &Config) -> Result<bool, StartError> {
    Err(StartError::BackupLeftOut)
}

pub(crate) fn restore(
    _: &Config,
    _: &std::sync::Arc<quorate_disk::PinnedDisk>,
    _: &Restore,
    _: &dyn Fn(u64, Vec<Vec<String>>) -> bool,
) -> Result<bool, StartError> {
    Err(StartError::BackupLeftOut)
}
