//! Changes of the thresholds of an open backend.

use super::Backend;
use crate::thresholds::Thresholds;

impl Backend {
    /// Sets the thresholds of later reads, writes and memtables.
    pub fn set_thresholds(&self, thresholds: Thresholds) {
        let writer = self.shared.writer.lock();
        writer.file.pages().set_thresholds(thresholds);
    }
}
