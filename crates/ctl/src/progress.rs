//! The line on a terminal that shows how far a long command is.

use std::time::{Duration, Instant};

use crate::terminal::show_progress;

const INTERVAL: Duration = Duration::from_millis(200);

/// A line of progress, which is removed when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    shown_at: Option<Instant>,
}

impl Progress {
    /// Replaces the line, unless it is newer than [`INTERVAL`].
    pub(crate) fn show(&mut self, text: impl FnOnce() -> String) {
        if self.shown_at.is_none_or(|at| at.elapsed() >= INTERVAL) {
            self.shown_at = Some(Instant::now());
            show_progress(&text());
        }
    }

    /// Removes the line, so that other output can follow.
    pub(crate) fn end(&mut self) {
        if self.shown_at.take().is_some() {
            show_progress("");
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.end();
    }
}
