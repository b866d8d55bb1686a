//! `quorate --check`: prints how the member would start, and changes nothing.
use std::io::Write as _;
use std::process::ExitCode;

use quorate_node::start::{Check, StartContext, platform_check};

use crate::config::{Config, Resources};
use crate::credentials::Credentials;
use crate::credentials::tls::{self, Acceptors};
use crate::error::StartError;
use crate::log::{Logger, Output};
use crate::{lifetime, listen, recovery};

/// Prints the plan. Returns 1 if the member would not start.
pub(crate) fn run(config: &Config, logger: &Logger) -> ExitCode {
    let mut check = check(config.clone(), logger).unwrap_or_else(|error| Check {
        failure: Some(error.to_string()),
        ..Check::default()
    });
    check.unchecked.push("whether the ports are free");
    let is_file = |output: &Output| matches!(output, Output::File(_) | Output::Rotating(..));
    if config.log.outputs.iter().any(is_file) {
        check.unchecked.push("whether the log files can be opened");
    }
    if config.insight.audit.is_some() {
        check.unchecked.push("whether the audit log can be opened");
    }
    let mut lines = check.lines;
    if let Some(file) = &config.limits.file
        && let Ok(warnings) = quorate_node::check_extras(config)
    {
        for warning in warnings {
            lines.push(format!("Warning: {}: {warning}.", file.display()));
        }
    }
    lines.push(format!("Not checked: {}.", check.unchecked.join("; ")));
    if let Some(why) = &check.failure {
        lines.push(format!("The member would not start: {why}"));
    }
    // There is nowhere to report an error of this write.
    let _ = writeln!(std::io::stdout(), "{}", lines.join("\n"));
    ExitCode::from(u8::from(check.failure.is_some()))
}

/// Checks the settings and the credentials as a start does, and then finds the plan for the data directory. A member
/// without data that uses discovery gets no plan, because its initial cluster is unknown.
fn check(mut config: Config, logger: &Logger) -> Result<Check, StartError> {
    platform_check::check(&config).map_err(StartError::Setup)?;
    lifetime::check_settings(&config)?;
    quorate_node::check_data_dir_names(&config.data_dir)?;
    crate::ports::check_self_signed(&config)?;
    // Self-signed certificates are created in a temporary directory, so that the data directory stays unchanged.
    let scratch = if tls::wants_self_signed(&config) {
        let dir = tempfile::tempdir().map_err(|error| {
            StartError::Setup(format!("cannot create a temporary directory: {error}"))
        })?;
        Some(dir)
    } else {
        None
    };
    if let Some(scratch) = &scratch {
        let data_dir = std::mem::replace(&mut config.data_dir, scratch.path().to_owned());
        tls::add_self_signed(&mut config).map_err(StartError::Setup)?;
        config.data_dir = data_dir;
    }
    listen::check_urls(&config).map_err(StartError::Setup)?;
    let acceptors = Acceptors::start(&config, logger, 1).map_err(StartError::Setup)?;
    let credentials = Credentials::open(&config, &acceptors).map_err(StartError::Setup)?;
    if config.discovery.is_some()
        && !quorate_node::has_database(&quorate_disk::RealDisk, &config.data_dir)
    {
        return Ok(Check {
            unchecked: vec!["cluster discovery and the startup plan"],
            ..Check::default()
        });
    }
    Ok(quorate_node::start::check(StartContext {
        config: &config,
        budgets: &Resources::detect(&config).budgets,
        peer_tls: &credentials.peer_client,
        restore: recovery::restore_with_index,
        waits_for_data_dir: false,
    }))
}
