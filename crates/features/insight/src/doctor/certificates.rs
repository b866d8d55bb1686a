//! The checks of certificates: those of the members, and the handshakes of the command itself.

use std::collections::BTreeMap;

use quorate_go_std::time::format_rfc3339_seconds;

use super::{DAY_S, Examined, Report};

const DAYS_MIN: f64 = 30.0;
const RENEW: &str = "renew the certificate; the member reloads the file automatically";
const OWN_CERTIFICATE: &str = "specify a valid client certificate with --cert and --key";

/// Words in the error of a connection, with their meaning and its remedy. The first row that matches counts.
#[rustfmt::skip]
const HANDSHAKE_FAILURES: [(&[&str], &str, &str); 7] = [
    (&["may expect TLS", "malformed HTTP response"], "The members expect TLS.", "use https endpoints, with --cacert, --cert and --key"),
    (&["has expired or is not yet valid"], "A member's certificate has expired, or is not yet valid.", RENEW),
    (&["signed by unknown authority"], "A member's certificate is from an unknown authority.", "specify that authority with --cacert"),
    (&["certificate is valid for", "certificate is not valid for", "cannot validate certificate for"], "A member's certificate is for other addresses.", "use an endpoint that the certificate names, or issue one for this address"),
    (&["certificate required", "CertificateRequired"], "The members require a client certificate.", OWN_CERTIFICATE),
    (&["expired certificate", "CertificateExpired"], "This command's client certificate has expired.", OWN_CERTIFICATE),
    (&["remote error: tls", "received fatal alert"], "The members reject this command's client certificate.", OWN_CERTIFICATE),
];

impl Report {
    /// Returns the report for endpoints that have all failed with these errors.
    #[must_use]
    pub fn of_no_member(errors: &[String]) -> Self {
        let text = errors.join("; ");
        let mut failures = HANDSHAKE_FAILURES.into_iter();
        let failure = failures.find(|(words, ..)| words.iter().any(|word| text.contains(word)));
        let (check, cause, remedy) = match failure {
            Some((_, cause, remedy)) => ("certificate", cause, remedy),
            None if errors.iter().all(|error| error.contains("lookup ")) && !errors.is_empty() => (
                "endpoint",
                "The names of the endpoints cannot be resolved.",
                "check the names, and the name servers in /etc/resolv.conf",
            ),
            None => (
                "member",
                "No member is available at these endpoints.",
                "check that the members are running; to see why one is still starting, use its --listen-metrics-urls as the endpoint",
            ),
        };
        let mut report = Self::default();
        report
            .add(check, None, format!("{cause} {text}"), remedy)
            .critical();
        report
    }

    /// Adds one finding for each file whose certificate has expired or expires soon. While a voter is not healthy, an expired one is
    /// the likely cause, and so comes before all other findings but those about lost files.
    pub(super) fn check_certificates(
        &mut self,
        members: &[Examined],
        now_s: f64,
        has_lost_files: bool,
    ) {
        let mut files = BTreeMap::<String, Vec<(f64, &Examined)>>::new();
        for examined in members {
            let metrics = examined.metrics.iter();
            let series =
                metrics.flat_map(|metrics| metrics.series("quorate_certificate_expiry_days"));
            for (file, days) in series.filter(|(_, days)| *days < DAYS_MIN) {
                files
                    .entry(file.concat())
                    .or_default()
                    .push((days, examined));
            }
        }
        for (file, mut holders) in files {
            let days = holders
                .iter()
                .map(|(days, _)| *days)
                .fold(DAYS_MIN, f64::min);
            let has_expired = days <= 0.0;
            holders.retain(|(own_days, _)| (*own_days <= 0.0) == has_expired);
            let labels = Vec::from_iter(holders.iter().map(|(_, holder)| holder.label()));
            let certificate = format!("certificate in {file} of {}", labels.join(", "));
            #[expect(clippy::cast_possible_truncation, reason = "it saturates")]
            let time = format_rfc3339_seconds((now_s + days * DAY_S).round() as i64);
            let who = holders
                .first()
                .filter(|_| holders.len() == 1)
                .map(|(_, holder)| *holder);
            if !has_expired {
                let problem =
                    format!("the {certificate} has {days:.0} days of validity left, until {time}");
                self.add("certificate", who, problem, RENEW);
                continue;
            }
            let problem = format!("The {certificate} expired at {time}, so new connections fail.");
            let is_cause = self.healthy_voters < self.voters && !has_lost_files;
            let finding = self.add("certificate", who, problem, RENEW);
            if is_cause {
                finding.critical();
                self.findings.rotate_right(1);
            }
        }
    }
}
