//! Options of the limits by prefix. etcd has no such flags.

use std::path::PathBuf;

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("quota-guard", Kind::Text, "warn", FlagSupport::Supported,
        "Action when the database reaches 90% of its quota: 'warn' reports the dominant prefix, 'enforce' also blocks writes to it, and 'off' does neither."),
    flag("limits-file", Kind::Text, "", FlagSupport::Supported,
        "Path to a YAML file with per-prefix limits on live bytes, keys and history. Reloaded when it changes."),
    flag("metrics-with-prefixes", Kind::Bool, "false", FlagSupport::Supported,
        "Includes a prefix that has reached its limit in metric labels and alerts. Metrics can be read without authentication."),
];

/// Options of the limits by prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitOptions {
    /// Value of `--limits-file`.
    pub file: Option<PathBuf>,
    /// Value of `--quota-guard`.
    pub guard: QuotaGuard,
    /// Value of `--metrics-with-prefixes`.
    pub names_prefixes: bool,
}

/// Value of `--quota-guard`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaGuard {
    /// Nothing watches for a runaway writer.
    Off,
    /// A runaway writer is reported.
    Warn,
    /// It is also blocked.
    Enforce,
}

impl LimitOptions {
    /// Reads the flags. Fails for an unknown value of `--quota-guard`.
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Self, Error> {
        let guard = match flags.text("quota-guard") {
            "off" => QuotaGuard::Off,
            "warn" => QuotaGuard::Warn,
            "enforce" => QuotaGuard::Enforce,
            other => {
                return Err(Error::Invalid(format!(
                    "--quota-guard must be warn, enforce or off, not {other:?}"
                )));
            }
        };
        let file = Some(flags.text("limits-file")).filter(|path| !path.is_empty());
        Ok(Self {
            file: file.map(PathBuf::from),
            guard,
            names_prefixes: flags.bool("metrics-with-prefixes"),
        })
    }
}
