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
        title: "Migration from etcd",
        flags: crate::migration::FLAGS,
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
        "Path to a YAML file with the configuration; flags and environment are then ignored. Durations in it are integers of nanoseconds.")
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

/// Flags that etcd warns about, with its messages.
pub(crate) const DEPRECATED: &[(&str, &str)] = &[
    (
        "max-snapshots",
        "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.",
    ),
    (
        "v2-deprecation",
        "--v2-deprecation is deprecated and scheduled for removal in v3.8. The default value is enforced, ignoring user input.",
    ),
];

/// Returns all flags. Those of old versions come last.
pub(crate) fn all() -> impl Iterator<Item = &'static Flag> {
    SECTIONS
        .iter()
        .flat_map(|section| section.flags)
        .chain(LEGACY)
}

/// Returns the flag with a name.
pub(crate) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}
