//! Logs panics.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::thread;

use crate::caller::Caller;
use crate::logger::WRITER_THREAD;
use crate::{Level, Logger};

/// Logs every panic of the process, and waits until the line is written, because the process may abort after the panic.
pub(crate) fn install(logger: Logger) {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        if thread::current().name() == Some(WRITER_THREAD) {
            // The writer thread cannot log its own panic.
            default_hook(info);
            return;
        }
        write(&logger, info);
        // If the line was not written in time, the default hook prints the panic directly.
        if !logger.flush() {
            default_hook(info);
        }
    }));
}

/// Queues a line about a panic, with its thread, its location, and a stack trace if those are enabled.
fn write(logger: &Logger, info: &PanicHookInfo<'_>) {
    let mut fields = logger.fields();
    fields.text("thread", thread::current().name().unwrap_or("unnamed"));
    let trace = Backtrace::capture();
    if trace.status() == BacktraceStatus::Captured {
        fields.display("stacktrace", format_args!("{trace}"));
    }
    let caller = info
        .location()
        .map_or(Caller::new("", 0), |at| Caller::new(at.file(), at.line()));
    let message = info
        .payload_as_str()
        .unwrap_or("panic with a non-string payload");
    logger.write_fields(Level::Panic, None, caller, message, &fields);
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;
    use crate::Options;

    const CHILD: &str = "QUORATE_TEST_PANIC";

    /// The test runs itself in another process, because panic hooks are global.
    #[test]
    fn panics_become_lines() {
        if std::env::var_os(CHILD).is_some() {
            install(Logger::start(&Options::default()).unwrap());
            let thread = thread::Builder::new().name("engine".to_owned());
            assert!(
                thread
                    .spawn(|| panic!("broken {}", "promise"))
                    .unwrap()
                    .join()
                    .is_err()
            );
            return;
        }
        let output = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "panics::tests::panics_become_lines",
                "--nocapture",
            ])
            .env(CHILD, "1")
            .output()
            .unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        let line: serde_json::Value = serde_json::from_str(
            text.lines()
                .find(|line| line.starts_with('{'))
                .expect("a line"),
        )
        .unwrap();
        assert_eq!(
            (&line["level"], &line["msg"]),
            (&"panic".into(), &"broken promise".into())
        );
        assert_eq!(line["thread"], "engine");
        assert!(
            line["caller"]
                .as_str()
                .unwrap()
                .starts_with("log/panics.rs:"),
            "{line}"
        );
    }
}
