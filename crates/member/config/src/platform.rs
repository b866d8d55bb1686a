//! Options for the platform that runs a member. etcd has no such flags.

use std::fmt;
use std::path::PathBuf;

use crate::flag::{Flag, FlagSupport, Kind, Value, flag};
use crate::flag_set::FlagSet;
use crate::version::Reported;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("reported-version", Kind::OneOf(&["3.7", "3.8"]), "3.7", FlagSupport::Supported,
        "The etcd version that this member reports: 3.7 or 3.8. A 3.8 cluster requires 3.8, which prevents rolling back to 3.7."),
    flag("root-password", Kind::Text, "", FlagSupport::Supported,
        "Creates the root user with this password and enables authentication before serving clients. The variable applies only to a cluster that has had no writes."),
    flag("root-password-file", Kind::Text, "", FlagSupport::Supported,
        "Path to a file containing the root password. Overrides --root-password."),
    flag("require-auth", Kind::Bool, "false", FlagSupport::Supported,
        "Applies the root password and enables authentication even if the cluster has had writes. Enabled by default if the password comes from a flag or the configuration file."),
    flag("allow-rke2", Kind::Bool, "false", FlagSupport::Supported,
        "Allows using an RKE2 or k3s data directory. Both open etcd's database directly and may fail without it."),
];

/// Options for the platform that runs a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlatformOptions {
    /// Version of etcd that the member reports.
    pub version: Reported,
    /// Password of the user `root`, if one is given.
    pub root_password: Option<Password>,
    /// Value of `--require-auth`.
    pub requires_auth: bool,
    /// Value of `--allow-rke2`.
    pub allows_rke2: bool,
}

/// Source of a password.
#[derive(Clone, PartialEq, Eq)]
pub enum Password {
    /// The password itself.
    Text(String),
    /// A file that has it.
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(quorate_log::HIDDEN)
    }
}

impl PlatformOptions {
    /// Reads the flags. The password file takes precedence over the password.
    pub(crate) fn from_flags(flags: &FlagSet) -> Self {
        Self {
            version: match flags.text("reported-version") {
                "3.8" => Reported::NEXT,
                _ => Reported::DEFAULT,
            },
            root_password: match (
                flags.text("root-password-file"),
                flags.text("root-password"),
            ) {
                ("", "") => None,
                ("", text) => Some(Password::Text(text.to_owned())),
                (path, _) => Some(Password::File(path.into())),
            },
            requires_auth: flags.bool("require-auth"),
            allows_rke2: flags.bool("allow-rke2"),
        }
    }
}

pub(crate) fn has_root_password(flags: &FlagSet) -> bool {
    PlatformOptions::from_flags(flags).root_password.is_some()
}

/// Turns `--require-auth` on, unless it is given.
pub(crate) fn require_auth_by_default(flags: &mut FlagSet) {
    if !flags.is_given("require-auth") {
        flags.put("require-auth", Value::Bool(true));
    }
}
