//! The commands `gateway` and `grpc-proxy`.
use std::io::{self, Write as _};
use std::process::ExitCode;

use quorate_proxy::{Command, Parsed};

use crate::log::{Logger, Options};
use crate::{sd_notify, signals};

/// Runs a proxy if the arguments after the name of the program ask for one; otherwise returns `None`. Calls `on_log_start` once
/// the log is installed. A signal ends the process at once, as in etcd: a proxy has nothing to save.
pub fn run_proxy(args: &[String], on_log_start: impl FnOnce()) -> Option<ExitCode> {
    let result = Command::parse(args)?.and_then(|parsed| match parsed {
        Parsed::Start(command) => start(command, on_log_start),
        Parsed::Help(text) => io::stdout()
            .write_all(text.as_bytes())
            .map_err(|error| error.to_string()),
    });
    let Err(reason) = result else {
        return Some(ExitCode::SUCCESS);
    };
    // There is no other place to report a failure of this write.
    let _ = writeln!(io::stderr(), "{reason}");
    Some(ExitCode::FAILURE)
}

/// Starts the log and runs the proxy. Returns only with an error.
fn start(command: Command, on_log_start: impl FnOnce()) -> Result<(), String> {
    let options = Options {
        level: command.log_level(),
        ..Options::default()
    };
    let logger = Logger::start(&options).map_err(|error| error.to_string())?;
    logger.install();
    on_log_start();
    signals::watch(&logger, || {}).map_err(|error| error.to_string())?;
    let Err(reason) = command.run(&logger, sd_notify::notify_systemd);
    logger.flush();
    Err(reason)
}
