//! Removes secrets from settings that logs, errors and metrics show.

use quorate_log::{HIDDEN, without_credentials};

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

/// Returns the value of a flag with `***` in place of passwords, the discovery token and credentials in URLs.
pub(crate) fn redact(flag: &str, text: &str) -> String {
    if let Some((_, address)) = text.rsplit_once('@').filter(|_| URL_FLAGS.contains(&flag)) {
        return format!("{HIDDEN}@{address}");
    }
    match text.split_once(':') {
        _ if text.is_empty() => String::new(),
        _ if SECRET_FLAGS.contains(&flag) => HIDDEN.to_owned(),
        Some((name, _)) if USER_FLAGS.contains(&flag) => format!("{name}:{HIDDEN}"),
        _ => without_credentials(text).into_owned(),
    }
}

/// Returns a command line without its secrets.
pub fn redact_args(args: &[String]) -> Vec<String> {
    let mut flag = None;
    args.iter()
        .map(|arg| {
            if let Some(flag) = flag.take() {
                return redact(flag, arg);
            }
            let name = arg.trim_start_matches('-');
            match arg.split_once('=') {
                _ if name == arg => without_credentials(arg).into_owned(),
                Some((before, text)) => {
                    format!("{before}={}", redact(before.trim_start_matches('-'), text))
                }
                None => {
                    flag = Some(name).filter(|name| {
                        USER_FLAGS.contains(name)
                            || SECRET_FLAGS.contains(name)
                            || URL_FLAGS.contains(name)
                    });
                    arg.clone()
                }
            }
        })
        .collect()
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
