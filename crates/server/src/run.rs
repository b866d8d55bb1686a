//! Runs a member in a process of its own, with the signals, limits and service manager of that process.
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::thread;

use quorate_node::ExitReason;
use quorate_node::start::platform_check;
use quorate_proto::TXN_STACK_BYTES;

use crate::config::Config;
use crate::connection_limits::raise_open_file_limit;
use crate::error::StartError;
use crate::lifetime::{self, Program, Stage};
use crate::log::{Level, Logger, Record};
use crate::member::{Host, MainEvent};
use crate::process::sd_notify::{self, StartProgress};
use crate::process::{memory_lock, signals};
use crate::{check, startup_log};

/// Runs a member until it is stopped or cannot continue.
///
/// Returns the exit code of the process: 0 after the member's removal, 1 if it did not start or has failed. After a stop by
/// a signal it ends the process by that signal, or returns 0 if the process has PID 1. With `--check` it only prints how the
/// member would start.
pub fn run(config: &Config, logger: &Logger) -> ExitCode {
    if config.healing.checks {
        let code = on_large_stack(|| Ok(check::run(config, logger)));
        logger.flush();
        return code.unwrap_or(ExitCode::from(1));
    }
    let started = platform_check::check(config)
        .map_err(StartError::Setup)
        .and_then(|()| Ok(quorate_node::inspect_data_dir(&config.data_dir, logger)?))
        .and_then(|()| on_large_stack(|| start(config, logger)));
    let code = match started {
        Ok(code) => {
            startup_log::log_closing(config, logger, "closed etcd server");
            code
        }
        Err(error) => {
            logger.write(
                &Record::new(Level::Fatal, error.log_message()).text("error", error.to_string()),
            );
            ExitCode::from(1)
        }
    };
    logger.flush();
    if code == ExitCode::SUCCESS {
        signals::exit_by_received_signal();
    }
    code
}

/// Runs `work` on a thread with a large stack, and waits for it. Entries of the log are applied
/// there, and the process' first thread has too small a stack for the deepest transactions.
fn on_large_stack(
    work: impl FnOnce() -> Result<ExitCode, StartError> + Send,
) -> Result<ExitCode, StartError> {
    thread::scope(|scope| {
        thread::Builder::new()
            .name("start".to_owned())
            .stack_size(TXN_STACK_BYTES)
            .spawn_scoped(scope, work)
            .map_err(StartError::Thread)?
            .join()
            .unwrap_or_else(|_| Err(StartError::Panic))
    })
}

/// Prepares the process, runs the member until it ends, and returns the exit code. An error means that it did not
/// start.
fn start(config: &Config, logger: &Logger) -> Result<ExitCode, StartError> {
    if config.memory_mlock {
        memory_lock::lock_process().map_err(StartError::Setup)?;
    }
    if cfg!(debug_assertions) {
        tracing::info!(
            "this is a debug build, which is several times slower; build with --release to serve or measure"
        );
    }
    raise_open_file_limit();
    quorate_dns::keep_lookup_thread().map_err(StartError::Thread)?;
    #[cfg(feature = "profiler")]
    crate::observability::start_heap_sampling(config);
    let mut start_progress = StartProgress::report();
    let (events, event_receiver) = channel();
    let signal_events = events.clone();
    signals::watch(logger, move || drop(signal_events.send(MainEvent::Stop)))
        .map_err(StartError::Signals)?;
    let mut has_run = false;
    let mut on_stage = |stage: Stage<'_>| {
        match stage {
            Stage::Started(ports) => {
                // Until here a signal ends the process at once: this thread may be busy for seconds, and no client was served.
                signals::set_started(true);
                let is_first_run = !has_run;
                has_run = true;
                if is_first_run && config.memory_mlock {
                    memory_lock::lock_database(quorate_core::backend_path(&ports.config.data_dir))
                        .map_err(StartError::Thread)?;
                }
            }
            Stage::Ready => {
                drop(start_progress.take());
                sd_notify::notify_systemd();
            }
            Stage::Interrupted => signals::set_started(false),
        }
        Ok(())
    };
    let mut program = Program {
        host: Host::Own,
        logger,
        events,
        event_receiver: &event_receiver,
        on_stage: &mut on_stage,
    };
    Ok(match lifetime::run(config.clone(), &mut program)? {
        ExitReason::Stopped | ExitReason::Removed => ExitCode::SUCCESS,
        ExitReason::Fatal(_) => ExitCode::from(1),
    })
}
