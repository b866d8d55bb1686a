//! Former names of public items, for programs that still use them.

use crate::Record;

impl Record {
    /// Former name of [`bool`](Self::bool).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `bool`")]
    pub fn switch(self, key: &'static str, value: bool) -> Record {
        self.bool(key, value)
    }
}
