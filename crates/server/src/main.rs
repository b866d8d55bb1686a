//! The server binary.
use std::process::ExitCode;

mod allocator;

use quorate_server::config::{self, Loaded};
use quorate_server::log::{Level, Logger, Options, Output, Record};

/// Variable with another socket of the journal than the usual one.
const JOURNAL_SOCKET_VARIABLE: &str = "QUORATE_JOURNAL_SOCKET";

/// Runs a proxy if the arguments name one. Otherwise loads the configuration, starts the log, and runs a member.
fn main() -> ExitCode {
    allocator::disable_huge_pages();
    // The allocator is configured again below, once the memory limit is known.
    #[cfg(feature = "allocator")]
    allocator::configure(u64::MAX);
    quorate_dns::use_builtin_lookups();
    let args = std::env::args_os().skip(1);
    let args: Vec<String> = args.map(|arg| arg.to_string_lossy().into_owned()).collect();
    if let Some(code) = quorate_server::run_proxy(&args, abort_on_panic) {
        return code;
    }
    let (config, notices) = match config::load(std::env::args_os(), std::env::vars_os()) {
        Loaded::Start { config, notices } => (config, notices),
        Loaded::Exit(exit) => return exit.run(),
    };
    #[cfg(feature = "allocator")]
    allocator::configure(config::Resources::detect(&config).memory_bytes);
    let mut outputs = config.observability.log_outputs.clone();
    if let Some(journal) = &mut outputs.journal
        && let Some(other_socket) = std::env::var_os(JOURNAL_SOCKET_VARIABLE)
    {
        *journal = other_socket.into();
    }
    let mut options = config.log.clone();
    // `--check` changes no files, and its user may not be the one that will own the log.
    if config.healing.checks {
        options.outputs = vec![Output::Stderr];
    }
    let logger = match Logger::start_with(&options, &outputs) {
        Ok(logger) => logger,
        Err(error) => {
            // The configured log cannot be opened, so the error goes to a default one.
            let line = Record::new(Level::Warn, "failed to verify flags").error(&error);
            Logger::write_once(&Options::default(), &[line]);
            return ExitCode::from(1);
        }
    };
    logger.install();
    abort_on_panic();
    notices.iter().for_each(|notice| logger.write(notice));
    quorate_server::run(&config, &logger)
}

/// Aborts the process when a thread panics. A member that has lost one of its threads must not continue.
fn abort_on_panic() {
    let log = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        log(info);
        std::process::abort();
    }));
}
