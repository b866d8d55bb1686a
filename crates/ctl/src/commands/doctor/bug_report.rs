//! The archive of `doctor --bug-report`. It has no values, passwords, tokens or private keys, and key names only on request.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use jiff::Timestamp;
use prost::Message as _;
use quorate_insight::doctor::Report;
use quorate_insight::events::Kind;
use quorate_insight::operator::{DeletionExtent, Event};
use quorate_insight::service::MemberActivity;
use quorate_proto::etcdserverpb as pb;

use super::{BUG_REPORT, KEY_NAMES, Survey, to_text};
use crate::cli::flags::Flags;
use crate::cli::invocation::strip_credentials;
use crate::failure::{Failure, Outcome};

/// Directory in the archive that has all files.
const ROOT: &str = "quorate-report";
const OMITTED: &str = "(omitted without --key-names)";
/// The checks, the kinds of events and the labels of metrics that are known to have no key names. Without `--key-names`, the report
/// has the content of these alone.
#[rustfmt::skip]
const PLAIN_CHECKS: &[&str] = &[
    "alarm", "backup", "certificate", "compaction", "disk", "endpoint", "files", "foreign", "hashkv", "lag", "link", "login",
    "member", "overload", "quorum", "recovery", "repair", "revision", "scrub", "settings", "shadow", "space", "status", "watch",
];
const PLAIN_EVENTS: [Kind; 7] = [
    Kind::Start,
    Kind::Stop,
    Kind::Election,
    Kind::Alarm,
    Kind::Member,
    Kind::Repair,
    Kind::Restore,
];
#[rustfmt::skip]
const PLAIN_LABELS: &[&str] = &[
    "API", "From", "Local", "Reason", "Remote", "To", "Type", "action", "alarm_type", "client", "client_api_version", "cluster_id",
    "cluster_version", "code", "dir", "endpoints", "fault", "file", "grpc_code", "grpc_method", "grpc_service", "grpc_type", "guard",
    "id", "kind", "le", "loop", "mode", "name", "op", "pass", "quantile", "reason", "resource", "rules", "server_go_version",
    "server_id", "server_version", "stage", "state", "status", "success", "timeline", "type", "url", "value", "version", "work",
];

/// An empty file for the archive.
pub(super) struct BugReport {
    path: PathBuf,
    file: File,
    has_key_names: bool,
}

/// A path in the archive, with its contents.
type Entry = (String, String);

impl BugReport {
    /// Creates the file of `--bug-report`, if that flag is given. It replaces no file.
    pub(super) fn create(flags: &Flags) -> Outcome<Option<Self>> {
        let has_key_names = flags.get(&KEY_NAMES);
        let Some(path) = flags.path(&BUG_REPORT) else {
            return match has_key_names {
                true => Err(Failure::bad_args("--key-names requires --bug-report")),
                false => Ok(None),
            };
        };
        let file = File::create_new(&path).map_err(|error| {
            Failure::error(format!("cannot create {}: {error}", path.display()))
        })?;
        Ok(Some(Self {
            path,
            file,
            has_key_names,
        }))
    }

    /// Asks the members, writes the archive, and returns a message about it. What a member does not tell is noted in its files.
    pub(super) async fn write(self, survey: &Survey, report: &Report) -> Outcome<String> {
        let own = concat!("quoratectl ", env!("CARGO_PKG_VERSION"), "\n");
        let mut entries = vec![
            ("version.txt".to_owned(), own.to_owned()),
            ("doctor.txt".to_owned(), self.findings(report)),
        ];
        entries.extend(self.ask_cluster(survey).await);
        let path = self.path.display();
        pack(&self.file, &entries)
            .map_err(|error| Failure::error(format!("cannot write {path}: {error}")))?;
        let names = match self.has_key_names {
            true => "key names, and the names and addresses of members and clients",
            false => "the names and addresses of members and clients, but no key names",
        };
        Ok(format!(
            "Wrote the bug report to {path}. It contains {names}."
        ))
    }

    fn findings(&self, report: &Report) -> String {
        let mut report = report.clone();
        for finding in &mut report.findings {
            if !PLAIN_CHECKS.contains(&finding.check) && !self.has_key_names {
                finding.problem = format!("a problem {OMITTED}");
            }
        }
        to_text(&report)
    }

