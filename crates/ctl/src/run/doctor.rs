//! The command `doctor`: one report from the status and the metrics of all members. It changes nothing, and works with etcd too.

use std::fmt::Write as _;
use std::time::SystemTime;

use futures_util::future::join_all;
use quorate_client::{CallError, RetryPolicy, Settings};
use quorate_insight::doctor::{Examined, Report};
use quorate_proto::etcdserverpb as pb;

use super::Invocation;
use super::endpoint::client_for_endpoint;
use super::invocation::Connected;
use super::member::member_list;
use crate::failure::{Failure, Outcome, exit_status};
use crate::metrics::fetch_metrics;
use crate::print::Format;
use crate::terminal::{escape_name_text, print};

pub(super) async fn doctor(invocation: Invocation) -> Outcome {
    let s = invocation.connect().await?;
    // This needs no quorum.
    let list = member_list(&s, false).await?;
    let mut settings = s.settings.clone();
    settings.warn = |_| {};
    let members = join_all(
        list.members
            .into_iter()
            .map(|member| examine(&s, &settings, member)),
    )
    .await;
    let now_s = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .as_secs_f64();
    let report = Report::of(&members, now_s);
    print(
        match s.printer.format {
            Format::Json => format!("{}\n", report.to_json()),
            _ => to_text(&report),
        }
        .as_bytes(),
    );
    report
        .findings
        .is_empty()
        .then_some(())
        .ok_or(Failure::silent(exit_status::ERROR))
}

/// Asks a member at the first of its client URLs, or else of the given endpoints, at which it responds itself.
pub(super) async fn examine(s: &Connected, settings: &Settings, member: pb::Member) -> Examined {
    let endpoints = Vec::from_iter(
        member
            .client_ur_ls
            .iter()
            .chain(&settings.endpoints)
            .cloned(),
    );
    let responses = join_all(
        endpoints
            .iter()
            .map(|endpoint| status_at(s, settings, endpoint)),
    )
    .await;
    let mut examined = Examined {
        endpoint: member.client_ur_ls.first().cloned().unwrap_or_default(),
        status: Err("another member responds at its URL".to_owned()),
        metrics: None,
        is_only_connected: false,
        member,
    };
    for (at, (endpoint, response)) in endpoints.into_iter().zip(responses).enumerate() {
        match response {
            Ok(status)
                if status
                    .header
                    .is_some_and(|header| header.member_id == examined.member.id) =>
            {
                examined.metrics =
                    fetch_metrics(settings, &endpoint, s.flags.duration("command-timeout"))
                        .await
                        .ok();
                (examined.endpoint, examined.status) = (endpoint, Ok(status));
                break;
            }
            Err(error) if at == 0 => examined.status = Err(error.to_string()),
            _ => {}
        }
    }
    examined
}

async fn status_at(
    s: &Connected,
    settings: &Settings,
    endpoint: &str,
) -> Result<pb::StatusResponse, CallError> {
    let client = client_for_endpoint(settings, endpoint).await?;
    client
        .call(
            "Maintenance/Status",
            &pb::StatusRequest {},
            s.deadline(),
            RetryPolicy::Repeatable,
        )
        .await
}

fn to_text(report: &Report) -> String {
    let mut text = format!(
        "{} of {} voters are healthy. ",
        report.healthy_voters, report.voters
    );
    text += &match report.tolerated_failures() {
        None => "The cluster has no quorum.\n".to_owned(),
        Some(count) => format!("Further failures that the cluster can take: {count}.\n"),
    };
    for note in &report.notes {
        let _ = writeln!(text, "{}", escape_name_text(note));
    }
    for finding in &report.findings {
        let [member, problem, remedy] =
            [&finding.member, &finding.problem, &finding.remedy].map(|t| escape_name_text(t));
        let _ = writeln!(text, "\n{member}: {problem}\n  -> {remedy}");
    }
    if report.findings.is_empty() {
        text += "Nothing needs attention.\n";
    }
    text
}
