//! Former names of public items, for programs that still use them.

use crate::TextEncoder;

impl TextEncoder {
    /// Former name of [`etcd_metric`](Self::etcd_metric).
    ///
    /// # Panics
    ///
    /// If etcd has no such metric.
    #[doc(hidden)]
    #[deprecated(note = "renamed to `etcd_metric`")]
    pub fn known(&mut self, name: &str) -> &mut Self {
        self.etcd_metric(name)
    }
}
