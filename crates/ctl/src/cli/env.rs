//! Flags from environment variables.
//!
//! Source: etcd v3.7.1 `pkg/flags/flag.go`. The variable of a flag is `ETCDCTL_` and the flag's name in upper case,
//! with `_` for `-`. Only flags inherited from parent commands have one. An unknown variable causes a warning.
//!
//! Differs from etcd: a flag wins over its variable, where etcdctl fails. An invalid value causes a warning. Warnings show only
//! the variable's name, since its value may be a password.

use quorate_go_std::pflag::{Flag, Flags};

use super::global_flags::{PASSWORD, USER};
use crate::log;

/// Prefix of all variables of this program.
const PREFIX: &[u8] = b"ETCDCTL_";

/// Returns the name of a flag's variable.
pub(crate) fn variable(flag: &str) -> String {
    format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"))
}

/// Sets the flags in `inherited` from `environment` unless they were given. Returns the names of unknown variables. The
/// `own` variables of the command count as known.
pub(crate) fn apply(
    flags: &mut Flags,
    inherited: &[&'static Flag],
    environment: &[(Vec<u8>, Vec<u8>)],
    own: &[&str],
) -> Vec<String> {
    let value_of = |flag: &str| {
        let name = variable(flag).into_bytes();
        let (_, value) = environment
            .iter()
            .find(|(key, value)| *key == name && !value.is_empty())?;
        Some(value)
    };
    // `--user NAME:PASSWORD` replaces the whole login of the environment, so `ETCDCTL_PASSWORD` must not be applied.
    let replaces_login = flags.string(USER.name()).contains(':') && value_of(USER.name()).is_some();
    let mut used = Vec::new();
    for flag in inherited {
        let name = variable(flag.name);
        if flags.is_given(flag.name) || (replaces_login && flag.name == PASSWORD.name()) {
            used.push(name.into_bytes());
        } else if let Some(value) = value_of(flag.name) {
            flags.set(flag.name, value);
            // `set` ignores an invalid value, and the flag then still does not count as given.
            if !flags.is_given(flag.name) {
                let message = "ignoring environment variable with an invalid value";
                log::write("warn", message, &[("environment-variable", &name)]);
            }
            used.push(name.into_bytes());
        }
    }
    let mut unknown = Vec::new();
    for (name, value) in environment {
        if !name.starts_with(PREFIX) || used.contains(name) {
            continue;
        }
        let name = String::from_utf8_lossy(name);
        if value.is_empty() || !own.contains(&&*name) {
            unknown.push(name.into_owned());
        }
    }
    unknown
}

#[cfg(test)]
mod tests {
    use super::super::flags::FlagSet as _;
    use super::super::global_flags::GLOBAL;
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(Vec<u8>, Vec<u8>)> {
        pairs
            .iter()
            .map(|(n, v)| (n.as_bytes().to_vec(), v.as_bytes().to_vec()))
            .collect()
    }

    fn global() -> (Flags, Vec<&'static Flag>) {
        (Flags::new(GLOBAL.list()), GLOBAL.list())
    }

    #[test]
    fn environment_variables_set_flags_and_unknown_ones_get_warning() {
        let (mut flags, all) = global();
        let environment = pairs(&[
            ("ETCDCTL_WRITE_OUT", "json"),
            ("ETCDCTL_HEX", "maybe"),
            ("ETCDCTL_API", "3"),
            ("ETCDCTL_USER", ""),
            ("ETCD_NAME", "x"),
        ]);
        let warnings = apply(&mut flags, &all, &environment, &[]);
        assert_eq!(flags.string("write-out"), "json");
        assert!(!flags.bool("hex"));
        assert_eq!(warnings, ["ETCDCTL_API", "ETCDCTL_USER"]);
    }

    #[test]
    fn flag_wins_over_its_variable() {
        let (mut flags, all) = global();
        flags
            .parse(&[b"--endpoints=a".to_vec(), b"--user=u:p".to_vec()])
            .unwrap();
        let environment = pairs(&[
            ("ETCDCTL_ENDPOINTS", "b,c"),
            ("ETCDCTL_USER", "root"),
            ("ETCDCTL_PASSWORD", "other"),
        ]);
        assert!(apply(&mut flags, &all, &environment, &[]).is_empty());
        assert_eq!(flags.list("endpoints"), ["a"]);
        assert_eq!(
            [flags.string("user"), flags.string("password")],
            ["u:p", ""]
        );
    }

    #[test]
    fn watch_variables_are_recognized_only_by_watch_command() {
        let environment = pairs(&[("ETCDCTL_WATCH_KEY", "k")]);
        let (mut flags, all) = global();
        assert_eq!(
            apply(&mut flags, &all, &environment, &["ETCDCTL_WATCH_KEY"]),
            [""; 0]
        );
        assert_eq!(apply(&mut flags, &all, &environment, &[]).len(), 1);
    }
}
