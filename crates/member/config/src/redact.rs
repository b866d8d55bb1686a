//! Removes secrets from settings that logs, errors and metrics show.

use quorate_log::{HIDDEN, without_credentials};

use crate::flag::Kind;
use crate::flag_table;

/// Flags whose whole value is secret.
const SECRET_FLAGS: &[&str] = &[
    "discovery",
    "discovery-password",
    "discovery-token",
    "root-password",
];
/// Flags with a URL, whose credentials are hidden even if it lacks its scheme.
const URL_FLAGS: &[&str] = &["backup-endpoint", "backup-proxy", "backup-url", "shadow-of"];
/// Flags with a user name, or with a user name and a password.
const USER_FLAGS: &[&str] = &["discovery-user", "shadow-user"];

/// Endings of the flags with paths, which a bug report may show.
const PATH_ENDINGS: &[&str] = &["-file", "-dir", "-cacert", "-cert"];
/// The other flags with free text whose values a bug report may show.
const REPORTABLE_FLAGS: &[&str] = &[
    "audit-log",
    "audit-log-level",
    "auto-compaction-mode",
    "auto-compaction-retention",
    "backup-endpoint",
    "backup-region",
    "backup-restore-time",
    "backup-restore-timeline",
    "backup-url",
    "cipher-suites",
    "discovery-srv",
    "initial-cluster",
    "initial-snapshot",
    "log-format",
    "log-level",
    "log-outputs",
    "logger",
    "metrics",
    "name",
    "quota-guard",
    "set-aside",
    "shadow-of",
    "survivor",
    "tls-max-version",
    "tls-min-version",
];

/// Returns true if a bug report may show the value of a flag that is stored as text. It must be one of a few words, or be listed here.
pub(crate) fn is_reportable(name: &str) -> bool {
    let kind = flag_table::find(name).map(|flag| &flag.kind);
    let is_enumerated = matches!(
        kind,
        Some(Kind::OneOf(_) | Kind::ManyOf(_) | Kind::Bytes | Kind::Period)
    );
    is_enumerated
        || REPORTABLE_FLAGS.contains(&name)
        || PATH_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

/// Returns the value of a flag with `***` in place of passwords, the discovery token and credentials in URLs.
pub(crate) fn redact(flag: &str, text: &str) -> String {
    if text.is_empty() {
        return String::new();
    }
    if SECRET_FLAGS.contains(&flag) {
        return HIDDEN.to_owned();
    }
    if URL_FLAGS.contains(&flag)
        && let Some((_, address)) = text.rsplit_once('@')
    {
        return format!("{HIDDEN}@{address}");
    }
    if USER_FLAGS.contains(&flag)
        && let Some((user, _)) = text.split_once(':')
    {
        return format!("{user}:{HIDDEN}");
    }
    without_credentials(text).into_owned()
}

/// Returns a command line without its secrets.
pub fn redact_args(args: &[String]) -> Vec<String> {
    let mut redacted = Vec::with_capacity(args.len());
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if !arg.starts_with('-') {
            redacted.push(without_credentials(arg).into_owned());
            continue;
        }
        if let Some((flag, value)) = arg.split_once('=') {
            let value = redact(flag.trim_start_matches('-'), value);
            redacted.push(format!("{flag}={value}"));
            continue;
        }
        // In the form `--flag value`, the secret is the next argument.
        redacted.push(arg.clone());
        let name = arg.trim_start_matches('-');
        let takes_secret =
            USER_FLAGS.contains(&name) || SECRET_FLAGS.contains(&name) || URL_FLAGS.contains(&name);
        if takes_secret && let Some(value) = args.next() {
            redacted.push(redact(name, value));
        }
    }
    redacted
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_redacted_in_every_form_of_command_line() {
        let args = [
            "quorate",
            "--discovery-password=p1",
            "-discovery-password",
            "p2",
            "--discovery-user",
            "root:p3",
            "--discovery-user=root",
            "--discovery-token=p4",
            "--backup-proxy",
            "root:p7@a:1",
            "--name=m1",
            "--initial-cluster=m1=http://root:p5@a:1,m2=http://b:1",
            "--listen-client-urls",
            "http://root:p6/@a:1",
        ]
        .map(str::to_owned);
        assert_eq!(
            redact_args(&args),
            [
                "quorate",
                "--discovery-password=***",
                "-discovery-password",
                "***",
                "--discovery-user",
                "root:***",
                "--discovery-user=root",
                "--discovery-token=***",
                "--backup-proxy",
                "***@a:1",
                "--name=m1",
                "--initial-cluster=m1=http://***@a:1,m2=http://b:1",
                "--listen-client-urls",
                "http://***@a:1",
            ]
        );
    }
}
