//! The `ETCD_*` variables of the flags that etcd lacks.
//!
//! etcd ignores them, so somebody's script may use the same names. One that is unusable therefore prevents a start only if the
//! feature that it configures is switched on.
use quorate_log::{Level, Record};

use crate::error::Error;
use crate::flag::Flag;
use crate::flag_set::{FlagSet, variable_name};
use crate::{BackupOptions, InsightOptions, LimitOptions, ShadowOptions};
use crate::{flag_table, healing};

/// For each feature, the flags that switch it on, and the beginnings of the names of its flags.
const FEATURES: [(&[&str], &[&str]); 6] = [
    (&["backup-url"], &["backup-"]),
    (&["audit-log"], &["audit-log"]),
    (&["shadow-of"], &["shadow-"]),
    (&["initial-snapshot"], &["initial-snapshot"]),
    (
        &["root-password", "root-password-file"],
        &["root-password", "require-auth"],
    ),
    (
        &["join", "rejoin", "survivor"],
        &["rejoin-", "follow-", "auto-promote", "read-replica"],
    ),
];

/// Removes each variable of a flag that etcd lacks if it would be an error by itself, unless its feature is switched
/// on. Adds a warning to `notices` for each. `given` has the flags of the command line.
pub(crate) fn remove_unusable(
    variables: &mut Vec<(String, String)>,
    given: &FlagSet,
    notices: &mut Vec<Record>,
) {
    let all = variables.clone();
    variables.retain(|(key, text)| {
        let Some(flag) = flag_of(key) else {
            return true;
        };
        if is_feature_on(flag, given, &all) {
            return true;
        }
        let Err(error) = check_alone(flag, text) else {
            return true;
        };
        notices.push(
            Record::new(Level::Warn, "ignored an unusable environment variable")
                .text("environment-variable", key.as_str())
                .error(&error),
        );
        false
    });
}

/// Returns true if etcd ignores a variable, and it switches no feature on.
pub(crate) fn is_optional(key: &str) -> bool {
    let is_switch = |flag: &Flag| FEATURES.iter().any(|(on, _)| on.contains(&flag.name));
    flag_of(key).is_some_and(|flag| !is_switch(flag))
}

fn flag_of(key: &str) -> Option<&'static Flag> {
    let key = Some(key).filter(|key| key.starts_with("ETCD_"))?;
    flag_table::own().find(|flag| variable_name(flag.name) == key)
}

/// Returns true if the feature that `flag` configures is switched on, by the command line `given` or by a variable.
fn is_feature_on(flag: &Flag, given: &FlagSet, variables: &[(String, String)]) -> bool {
    for (switches, prefixes) in FEATURES {
        let configures_feature = prefixes.iter().any(|prefix| flag.name.starts_with(prefix));
        if configures_feature
            && switches
                .iter()
                .any(|name| is_switch_on(name, given, variables))
        {
            return true;
        }
    }
    false
}

/// Returns true if the flag `name` differs from its default. Its variable counts only if the command line does not set it.
fn is_switch_on(name: &str, given: &FlagSet, variables: &[(String, String)]) -> bool {
    let mut flags = given.clone();
    let variable = variables
        .iter()
        .find(|(key, _)| *key == variable_name(name));
    if let Some((_, text)) = variable
        && let Some(flag) = flag_table::find(name)
        && !given.is_given(name)
    {
        // A value that does not parse switches nothing on.
        let _ = flags.set(flag, text);
    }
    !flags.is_default(name)
}

/// Checks `text` as the value of `flag`, with all other flags at their defaults. An empty text leaves the flag unset.
fn check_alone(flag: &'static Flag, text: &str) -> Result<(), Error> {
    let mut flags = FlagSet::new();
    if !text.is_empty() {
        flags.set(flag, text).map_err(Error::Invalid)?;
    }
    BackupOptions::from_flags(&flags)?;
    InsightOptions::from_flags(&flags)?;
    LimitOptions::from_flags(&flags)?;
    ShadowOptions::from_flags(&flags)?;
    healing::check(&flags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Loaded;
    use crate::tests::load_with;

    /// Returns the log of a start, or `None` if it is refused.
    fn start(args: &[&str], variables: &[(&str, &str)]) -> Option<String> {
        match load_with(args, variables) {
            Loaded::Start { notices, .. } => Some(format!("{notices:?}")),
            Loaded::Exit(_) => None,
        }
    }

    #[test]
    fn no_value_of_a_variable_that_etcd_ignores_prevents_a_start() {
        let keys = flag_table::own().map(|flag| variable_name(flag.name));
        for key in keys.filter(|key| is_optional(key) || key == "ETCD_JOIN") {
            for text in ["5", "512M", "true", "yes", "/a b"] {
                assert!(start(&[], &[(&key, text)]).is_some(), "{key}={text}");
            }
        }
    }

    #[test]
    fn unusable_variable_is_named_in_a_warning() {
        let log = start(&[], &[("ETCD_BACKUP_RETENTION", "5")]).unwrap();
        assert!(log.contains("ignored an unusable environment variable"));
        assert!(log.contains("ETCD_BACKUP_RETENTION"));
    }

    #[test]
    fn unusable_variable_of_a_feature_that_is_on_prevents_a_start() {
        let retention = ("ETCD_BACKUP_RETENTION", "5");
        assert_eq!(start(&["--backup-url=file:///a"], &[retention]), None);
        let url = ("ETCD_BACKUP_URL", "file:///a");
        assert_eq!(start(&[], &[url, retention]), None);
        let password = ("ETCD_ROOT_PASSWORD", "secret");
        assert_eq!(start(&[], &[password, ("ETCD_REQUIRE_AUTH", "yes")]), None);
        assert_eq!(start(&[], &[("ETCD_INITIAL_SNAPSHOT", "/a")]), None);
    }

    #[test]
    fn invalid_variable_of_etcd_prevents_a_start() {
        assert_eq!(start(&[], &[("ETCD_SNAPSHOT_COUNT", "many")]), None);
    }
}
