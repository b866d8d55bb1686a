//! The commands `gateway` and `grpc-proxy`.
use std::io::{self, Write as _};
use std::process::ExitCode;

#[cfg(feature = "proxies")]
use {
    crate::log::{Logger, Options},
    crate::process::{sd_notify, signals},
    quorate_proxy::{Command, Parsed},
};

/// Runs a proxy if the arguments after the name of the program ask for one; otherwise returns `None`. Calls `on_log_start` once
/// the log is installed. A signal ends the process at once, as in etcd: a proxy has nothing to save.
pub fn run_proxy(args: &[String], on_log_start: impl FnOnce()) -> Option<ExitCode> {
    let Err(reason) = run_command(args, on_log_start)? else {
        return Some(ExitCode::SUCCESS);
    };
    // There is no other place to report a failure of this write.
    let _ = writeln!(io::stderr(), "{reason}");
    Some(ExitCode::FAILURE)
}

/// Runs a proxy, or prints its help. Returns `None` if the arguments name no proxy.
#[cfg(feature = "proxies")]
fn run_command(args: &[String], on_log_start: impl FnOnce()) -> Option<Result<(), String>> {
    Some(match Command::parse(args)? {
        Ok(Parsed::Start(command)) => start(command, on_log_start),
        Ok(Parsed::Help(text)) => io::stdout()
            .write_all(text.as_bytes())
            .map_err(|error| error.to_string()),
        Err(error) => Err(error),
    })
}

#[cfg(not(feature = "proxies"))]
fn run_command(args: &[String], _: impl FnOnce()) -> Option<Result<(), String>> {
    let is_proxy = |name: &&String| matches!(name.as_str(), "gateway" | "grpc-proxy");
    Some(Err(crate::features::refusal(
        args.first().filter(is_proxy)?,
        "proxies",
    )))
}

/// Starts the log and runs the proxy. Returns only with an error.
#[cfg(feature = "proxies")]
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
