//! Former names of public items, for programs that still use them.
use std::time::Duration;

use crate::Throttle;

impl Throttle {
    /// Former name of [`delay_after`](Self::delay_after).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `delay_after`")]
    pub fn pause(&mut self, worked: Duration) -> Duration {
        self.delay_after(worked)
    }

    /// Former name of [`check_member_idle`](Self::check_member_idle).
    #[doc(hidden)]
    #[deprecated(note = "renamed to `check_member_idle`")]
    pub fn is_member_idle(&mut self) -> bool {
        self.check_member_idle()
    }
}
