//! Changes of the thresholds of an open backend.

use super::Backend;
use crate::thresholds::Thresholds;

impl Backend {
    /// Sets the size in bytes from which on values are stored apart from their keys, in later writes. The default is 512.
    pub fn set_large_value_bytes(&self, bytes: usize) {
        let mut thresholds = self.shared.snapshot().file().pages().thresholds();
        thresholds.large_value_bytes = bytes;
        self.set_thresholds(thresholds);
    }

    /// Sets the thresholds of later reads, writes and memtables.
    #[doc(hidden)]
    pub fn set_thresholds(&self, thresholds: Thresholds) {
        let writer = self.shared.writer.lock();
        writer.file.pages().set_thresholds(thresholds);
    }
}
