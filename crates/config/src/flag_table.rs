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
}

/// All flags except those of old versions, in the order of the help text.
pub(crate) const SECTIONS: &[Section] = &[
    Section {
        title: "Member",
        flags: member::FLAGS,
    },
    Section {
        title: "Clustering",
        flags: clustering::FLAGS,
    },
    Section {
        title: "Security",
        flags: security::FLAGS,
    },
    Section {
        title: "Auth",
        flags: security::AUTH,
    },
    Section {
        title: "Profiling and Monitoring",
        flags: observability::MONITORING,
    },
    Section {
        title: "Logging",
        flags: observability::LOGGING,
    },
    Section {
        title: "Distributed tracing",
        flags: observability::TRACING,
    },
    Section {
        title: "Features",
        flags: features::FLAGS,
    },
    Section {
        title: "v2 API",
        flags: v2::FLAGS,
    },
    Section {
        title: "Unsafe feature",
        flags: features::UNSAFE,
    },
    Section {
        title: "Resources",
        flags: crate::resource_limits::FLAGS,
    },
    Section {
        title: "Healing",
        flags: crate::healing::FLAGS,
    },
    Section {
        title: "Enabled by default",
        flags: crate::extras::FLAGS,
    },
    Section {
        title: "Audit log and console",
        flags: crate::insight::FLAGS,
    },
    Section {
        title: "Continuous backup",
        flags: crate::backup::FLAGS,
    },
    Section {
        title: "Limits by prefix",
        flags: crate::limits::FLAGS,
    },
    Section {
        title: "Shadow",
        flags: crate::shadow::FLAGS,
    },
    Section {
        title: "Migration from etcd",
        flags: crate::migration::FLAGS,
    },
    Section {
        title: "Platforms",
        flags: crate::platform::FLAGS,
    },
    Section {
        title: "This program",
        flags: PROGRAM,
    },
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
    let tables = [
        crate::resource_limits::FLAGS,
        crate::healing::FLAGS,
        crate::extras::FLAGS,
        crate::insight::FLAGS,
        crate::backup::FLAGS,
        crate::limits::FLAGS,
        crate::shadow::FLAGS,
        crate::migration::FLAGS,
        crate::platform::FLAGS,
    ];
    tables.into_iter().flatten()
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
