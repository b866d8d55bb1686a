//! Former names of public items, for programs that still use them.

use bytes::Bytes;
use quorate_proto::LeaseId;

use crate::Lessor;

impl Lessor {
    /// Former name of [`keys_in_attach_order`](Self::keys_in_attach_order).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `keys_in_attach_order`")]
    pub fn keys_as_attached(&self, id: LeaseId) -> Option<Vec<Bytes>> {
        self.keys_in_attach_order(id)
    }
}
