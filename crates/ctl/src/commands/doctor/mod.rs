//! The command `doctor`: one report from the status and the metrics of all members. It changes nothing, and works with etcd too.

mod bug_report;
mod health_check;
mod responses;
mod survey;

use std::fmt::Write as _;
use std::path::Path;

use quorate_insight::doctor::{Finding, RESCUE_FILE, Report, Severity};

use self::bug_report::BugReport;
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::global_flags::COMMAND_TIMEOUT;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome, exit_status};
use crate::metrics::local_url;
use crate::print::Format;
use crate::shared::connection_flags::{connection_flags, flags_for_any_endpoint};
use crate::terminal::{escape_line, print, print_error};

pub(crate) use self::survey::Survey;

const BUG_REPORT: Flag<String> = Flag::new(
    "bug-report",
    "also write the versions, flags, status, events and metrics of all members to this .tar.gz file",
);
const HASHKV: Flag<bool> = Flag::new(
    "hashkv",
    "also compare HashKV across members (reads all their data)",
);
const KEY_NAMES: Flag<bool> = Flag::new(
    "key-names",
    "include the names of keys and prefixes in the bug report",
);

pub(crate) const COMMAND: Command = Command::new(
    "doctor",
    "Diagnoses cluster problems and suggests the next step",
    |call| block_on(doctor(call)),
)
.under(Heading::Maintenance)
.flags(&[&BUG_REPORT, &HASHKV, &KEY_NAMES])
.unabbreviated();

/// Runs `doctor`: prints the report, and fails if it has any finding.
async fn doctor(mut invocation: Invocation) -> Outcome {
    let (settings, printer) = invocation.prepare().await?;
    let flags = &invocation.flags;
    let bug_report = BugReport::create(flags)?;
    let survey = Survey::new(&settings, flags.get(&COMMAND_TIMEOUT));
    let metrics_url = local_metrics_url(&settings.endpoints);
    let mut report = survey.report(flags.get(&HASHKV), metrics_url).await;
    // The file is written first, because the commands below get this command's flags.
    let written = match bug_report {
        Some(file) => Some(file.write(&survey, &report).await),
        None => None,
    };
    // Suggested commands get this command's connection flags, so that they can be pasted.
    let connection = connection_flags(flags, &settings);
    for finding in &mut report.findings {
        finding.remedy = finding
            .remedy
            .replace("quoratectl ", &format!("quoratectl{connection} "));
        if let Some(command) = &mut finding.command {
            *command = command.replace(RESCUE_FILE, &unused_rescue_file());
            // A command that is meant for a particular member keeps its own endpoints.
            if command.contains(" --endpoints ") {
                *command += &flags_for_any_endpoint(flags);
            } else {
                *command += &connection;
            }
        }
    }
    let text = match printer.format {
        Format::Json => format!("{}\n", report.to_json()),
        _ => to_text(&report),
    };
    print(text.as_bytes());
    if let Some(message) = written.transpose()? {
        print_error(&message);
    }
    if !report.findings.is_empty() {
        return Err(Failure::silent(exit_status::ERROR));
    }
    Ok(())
}

/// Returns a name for a snapshot that replaces no file. An earlier one may be the only copy of its data.
fn unused_rescue_file() -> String {
    let mut name = RESCUE_FILE.to_owned();
    let mut number = 1;
    while Path::new(&name).exists() {
        number += 1;
        name = format!("{number}-{RESCUE_FILE}");
    }
    name
}

/// Returns the URL from `ETCD_LISTEN_METRICS_URLS` if the only endpoint is the member that this environment configures,
/// as it is inside that member's container.
fn local_metrics_url(endpoints: &[String]) -> Option<String> {
    let [endpoint] = endpoints else { return None };
    let variable = |name| std::env::var(name).unwrap_or_default();
    let is_local = endpoint.ends_with("127.0.0.1:2379")
        || variable("ETCD_ADVERTISE_CLIENT_URLS")
            .split(',')
            .any(|url| url == endpoint);
    if !is_local {
        return None;
    }
    let urls = variable("ETCD_LISTEN_METRICS_URLS");
    let url = urls.split(',').find(|url| !url.is_empty())?;
    Some(local_url(url))
}

/// Formats a report: the critical findings or else the headline, then the quorum, the notes and the other findings.
fn to_text(report: &Report) -> String {
    let findings = report.findings.iter();
    let (critical, others): (Vec<_>, Vec<_>) =
        findings.partition(|f| f.severity == Severity::Critical);
    let mut text = match critical.is_empty() {
        true => format!("{}\n", escape_line(&report.headline())),
        false => String::from_iter(critical.iter().map(|finding| finding_text(finding) + "\n")),
    };
    if report.voters > 0 {
        let count = format!("{} of {} voters", report.healthy_voters, report.voters);
        let _ = match (report.tolerated_failures(), report.has_quorum) {
            (Some(spare), _) => writeln!(text, "{count} are healthy. Failure tolerance: {spare}."),
            (None, Some(true)) => writeln!(
                text,
                "{} members are healthy. Failure tolerance is unknown without the member list.",
                report.healthy_voters
            ),
            (None, Some(false)) => {
                writeln!(text, "{count} are healthy. The cluster has no quorum.")
            }
            (None, None) => writeln!(
                text,
                "{count} are known to be healthy. The unreachable members may still have a quorum."
            ),
        };
    }
    for note in &report.notes {
        let _ = writeln!(text, "{}", escape_line(note));
    }
    for finding in others {
        let _ = write!(
            text,
            "\n{}: {}",
            escape_line(&finding.member),
            finding_text(finding)
        );
    }
    if report.findings.is_empty() {
        text += "Nothing needs attention.\n";
    }
    text
}

/// Formats the problem of a finding, with its remedy and its suggested command below.
fn finding_text(finding: &Finding) -> String {
    let problem = escape_line(&finding.problem);
    let remedy = escape_line(&finding.remedy);
    let mut text = format!("{problem}\n  -> {remedy}\n");
    if let Some(command) = &finding.command {
        let _ = writeln!(text, "     {command}");
    }
    text
}
