//! Options of the continuous backup. etcd has no such flags.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use crate::error::Error;
use crate::flag::{Flag, FlagSupport, Kind, flag};
use crate::flag_set::FlagSet;
use crate::go_values::parse_duration;
use crate::member_config::duration;
use crate::parse_moment;

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const DAY_NANOS: i64 = 24 * 3_600 * 1_000_000_000;

#[rustfmt::skip]
pub(crate) const FLAGS: &[Flag] = &[
    flag("backup-url", Kind::Text, "", FlagSupport::Supported,
        "Enables continuous backup to this archive: s3://BUCKET/PREFIX or file:///DIR. Use the same URL on all members."),
    flag("backup-endpoint", Kind::Text, "", FlagSupport::Supported,
        "URL of the S3 endpoint (default: AWS_ENDPOINT_URL, or Amazon S3)."),
    flag("backup-region", Kind::Text, "", FlagSupport::Supported,
        "Region of the bucket (default: AWS_REGION, or us-east-1)."),
    flag("backup-virtual-hosted", Kind::Bool, "false", FlagSupport::Supported,
        "Uses virtual-hosted-style S3 URLs instead of path-style URLs."),
    flag("backup-kms-key", Kind::Text, "", FlagSupport::Supported,
        "KMS key for server-side encryption of new objects (SSE-KMS)."),
    flag("backup-ca-file", Kind::Text, "", FlagSupport::Supported,
        "Path to the CA bundle for verifying the S3 server (default: AWS_CA_BUNDLE, or the system CAs)."),
    flag("backup-proxy", Kind::Text, "", FlagSupport::Supported,
        "HTTP proxy for S3 requests."),
    flag("backup-instance-credentials", Kind::Bool, "false", FlagSupport::Supported,
        "Fetches credentials from the cloud's instance metadata service if the environment provides none."),
    flag("backup-key-file", Kind::Text, "", FlagSupport::Supported,
        "Path to a file of encryption keys, one per line. The first key encrypts new objects; all keys are used for decryption."),
    flag("backup-interval", Kind::Period, "5s", FlagSupport::Supported,
        "Interval between uploads of new entries."),
    flag("backup-retention", Kind::Period, "7d", FlagSupport::Supported,
        "Retention period for point-in-time restores ('none': keep everything)."),
    flag("backup-log-bytes", Kind::Bytes, "0", FlagSupport::Supported,
        "Maximum size of the WAL retained while the backup lags. Exceeding it leaves a gap in the archive (0: 1GiB, or half the memory limit)."),
    flag("backup-restore", Kind::Bool, "false", FlagSupport::Supported,
        "Bootstraps a new cluster from the archive, by default at its latest revision. Requires --rejoin if the member has peers."),
    flag("backup-guard", Kind::Bool, "false", FlagSupport::Supported,
        "Makes empty members wait for a restore instead of bootstrapping a new cluster if the archive contains data. Requires --rejoin."),
    flag("backup-restore-timeline", Kind::Text, "", FlagSupport::Supported,
        "Timeline for --backup-restore, as shown by `quoratectl backup list` (default: the newest)."),
    flag("backup-restore-revision", Kind::Uint, "0", FlagSupport::Supported,
        "Revision for --backup-restore (0: the newest)."),
    flag("backup-restore-time", Kind::Text, "", FlagSupport::Supported,
        "Point in time for --backup-restore, such as '2026-12-26 14:05 +01:00'."),
    flag("backup-rehearsal-interval", Kind::Period, "none", FlagSupport::Supported,
        "Interval between rehearsals, in which one member restores the latest backup to a scratch directory and compares it with the cluster."),
    flag("backup-rehearsal-dir", Kind::Text, "", FlagSupport::Supported,
        "Scratch directory for rehearsals (default: the data directory)."),
];

/// Options of the continuous backup. Empty texts and paths are not set.
#[derive(Clone, PartialEq, Eq)]
pub struct BackupOptions {
    /// Value of `--backup-url`.
    pub url: String,
    /// Value of `--backup-endpoint`.
    pub endpoint: String,
    /// Value of `--backup-region`.
    pub region: String,
    /// Value of `--backup-virtual-hosted`.
    pub virtual_hosted: bool,
    /// Value of `--backup-kms-key`.
    pub kms_key: String,
    /// Value of `--backup-ca-file`.
    pub ca_file: PathBuf,
    /// Value of `--backup-proxy`.
    pub proxy: String,
    /// Value of `--backup-instance-credentials`.
    pub instance_credentials: bool,
    /// Value of `--backup-key-file`.
    pub key_file: PathBuf,
    /// Value of `--backup-interval`.
    pub interval: Duration,
    /// Time for which history is kept; `None` keeps all.
    pub retention: Option<Duration>,
    /// Value of `--backup-log-bytes`, unless that is 0.
    pub log_bytes: Option<u64>,
    /// Value of `--backup-restore`.
    pub restores: bool,
    /// Value of `--backup-guard`.
    pub guards: bool,
    /// Value of `--backup-restore-timeline`.
    pub restore_timeline: String,
    /// Revision to restore, if one is given.
    pub restore_revision: Option<i64>,
    /// Time to restore in milliseconds since 1970, if one is given.
    pub restore_time_ms: Option<u64>,
    /// Time between two rehearsals of a restore, if there are any.
    pub rehearsal_interval: Option<Duration>,
    /// Value of `--backup-rehearsal-dir`.
    pub rehearsal_dir: PathBuf,
}

