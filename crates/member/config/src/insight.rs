//! Options of the audit log and of the console.

use std::path::PathBuf;

use quorate_log::Rotation;

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("audit-log", Kind::Text, "", FlagSupport::Supported,
        "Path to the audit log, which records requests to this member as JSON lines."),
    flag("audit-log-level", Kind::Text, "writes", FlagSupport::Supported,
        "Requests to audit: 'admin' for administrative requests, 'writes' to add key and lease changes, or 'all'."),
    flag("audit-log-max-size", Kind::Uint, "100", FlagSupport::Supported,
        "Size in megabytes at which the audit log is rotated."),
    flag("audit-log-max-backups", Kind::Uint, "10", FlagSupport::Supported,
        "Maximum number of rotated audit logs to retain (0: unlimited)."),
    flag("console", Kind::Bool, "true", FlagSupport::Supported,
        "Serves the web console at /console/ on the client URLs. Defaults to the value of --enable-grpc-gateway."),
    flag("console-edits", Kind::Bool, "false", FlagSupport::Supported,
        "Allows console users to put and delete keys."),
    flag("console-cert-auth", Kind::Bool, "false", FlagSupport::Supported,
        "With --client-cert-auth, logs console users in by client certificate. Everyone behind a proxy gets the permissions of the proxy's certificate."),
];

/// Calls that get a line in the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditLevel {
    /// Administrative calls.
    Admin,
    /// These, and the writes of keys and leases.
    Writes,
    /// Reads too.
    All,
}

/// Options of the audit log and of the console.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InsightOptions {
    /// Path, level and rotation of the audit log, if there is one.
    pub audit: Option<(PathBuf, AuditLevel, Rotation)>,
    /// `None` if the flag is not given.
    pub has_console: Option<bool>,
    /// Value of `--console-edits`.
    pub allows_edits: bool,
    /// Value of `--console-cert-auth`.
    pub has_cert_auth: bool,
    /// The flags that were given, for a bug report.
    pub flags: GivenFlags,
}

/// The flags that were set, without their secrets, for a bug report.
///
/// Different flags can have the same meaning, so these take no part in the comparison and the debug output of a configuration.
#[derive(Clone, Default)]
pub struct GivenFlags(pub Vec<String>);

impl PartialEq for GivenFlags {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for GivenFlags {}

impl std::fmt::Debug for GivenFlags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("GivenFlags").finish_non_exhaustive()
    }
}

impl InsightOptions {
    /// Reads and checks the flags of the audit log and of the console.
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Self, Error> {
        let level = match flags.text("audit-log-level") {
            "admin" => AuditLevel::Admin,
            "writes" => AuditLevel::Writes,
            "all" => AuditLevel::All,
            other => {
                return Err(Error::Invalid(format!(
                    "--audit-log-level must be admin, writes or all, not {other:?}"
                )));
            }
        };
        let rotation = Rotation {
            max_bytes: flags
                .uint("audit-log-max-size")
                .max(1)
                .saturating_mul(1 << 20),
            max_backups: usize::try_from(flags.uint("audit-log-max-backups")).unwrap_or(0),
            max_age_days: 0,
        };
        let path = Some(flags.text("audit-log")).filter(|path| !path.is_empty());
        if !flags.is_given("audit-log") && flags.is_given("audit-log-level") {
            return Err(Error::Invalid(
                "--audit-log-level requires --audit-log".to_owned(),
            ));
        }
        Ok(Self {
            audit: path.map(|path| (path.into(), level, rotation)),
            has_console: flags.is_given("console").then(|| flags.bool("console")),
            allows_edits: flags.bool("console-edits"),
            has_cert_auth: flags.bool("console-cert-auth"),
            flags: GivenFlags(flags.describe_given()),
        })
    }
}
