//! Runs a member in a process of its own, with the signals, limits and service manager of that process.
use std::process::ExitCode;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Instant;

use quorate_node::rejoin::RejoinError;
use quorate_node::{ExitReason, StartError as NodeError};
use quorate_proto::TXN_STACK_BYTES;

use crate::config::Config;
use crate::connection_limits::raise_open_file_limit;
use crate::error::StartError;
use crate::log::{Level, Logger, Record};
use crate::member::{Host, MainEvent, RunningMember};
use crate::remedy::Remedy;
use crate::sd_notify::{self, StartProgress};
use crate::{memory_lock, observability, platform_check, signals, startup_log};

/// Runs a member until it is stopped or cannot continue.
///
/// Returns the exit code of the process: 0 after the member's removal, 1 if it did not start or has failed. After a stop by
/// a signal it ends the process by that signal, or returns 0 if the process has PID 1.
pub fn run(config: &Config, logger: &Logger) -> ExitCode {
    let started = platform_check::check(config)
        .map_err(StartError::Setup)
        .and_then(|()| Ok(quorate_node::inspect_data_dir(&config.data_dir, logger)?))
        .and_then(|()| start_on_large_stack(config, logger));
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

/// Runs `start` on a thread with a large stack, and waits until the member has ended. Entries of the log are applied
/// there, and the process' first thread has too small a stack for the deepest transactions.
fn start_on_large_stack(config: &Config, logger: &Logger) -> Result<ExitCode, StartError> {
    thread::scope(|scope| {
        thread::Builder::new()
            .name("start".to_owned())
            .stack_size(TXN_STACK_BYTES)
            .spawn_scoped(scope, || start(config, logger))
            .map_err(StartError::Thread)?
            .join()
            .unwrap_or_else(|_| Err(StartError::Panic))
    })
}

/// Prepares the process, runs the member until it ends, and returns the exit code. An error means that it did not
/// start.
fn start(config: &Config, logger: &Logger) -> Result<ExitCode, StartError> {
    memory_lock::lock_process(config).map_err(StartError::Setup)?;
    raise_open_file_limit();
    observability::start_heap_sampling(config);
    let mut start_progress = StartProgress::report();
    let (events, event_receiver) = channel();
    let signal_events = events.clone();
    signals::watch(logger, move || drop(signal_events.send(MainEvent::Stop)))
        .map_err(StartError::Signals)?;
    let (mut config, mut has_run, mut is_removed) = (config.clone(), false, false);
    let mut first_error = None;
    // Each further turn follows a remedy.
    loop {
        let started = Instant::now();
        let mut member =
            match RunningMember::start(config.clone(), logger, Host::Own, events.clone()) {
                Err(StartError::Node(NodeError::Rejoin(RejoinError::NotListed))) if is_removed => {
                    return Ok(ExitCode::SUCCESS);
                }
                // The cause of the rejoin has the remedies of a single member.
                Err(StartError::Node(error @ NodeError::Rejoin(RejoinError::NoPeers))) => {
                    return Err(first_error.unwrap_or(error).into());
                }
                Err(StartError::Node(error)) => {
                    let remedy = Remedy::of_start(&config, &error, has_run);
                    if remedy.is_some_and(|remedy| remedy.apply(&mut config, started)) {
                        first_error = config.healing().has_lost_data.then_some(error);
                        continue;
                    }
                    return Err(error.into());
                }
                started => started?,
            };
        // Until here a signal ends the process at once: this thread may be busy for seconds, and no client was served.
        signals::set_started(true);
        if !std::mem::replace(&mut has_run, true) {
            memory_lock::lock_database(&config).map_err(StartError::Thread)?;
        }
        let exit_reason = member.run(&event_receiver, || {
            drop(start_progress.take());
            sd_notify::notify_systemd();
        });
        let remedy = member.remedy(&exit_reason);
        signals::set_started(remedy.is_none());
        let Some(remedy) = remedy.filter(|_| !signals::has_received()) else {
            member.abandon();
            return Ok(match exit_reason {
                ExitReason::Stopped | ExitReason::Removed => ExitCode::SUCCESS,
                ExitReason::Fatal(_) => ExitCode::from(1),
            });
        };
        drop(member);
        is_removed = matches!(exit_reason, ExitReason::Removed);
        config.set_lost_data(false);
        event_receiver.try_iter().for_each(drop);
        // Its cluster may have grown since.
        config.force_new_cluster = false;
        if !remedy.apply(&mut config, started) {
            return Ok(ExitCode::from(1));
        }
    }
}
