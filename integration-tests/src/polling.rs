//! Waits for conditions.

use std::thread;
use std::time::{Duration, Instant};

use crate::failure::{Failure, Outcome};

/// Time after which a test gives up.
const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(50);

/// Repeats an attempt until it succeeds, or the time is over.
///
/// # Errors
/// The failure of the last attempt.
pub fn retry<T>(limit: Duration, mut attempt: impl FnMut() -> Outcome<T>) -> Outcome<T> {
    let deadline = Instant::now() + limit;
    loop {
        match attempt() {
            Err(_) if Instant::now() < deadline => thread::sleep(INTERVAL),
            outcome => return outcome,
        }
    }
}

/// Repeats an attempt until it succeeds.
///
/// # Panics
/// It still fails after a minute.
#[track_caller]
pub fn eventually<T>(what: &str, attempt: impl FnMut() -> Outcome<T>) -> T {
    match retry(TIMEOUT, attempt) {
        Ok(done) => done,
        Err(failure) => panic!("{what}: {failure}"),
    }
}

/// Waits as [`eventually`] does until a condition holds.
#[track_caller]
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    eventually(what, || {
        holds()
            .then_some(())
            .ok_or_else(|| Failure::new("never true"))
    });
}

/// Waits as [`eventually`] does until a text, such as a log, contains `part`. A failure prints the text.
#[track_caller]
pub fn wait_for(part: &str, mut text: impl FnMut() -> String) {
    eventually(part, || match text() {
        text if text.contains(part) => Ok(()),
        text => Err(Failure::new(text)),
    });
}
