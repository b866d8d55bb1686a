//! Release of the space of a removed file in steps. Closing it would free all blocks at once, which delays the syncs of other files.
use std::time::Duration;

use crate::File;

/// Bytes that one step cuts off.
pub const STEP_BYTES: u64 = 4 << 20;
/// Pause between two steps. The file system may report freed blocks to the device later, and syncs wait behind these reports. So
/// neither the duration of a step nor that of the next writes shows how fast is too fast.
pub const STEP_PAUSE: Duration = Duration::from_millis(15);

/// Returns true if the file is known to have no name, and no other reader such as a backup job.
pub fn may_shorten(file: &dyn File) -> bool {
    file.is_removed().unwrap_or(false) && !file.has_other_handles().unwrap_or(true)
}

/// Cuts off one step. Returns false if less is left or that fails; closing the file then frees the rest.
pub fn shorten(file: &dyn File) -> bool {
    let len = file.len().ok().and_then(|len| len.checked_sub(STEP_BYTES));
    len.is_some_and(|len| file.set_len(len).is_ok())
}
