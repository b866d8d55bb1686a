//! All runs of a member in one process. The node's [`Starter`] decides what follows the end of each.
use std::cell::Cell;
use std::sync::mpsc::{Receiver, Sender};

use quorate_node::start::{OpenedDir, StartContext, Starter, Stop};
use quorate_node::{ExitReason, RootUser};

use crate::config::{Config, Resources};
use crate::credentials::Credentials;
use crate::error::StartError;
use crate::log::Logger;
use crate::member::{Host, MainEvent, Prepared, RunningMember};
use crate::ports::{Ports, Starting};
use crate::{features, recovery, traces};

/// Largest `--max-request-bytes`. The log accepts larger entries than that.
const REQUEST_BYTES_MAX: usize = 256 << 20;

/// Step in the life of a member.
pub(crate) enum Stage<'a> {
    /// It has started on these ports, and does not serve yet.
    Started(&'a Ports),
    /// It serves clients.
    Ready,
    /// It has ended, and may start again.
    Interrupted,
}

/// The program around a member.
pub(crate) struct Program<'a> {
    pub(crate) host: Host,
    pub(crate) logger: &'a Logger,
    pub(crate) events: Sender<MainEvent>,
    pub(crate) event_receiver: &'a Receiver<MainEvent>,
    pub(crate) on_stage: &'a mut dyn FnMut(Stage<'_>) -> Result<(), StartError>,
}

/// Runs a member until it ends for good, and returns why. An error means that its last start has failed.
///
/// Each round of the loop opens the data directory, starts the member, and serves until it ends. Another round follows
/// if the starter can recover from that end, such as by a repair, or if the node has asked for a restart.
pub(crate) fn run(config: Config, program: &mut Program<'_>) -> Result<ExitReason, StartError> {
    let span = tracing::info_span!("start", name = config.name);
    check_settings(&config)?;
    let resources = Resources::detect(&config);
    resources.log();
    let mut ports =
        span.in_scope(|| Ports::open(config, program.logger, program.host, resources.threads))?;
    let mut starter = Starter::default();
    let mut has_run = false;
    let stop = loop {
        let starting = span.enter();
        let (dir, prepared) = match open(&mut starter, &mut ports, &resources, program)? {
            Ok(opened) => opened,
            Err(stop) => break stop,
        };
        let started = RunningMember::start(
            dir,
            prepared,
            &mut ports,
            &resources,
            program.logger,
            program.host,
            program.events.clone(),
        );
        let mut member = match started {
            Ok(member) => member,
            Err(StartError::Node(error)) => match starter.handle_failed_start(error, has_run) {
                Some(stop) => break stop,
                None => continue,
            },
            Err(error) => return Err(error),
        };
        drop(starting);
        has_run = true;
        (program.on_stage)(Stage::Started(&ports))?;
        let on_ready = || drop((program.on_stage)(Stage::Ready));
        let exit_reason = member.run(&mut ports, program.event_receiver, on_ready)?;
        if let Some(stop) = member.report_exit(&mut starter, exit_reason) {
            if program.host == Host::Own {
                // The process is about to exit, so it does not wait for the member's threads.
                member.abandon();
            }
            break stop;
        }
        (program.on_stage)(Stage::Interrupted)?;
    };
    match stop {
        Stop::Start(error) => Err(error.into()),
        Stop::Exit(ExitReason::Removed) => {
            tracing::warn!(
                "data-dir" = %ports.config.data_dir.display(),
                advice = "move it aside instead of deleting it",
                "data-dir used by this member must be removed"
            );
            Ok(ExitReason::Removed)
        }
        Stop::Exit(reason) => Ok(reason),
    }
}

/// Checks the settings that need neither ports nor the data directory.
pub(crate) fn check_settings(config: &Config) -> Result<(), StartError> {
    features::check(config).map_err(StartError::Setup)?;
    if config.max_request_bytes > REQUEST_BYTES_MAX {
        let why = format!("--max-request-bytes may be at most {REQUEST_BYTES_MAX}");
        return Err(StartError::Setup(why));
    }
    quorate_node::check_extras(config).map_err(StartError::Setup)?;
    RootUser::of(config).map(drop).map_err(StartError::Setup)
}

/// Loads the files that the settings name, and has the starter open the data directory. The outer error is that of a
/// setting, and the inner one is the starter's reason to end the member.
fn open(
    starter: &mut Starter,
    ports: &mut Ports,
    resources: &Resources,
    program: &Program<'_>,
) -> Result<Result<(OpenedDir, Prepared), Stop>, StartError> {
    let config = &ports.config.clone();
    let prepared = Prepared {
        root: RootUser::of(config).map_err(StartError::Setup)?,
        exporter: traces::start_exporter(config)?,
        credentials: Credentials::open(config, &ports.acceptors).map_err(StartError::Setup)?,
        audit_file: quorate_node::open_audit_log(config).map_err(StartError::Setup)?,
    };
    let ctx = StartContext {
        config,
        budgets: &resources.budgets,
        peer_tls: &prepared.credentials.peer_client,
        restore: recovery::restore_with_index,
        waits_for_data_dir: program.host == Host::Own,
    };
    // Polling for a stop request also discards the events that the previous node has left. The request is remembered,
    // because polling consumes it.
    let has_stop = Cell::new(false);
    let is_stopping = || {
        let mut events = program.event_receiver.try_iter();
        if !has_stop.get() && events.any(|event| matches!(event, MainEvent::Stop)) {
            has_stop.set(true);
        }
        has_stop.get()
    };
    let mut host = Starting {
        ports,
        is_stopping: &is_stopping,
    };
    let opened = starter.open(ctx, &mut host);
    Ok(opened.map(|dir| (dir, prepared)))
}