    /// Returns the events and the files of each member. Without a member list, each endpoint stands for a member.
    async fn ask_cluster(&self, survey: &Survey) -> Vec<Entry> {
        let (client, members) = match survey.first_list().await {
            Ok(listed) => listed,
            Err(error) => {
                let mut entries = vec![("members.txt".to_owned(), unavailable(error))];
                let endpoints = survey.endpoints().iter().enumerate();
                let asked = endpoints
                    .map(|(at, url)| self.ask(survey, format!("endpoint-{at}"), url, None));
                entries.extend(join_all(asked).await.concat());
                return entries;
            }
        };
        let events = match survey.events(&client).await {
            Ok(mut response) => {
                if !self.has_key_names {
                    response.events.iter_mut().for_each(omit_keys);
                }
                serde_json::to_string_pretty(&response).unwrap_or_default()
            }
            Err(error) => serde_json::json!({"missing": [error.to_string()]}).to_string(),
        };
        let mut entries = vec![
            (
                "members.txt".to_owned(),
                members.iter().map(member_line).collect(),
            ),
            ("events.json".to_owned(), events),
        ];
        let activities = survey.activities(&client).await;
        let members = survey.examine(members).await;
        let asked = members.iter().map(|examined| {
            let id = examined.member.id;
            let mut relayed = activities.iter();
            let relayed = relayed.find(|activity| activity.id == id && activity.error.is_none());
            self.ask(survey, format!("{id:x}"), &examined.endpoint, relayed)
        });
        entries.extend(join_all(asked).await.concat());
        entries
    }

    /// Returns the files of the member at a URL. If it does not respond there, they have what another member has `relayed`.
    async fn ask(
        &self,
        survey: &Survey,
        dir: String,
        url: &str,
        relayed: Option<&MemberActivity>,
    ) -> Vec<Entry> {
        let (version, status, metrics) = tokio::join!(
            survey.page(url, "/version"),
            survey.status(url),
            survey.page(url, "/metrics")
        );
        let mut version = version.unwrap_or_else(unavailable);
        version += &format!("\nasked at {}\n", strip_credentials(url));
        version.extend(relayed.map(|activity| format!("Quorate {}\n", activity.release)));
        let flags = match relayed {
            Some(activity) if !activity.flags.is_empty() => activity.flags.join("\n") + "\n",
            _ => unavailable("the member has no flags, or does not tell them to this user"),
        };
        let relayed_status =
            relayed.and_then(|activity| pb::StatusResponse::decode(&activity.status.0[..]).ok());
        let status = match relayed_status.map_or(status, Ok) {
            Ok(status) => format!("{status:#?}\n"),
            Err(error) => unavailable(error),
        };
        let relayed_metrics = |error| {
            relayed
                .map(|activity| activity.metrics.clone())
                .ok_or(error)
        };
        let metrics = metrics.or_else(relayed_metrics).unwrap_or_else(unavailable);
        let is_shown = |line: &&str| self.has_key_names || has_only_plain_labels(line);
        let metrics = metrics.split_inclusive('\n').filter(is_shown).collect();
        let files = [
            ("version.txt", version),
            ("flags.txt", flags),
            ("status.txt", status),
            ("metrics.txt", metrics),
        ];
        Vec::from(files.map(|(name, text)| (format!("{dir}/{name}"), text)))
    }
}

fn unavailable(reason: impl std::fmt::Display) -> String {
    format!("unavailable: {reason}\n")
}

fn member_line(member: &pb::Member) -> String {
    let role = if member.is_learner {
        "learner"
    } else {
        "voter"
    };
    let urls = member.peer_ur_ls.iter().chain(&member.client_ur_ls);
    let urls = Vec::from_iter(urls.map(|url| strip_credentials(url)));
    format!(
        "{:x} {:?} {role} {}\n",
        member.id,
        member.name,
        urls.join(" ")
    )
}

/// Returns true if each label in a line of metrics is one of `PLAIN_LABELS`. A value has its quotes escaped.
fn has_only_plain_labels(line: &str) -> bool {
    line.match_indices("=\"").all(|(at, _)| {
        let name = line[..at].rsplit(['{', ',']).next();
        name.is_some_and(|name| PLAIN_LABELS.contains(&name))
    })
}

fn omit_keys(event: &mut Event) {
    if PLAIN_EVENTS.iter().any(|kind| kind.name() == event.kind) {
        return;
    }
    OMITTED.clone_into(&mut event.text);
    event.command.clear();
    if let Some(deletion) = &mut event.deletion {
        *deletion = DeletionExtent {
            first_revision: deletion.first_revision,
            last_revision: deletion.last_revision,
            author: std::mem::take(&mut deletion.author),
            keys: deletion.keys,
            ..DeletionExtent::default()
        };
    }
}

fn pack(file: &File, entries: &[Entry]) -> io::Result<()> {
    let mut archive = tar::Builder::new(GzEncoder::new(file, Compression::default()));
    for (name, text) in entries {
        let mut header = tar::Header::new_gnu();
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_mtime(Timestamp::now().as_second().unsigned_abs());
        archive.append_data(&mut header, format!("{ROOT}/{name}"), text.as_bytes())?;
    }
    archive.into_inner()?.finish().map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metric_with_an_unknown_label_is_left_out() {
        assert!(has_only_plain_labels("etcd_server_has_leader 1\n"));
        assert!(has_only_plain_labels(r#"a_bucket{To="1",le="0.1"} 1"#));
        assert!(!has_only_plain_labels(r#"a{mode="deny",prefix="/a/"} 1"#));
        assert!(!has_only_plain_labels(r#"a{of_a_later_release="/a/"} 1"#));
    }
}
