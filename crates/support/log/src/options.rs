//! Options of the log.

use std::path::PathBuf;

use crate::{Level, Rotation};

/// Options of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Options {
    /// Lowest level that is logged.
    pub level: Level,
    /// Format of the lines.
    pub format: Format,
    /// Outputs, without duplicates. Nothing is logged if there are none.
    pub outputs: Vec<Output>,
}

impl Default for Options {
    /// Returns options for JSON lines of level `info` and above on the standard error.
    fn default() -> Options {
        Options {
            level: Level::Info,
            format: Format::Json,
            outputs: vec![Output::Stderr],
        }
    }
}

/// Further options of the outputs, for [`Logger::start_with`](crate::Logger::start_with).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OutputOptions {
    /// Socket of the journal of systemd. With one, [`Options::outputs`] get only the lines that it does not take.
    pub journal: Option<PathBuf>,
    /// True if rotated files are compressed with gzip.
    pub compresses_backups: bool,
    /// True if the names of rotated files have the local time, and not UTC.
    pub uses_local_time: bool,
}

/// Format of the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// One JSON object per line.
    Json,
    /// Columns separated by tabs, for people.
    Console,
}

/// Output of log lines.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Output {
    /// The standard error.
    Stderr,
    /// The standard output.
    Stdout,
    /// A file. Lines are appended to it, and it is created if it is missing.
    File(PathBuf),
    /// A file that is rotated when it has reached its largest size.
    Rotating(PathBuf, Rotation),
}
