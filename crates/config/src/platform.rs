//! Options for the platform that runs a member. etcd has no such flags.

use std::fmt;
use std::path::PathBuf;

use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::member_config::Config;
use crate::version::Reported;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("reported-version", Kind::OneOf(&["3.7", "3.8"]), "3.7", FlagSupport::Supported,
        "Version of etcd that this member reports: 3.7 or 3.8. A cluster of 3.8 needs 3.8, which closes the way back to 3.7."),
    flag("root-password", Kind::Text, "", FlagSupport::Supported,
        "In a cluster without writes, creates the user root with this password and turns authentication on, before clients are served."),
    flag("root-password-file", Kind::Text, "", FlagSupport::Supported,
        "File with that password. It wins over --root-password."),
    flag("require-auth", Kind::Bool, "false", FlagSupport::Supported,
        "The root password also turns authentication on in a cluster that has had writes."),
    flag("allow-rke2", Kind::Bool, "false", FlagSupport::Supported,
        "Uses a data directory of RKE2 or k3s, although they open etcd's database themselves, and may fail without it."),
];

/// Options for the platform that runs a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub struct PlatformOptions {
    pub version: Reported,
    pub root_password: Option<Password>,
    pub requires_auth: bool,
    pub allows_rke2: bool,
}

/// Source of a password.
#[derive(Clone, PartialEq, Eq)]
#[doc(hidden)]
pub enum Password {
    Text(String),
    File(PathBuf),
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(quorate_log::HIDDEN)
    }
}

impl PlatformOptions {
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

impl Config {
    /// Returns the options for the platform that runs the member.
    #[doc(hidden)]
    pub fn platform(&self) -> &PlatformOptions {
        &self.observability.own.platform
    }
}
