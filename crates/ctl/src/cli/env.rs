//! Flags from environment variables.
//!
//! Source: etcd v3.7.1 `pkg/flags/flag.go`. The variable of a flag is `ETCDCTL_` and the flag's name in upper case,
//! with `_` for `-`. Only flags inherited from parent commands have one. It is a fatal error to set both a flag and its
//! variable. An unknown variable only causes a warning.
//!
//! Differs from etcd: the warning shows only the variable's name, since its value may be a password.

use super::flags::{Flag, Flags};
use crate::failure::{Failure, Outcome};
use crate::log;

/// Prefix of all variables of this program.
const PREFIX: &[u8] = b"ETCDCTL_";

/// Variables that `watch` reads itself.
const WATCH_VARIABLES: [&str; 2] = ["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"];

/// Returns the name of a flag's variable.
pub(crate) fn variable(flag: &str) -> String {
    format!("ETCDCTL_{}", flag.to_uppercase().replace('-', "_"))
}

/// Sets the flags in `inherited` from `environment` unless they were given. Returns the names of unknown variables. If
/// `is_watch`, the variables that `watch` reads count as known.
///
/// # Errors
/// If both a flag and its variable are set.
pub(crate) fn apply(
    flags: &mut Flags,
    inherited: &[&'static Flag],
    environment: &[(Vec<u8>, Vec<u8>)],
    is_watch: bool,
) -> Outcome<Vec<String>> {
    let mut used = Vec::new();
    let mut shadowed = Vec::new();
    for flag in inherited {
        let name = variable(flag.name).into_bytes();
        if flags.is_given(flag.name) {
            shadowed.push(name);
        } else if let Some((_, value)) = environment
            .iter()
            .find(|(n, v)| *n == name && !v.is_empty())
        {
            flags.set(flag.name, value);
            used.push(name);
        }
    }
    let mut warnings = Vec::new();
    for (name, value) in environment
        .iter()
        .filter(|(name, _)| name.starts_with(PREFIX))
    {
        let text = String::from_utf8_lossy(name);
        if shadowed.contains(name) {
            let what = "conflicting environment variable is shadowed by corresponding command-line flag (either unset environment variable or disable flag))";
            log::write("fatal", what, &[("environment-variable", &text)]);
            return Err(Failure::silent(crate::failure::exit_status::ERROR));
        }
        let watched = is_watch && !value.is_empty() && WATCH_VARIABLES.contains(&&*text);
        if !used.contains(name) && !watched {
            warnings.push(text.into_owned());
        }
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::super::commands::GLOBAL;
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(Vec<u8>, Vec<u8>)> {
        pairs
            .iter()
            .map(|(n, v)| (n.as_bytes().to_vec(), v.as_bytes().to_vec()))
            .collect()
    }

    fn global() -> (Flags, Vec<&'static Flag>) {
        static ALL: [Flag; 21] = GLOBAL;
        (Flags::new(ALL.iter().collect()), ALL.iter().collect())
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
        let warnings = apply(&mut flags, &all, &environment, false).unwrap();
        assert_eq!(flags.string("write-out"), "json");
        assert!(!flags.bool("hex"));
        assert_eq!(warnings, ["ETCDCTL_API", "ETCDCTL_USER"]);
    }

    #[test]
    fn environment_variable_together_with_its_flag_is_fatal() {
        let (mut flags, all) = global();
        flags.parse(&[b"--endpoints=a".to_vec()]).unwrap();
        let failure = apply(
            &mut flags,
            &all,
            &pairs(&[("ETCDCTL_ENDPOINTS", "b")]),
            false,
        );
        assert_eq!(failure, Err(Failure::silent(1)));
    }

    #[test]
    fn watch_variables_are_recognized_only_by_watch_command() {
        let environment = pairs(&[("ETCDCTL_WATCH_KEY", "k")]);
        let (mut flags, all) = global();
        assert_eq!(apply(&mut flags, &all, &environment, true), Ok(vec![]));
        assert_eq!(
            apply(&mut flags, &all, &environment, false).unwrap().len(),
            1
        );
    }
}
