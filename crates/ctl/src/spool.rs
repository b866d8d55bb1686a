//! Temporary data that stays in memory while it is small, so that a read-only container needs no writable directory for it.

use std::io;

use tempfile::SpooledTempFile;

use crate::failure::Failure;

const MEMORY_BYTES_MAX: usize = 8 << 20;

pub(crate) fn new() -> SpooledTempFile {
    SpooledTempFile::new(MEMORY_BYTES_MAX)
}

#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
pub(crate) fn failed(error: io::Error) -> Failure {
    let dir = std::env::temp_dir();
    Failure::error(format!(
        "cannot use a temporary file in {}: {error}. Set TMPDIR to a writable directory with free space",
        dir.display()
    ))
}
