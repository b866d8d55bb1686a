//! The table of all flags of etcd 3.7.1, and those of the v2 API.
//!
//! Source: etcd v3.7.1 server/embed/config.go `AddFlags`, server/etcdmain/config.go `newConfig`.

mod clustering;
mod features;
mod member;
mod observability;
mod security;
mod v2;

use crate::flag::{Flag, FlagSupport, Kind, YamlKey, flag};
use crate::old_flags;

/// Flags under one heading of the help text.
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) flags: &'static [Flag],
    /// True if the section configures a feature that no version of etcd has.
    is_own: bool,
}

impl Section {
    const fn new(title: &'static str, flags: &'static [Flag]) -> Self {
        Self {
            title,
            flags,
            is_own: false,
        }
    }

    const fn own(title: &'static str, flags: &'static [Flag]) -> Self {
        Self {
            title,
            flags,
            is_own: true,
        }
    }
}

/// All flags except those of old versions, in the order of the help text.
pub(crate) const SECTIONS: &[Section] = &[
    Section::new("Member", member::FLAGS),
    Section::new("Clustering", clustering::FLAGS),
    Section::new("Security", security::FLAGS),
    Section::new("Auth", security::AUTH),
    Section::new("Profiling and Monitoring", observability::MONITORING),
    Section::new("Logging", observability::LOGGING),
    Section::new("Distributed tracing", observability::TRACING),
    Section::new("Features", features::FLAGS),
    Section::new("v2 API", v2::FLAGS),
    Section::new("Unsafe feature", features::UNSAFE),
    Section::own("Resources", crate::resource_limits::FLAGS),
    Section::own("Healing", crate::healing::FLAGS),
    Section::own("Enabled by default", crate::extras::FLAGS),
    Section::own("Audit log and console", crate::insight::FLAGS),
    Section::own("Continuous backup", crate::backup::FLAGS),
    Section::own("Limits by prefix", crate::limits::FLAGS),
    Section::own("Shadow", crate::shadow::FLAGS),
    Section::own("Migration from etcd", crate::migration::FLAGS),
    Section::own("Platforms", crate::platform::FLAGS),
    Section::new("This program", PROGRAM),
];

/// Flags for starting this program.
#[rustfmt::skip]
const PROGRAM: &[Flag] = &[
    flag("config-file", Kind::Text, "", FlagSupport::Supported,
        "Path to a YAML configuration file. If set, other flags and environment variables are ignored. Durations in the file are integers in nanoseconds.")
        .with_yaml_key(YamlKey::Absent),
    flag("check", Kind::Bool, "false", FlagSupport::Supported,
        "Dry run: prints how the member would start with the given flags, then exits without changing anything. Exits with 1 if it would not start.")
        .with_yaml_key(YamlKey::Absent),
    flag("version", Kind::Bool, "false", FlagSupport::Supported,
        "Prints the version and exits.")
        .with_yaml_key(YamlKey::Absent),
];

/// Returns a flag of an old version, which is accepted and has no effect.
const fn legacy(name: &'static str) -> Flag {
    flag(name, Kind::Legacy, "", FlagSupport::Supported, "").with_yaml_key(YamlKey::Absent)
}

/// Flags of old versions. They are accepted and have no effect, as in etcd.
pub(crate) const LEGACY: &[Flag] = &[
    legacy("cluster-active-size"),
    legacy("cluster-remove-delay"),
    legacy("cluster-sync-interval"),
    legacy("config"),
    legacy("force"),
    legacy("max-result-buffer"),
    legacy("max-retry-attempts"),
    legacy("peer-heartbeat-interval"),
    legacy("peer-election-timeout"),
    legacy("retry-interval"),
    legacy("snapshot"),
    legacy("v"),
    legacy("vv"),
    legacy("test.coverprofile"),
    legacy("test.outputdir"),
];

/// Name of the setting with the common names that certificates of clients may have. Only the file has it.
pub(crate) const CLIENT_ALLOWED_CN: &str = "client-transport-security.allowed-cn";

/// Settings of the configuration file that are neither a flag nor a variable.
pub(crate) const FILE_ONLY: &[Flag] = &[flag(
    CLIENT_ALLOWED_CN,
    Kind::List,
    "",
    FlagSupport::Supported,
    "Allowed common names (CN) for client certificates.",
)];

/// Returns the settings that the configuration file of etcd 3.7 may have, and the flags without a key.
pub(crate) fn current() -> impl Iterator<Item = &'static Flag> {
    let flags = SECTIONS.iter().flat_map(|section| section.flags);
    flags.chain(FILE_ONLY)
}

/// Returns the flags of etcd 3.4 to 3.6 that etcd 3.7 does not have.
pub(crate) fn old() -> impl Iterator<Item = &'static Flag> {
    old_flags::FLAGS.iter().map(|old| &old.flag)
}

/// Returns the flags that no version of etcd has.
pub(crate) fn own() -> impl Iterator<Item = &'static Flag> {
    let sections = SECTIONS.iter().filter(|section| section.is_own);
    sections.flat_map(|section| section.flags)
}

/// Returns all flags. Those of old versions come last.
pub(crate) fn all() -> impl Iterator<Item = &'static Flag> {
    SECTIONS
        .iter()
        .flat_map(|section| section.flags)
        .chain(old())
        .chain(LEGACY)
}

/// Returns the flag with a name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}
