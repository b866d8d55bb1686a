//! The log: lines in zap's format, written by a separate thread.
//!
//! **This crate is offered** only as `quorate_server::log`.
//!
//! The thread that logs a line builds it and puts it into a bounded queue. A writer thread writes the queued lines,
//! with one call per output. Logging never waits. If the queue is full, lines are dropped, and the writer reports how
//! many. Equal messages are sampled as in zap. The queue holds up to 8,192 lines and 8 MiB.
//!
//! There are two interfaces: the macros of `tracing`, and [`Record`] for lines with lists or with more fields than a
//! macro accepts.
//!
//! ```
//! use quorate_log::{Level, Logger, Options, Record};
//!
//! let logger = Logger::start(&Options::default()).expect("the standard error can be opened");
//! logger.write(&Record::new(Level::Info, "configuring client listeners").list("listen-client-urls", ["http://a:1"]));
//! assert!(logger.flush());
//! ```

mod caller;
mod encode;
mod journal;
mod level;
mod local_time;
mod logger;
mod options;
mod panics;
mod record;
mod redact;
mod rotated_files;
mod rotation;
mod sampler;
mod subscriber;

pub use journal::JOURNAL_SOCKET;
pub use level::Level;
pub use logger::{Logger, QUEUE_BYTES_MAX, QUEUE_LINES_MAX};
pub use options::{Format, Options, Output, OutputOptions};
pub use record::Record;
pub use redact::{HIDDEN, without_credentials};
pub use rotation::{RotatingFile, Rotation};