impl BackupOptions {
    /// Reads and checks the flags of the backup. Returns `None` without `backup-url`.
    pub(crate) fn from_flags(flags: &FlagSet) -> Result<Option<Self>, Error> {
        let text = |name| flags.text(name).to_owned();
        let period = |name| Some(duration(flags, name)).filter(|time| !time.is_zero());
        let restore_time_ms = match flags.text("backup-restore-time") {
            "" => None,
            text => {
                let invalid =
                    |why| Error::Invalid(format!("--backup-restore-time {text:?}: {why}"));
                Some(parse_moment(text).map_err(invalid)?)
            }
        };
        let revision = i64::try_from(flags.uint("backup-restore-revision")).unwrap_or(i64::MAX);
        let options = Self {
            url: text("backup-url"),
            endpoint: text("backup-endpoint"),
            region: text("backup-region"),
            virtual_hosted: flags.bool("backup-virtual-hosted"),
            kms_key: text("backup-kms-key"),
            ca_file: text("backup-ca-file").into(),
            proxy: text("backup-proxy"),
            instance_credentials: flags.bool("backup-instance-credentials"),
            key_file: text("backup-key-file").into(),
            interval: duration(flags, "backup-interval"),
            retention: period("backup-retention"),
            log_bytes: Some(flags.uint("backup-log-bytes")).filter(|bytes| *bytes > 0),
            restores: flags.bool("backup-restore"),
            guards: flags.bool("backup-guard"),
            restore_timeline: text("backup-restore-timeline"),
            restore_revision: Some(revision).filter(|revision| *revision > 0),
            restore_time_ms,
            rehearsal_interval: period("backup-rehearsal-interval"),
            rehearsal_dir: text("backup-rehearsal-dir").into(),
        };
        let invalid = |text: &str| Err(Error::Invalid(text.to_owned()));
        if options.url.is_empty() {
            if options.restores {
                return invalid("--backup-restore requires --backup-url");
            }
            if options.guards {
                return invalid("--backup-guard requires --backup-url");
            }
            if options.rehearsal_interval.is_some() {
                return invalid("--backup-rehearsal-interval requires --backup-url");
            }
            return Ok(None);
        }
        if options.restore_revision.is_some() && options.restore_time_ms.is_some() {
            return invalid("set --backup-restore-revision or --backup-restore-time, not both");
        }
        if options.interval < INTERVAL_MIN {
            return invalid("--backup-interval must be at least 100ms");
        }
        Ok(Some(options))
    }

    /// Returns true if a restore has a timeline, a revision or a time.
    #[must_use]
    pub fn names_a_moment(&self) -> bool {
        let has_moment = self.restore_revision.is_some() || self.restore_time_ms.is_some();
        has_moment || !self.restore_timeline.is_empty()
    }
}

impl fmt::Debug for BackupOptions {
    /// Leaves out the URLs, which may have credentials.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackupOptions").finish_non_exhaustive()
    }
}

/// Parses a duration of Go, which may begin with whole days as in `7d12h`, into nanoseconds. The word `none` gives 0.
/// Returns `None` if the text is invalid or negative.
pub(crate) fn parse_period(text: &str) -> Option<i64> {
    if text == "none" {
        return Some(0);
    }
    let (days, remainder) = match text.split_once('d') {
        Some((days, "")) => (days.parse::<u32>().ok()?, "0"),
        Some((days, remainder)) => (days.parse().ok()?, remainder),
        None => (0, text),
    };
    let nanos = parse_duration(remainder).ok().filter(|nanos| *nanos >= 0)?;
    DAY_NANOS.checked_mul(days.into())?.checked_add(nanos)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Config;
    use crate::tests::{config, exit, output_text, with_file};

    #[test]
    fn periods_have_days_in_flags_and_files() {
        let retention = |config: Config| {
            config
                .backup
                .as_ref()
                .unwrap()
                .retention
                .map(|t| t.as_secs())
        };
        assert_eq!(
            retention(config(&["--backup-url=file:///a"]).0),
            Some(7 * 86_400)
        );
        for (text, seconds) in [
            ("1d1h", Some(90_000)),
            ("90m", Some(5_400)),
            ("none", None),
            ("0", None),
        ] {
            let flag = format!("--backup-retention={text}");
            assert_eq!(
                retention(config(&["--backup-url=file:///a", &flag]).0),
                seconds
            );
            let file = format!("backup-url: file:///a\nbackup-retention: {text}");
            assert_eq!(
                retention(with_file(&file, |flag| config(&[flag])).0),
                seconds
            );
        }
        for bad in ["7", "-1h", "1.5d", "d", "7 days"] {
            assert_eq!(parse_period(bad), None, "{bad}");
        }
        assert!(output_text(&exit(&["--backup-restore"], &[])).contains("requires --backup-url"));
    }
}
