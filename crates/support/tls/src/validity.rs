//! Period in which the certificates of a file are valid.
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use crate::certificate::{Certificate, date_text};

/// Time before the expiry from which on warnings are logged.
const WARNING_TIME: Duration = Duration::from_hours(30 * 24);

/// Period in which all certificates of a file are valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Validity {
    file: PathBuf,
    /// First and last moment, since the Unix epoch.
    not_before: Duration,
    not_after: Duration,
}

impl Validity {
    /// Returns the period in which all `certificates` of a file are valid.
    pub(crate) fn of(file: &Path, certificates: &[Certificate]) -> Self {
        let periods = || certificates.iter().map(Certificate::validity);
        Self {
            file: file.to_owned(),
            not_before: periods().map(|(begin, _)| begin).max().unwrap_or_default(),
            not_after: periods().map(|(_, end)| end).min().unwrap_or_default(),
        }
    }

    /// Returns the path of the file.
    #[must_use]
    pub fn file(&self) -> &Path {
        &self.file
    }

    /// Returns the days until the first certificate expires; negative after that.
    #[must_use]
    pub fn days_left(&self, now: SystemTime) -> f64 {
        (self.not_after.as_secs_f64() - since_epoch(now).as_secs_f64()) / 86_400.0
    }

    /// Logs a warning if a certificate is not valid, or expires within 30 days.
    pub fn warn_if_due(&self, now: SystemTime) {
        let Some((message, remedy)) = self.problem(since_epoch(now)) else {
            return;
        };
        tracing::warn!(
            "cert-file" = %self.file.display(),
            "not-before" = date_text(self.not_before),
            "not-after" = date_text(self.not_after),
            remedy,
            "{message}"
        );
    }

    /// Returns a warning and its remedy if a certificate is not valid at `now` (since the Unix epoch) or expires soon.
    fn problem(&self, now: Duration) -> Option<(&'static str, &'static str)> {
        const RENEW: &str = "write a renewed certificate to this file; no restart is needed";
        if now < self.not_before {
            let remedy = "check the clocks of this machine and the issuer";
            Some(("certificate is not yet valid", remedy))
        } else if now > self.not_after {
            Some(("certificate has expired", RENEW))
        } else {
            (now + WARNING_TIME > self.not_after).then_some(("certificate expires soon", RENEW))
        }
    }
}

pub(crate) fn since_epoch(moment: SystemTime) -> Duration {
    moment.duration_since(UNIX_EPOCH).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_begin_thirty_days_before_the_expiry() {
        let day = |count: u64| Duration::from_hours(24 * count);
        let validity = Validity {
            file: PathBuf::new(),
            not_before: day(10),
            not_after: day(100),
        };
        let problem = |count| validity.problem(day(count)).map(|(message, _)| message);
        assert_eq!(problem(9), Some("certificate is not yet valid"));
        assert_eq!(problem(70), None);
        assert_eq!(problem(71), Some("certificate expires soon"));
        assert_eq!(problem(101), Some("certificate has expired"));
        assert!((validity.days_left(UNIX_EPOCH + day(102)) + 2.0).abs() < 1e-9);
    }
}
