//! Takes the place of the module `backup` in a build without that feature. No value of its types exists.
use quorate_core::Handles;
use quorate_insight::service::Backups;
use quorate_metrics::TextEncoder;

use crate::config::{Config, InitialClusterConfig, MemoryBudgets};
use crate::data_dir::Facts;
use crate::error::StartError;
use crate::feed::Feeds;
use crate::peers::Monitor;

pub(crate) enum OpenArchive {}

pub(crate) enum Backup {}

pub(crate) struct StartArgs<'a> {
    pub(crate) config: &'a Config,
    pub(crate) budgets: &'a MemoryBudgets,
    pub(crate) handles: &'a Handles,
    pub(crate) feeds: &'a Feeds,
    pub(crate) monitor: Monitor,
    pub(crate) is_forced: bool,
}

impl OpenArchive {
    pub(crate) fn open(config: &Config) -> Result<Option<Self>, StartError> {
        match config.backup() {
            Some(_) => Err(StartError::BackupLeftOut),
            None => Ok(None),
        }
    }

    pub(crate) fn start(self, _: StartArgs<'_>) -> Result<Backup, StartError> {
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

/// Fails. A directory needs this call without any flag if another build has not finished its restore.
pub(crate) fn restore(
    _: &Config,
    _: &Facts,
    _: Option<&InitialClusterConfig>,
    _: &dyn Fn(u64, Vec<Vec<String>>) -> bool,
) -> Result<bool, StartError> {
    Err(StartError::BackupLeftOut)
}
