//! Tests of what `doctor` says first about expired, wrong and missing certificates.

use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{ServerSetup, TlsFiles, ctl};
use rcgen::{CertificateParams, date_time_ymd};

use crate::assertions::assert_has;
use crate::launch::{members, quorate, start_all};
use crate::machine::share_machine;
use crate::tls::Secured;

/// Returns the first line of `doctor` with these flags, and the remedy below it.
fn diagnosis(endpoint: &str, flags: &str) -> String {
    let report = ctl(endpoint, &format!("doctor --command-timeout=2s {flags}"));
    Vec::from_iter(report.lines().take(2)).join("\n")
}

fn flags_of(authority: &TlsFiles, own: &TlsFiles) -> String {
    let [authority, cert, key] =
        [&authority.authority, &own.own.cert, &own.own.key].map(|path| path.display());
    format!("--cacert={authority} --cert={cert} --key={key}")
}

#[test]
fn failed_handshake_is_named_with_its_flag() {
    let _turn = share_machine();
    let secured = Secured::new();
    let issue = |name, change: fn(&mut CertificateParams)| {
        secured.authority.issue_with(name, name, change).unwrap()
    };
    let good = secured.user("good");
    let stranger = Secured::new();
    let foreign = stranger.user("foreign");
    let expired = issue("expired", |params| {
        params.not_after = date_time_ymd(2020, 1, 1)
    });
    let elsewhere = issue("elsewhere", |params| params.subject_alt_names.truncate(1));
    let right = flags_of(&good, &good);
    let only_authority = format!("--cacert={}", good.authority.display());
    for (server, flags, cause, remedy) in [
        (&good, "", "The members expect TLS", "--cacert"),
        (
            &good,
            &only_authority,
            "require a client certificate",
            "--cert",
        ),
        (
            &good,
            &flags_of(&foreign, &good),
            "unknown authority.",
            "--cacert",
        ),
        (
            &good,
            &flags_of(&good, &expired),
            "client certificate has expired",
            "--cert",
        ),
        (
            &good,
            &flags_of(&good, &foreign),
            "client certificate",
            "--cert",
        ),
        (
            &expired,
            &right,
            "member's certificate has expired",
            "renew",
        ),
        (&elsewhere, &right, "for other addresses", "use an endpoint"),
    ] {
        let setup = ServerSetup::new(&quorate().with_tls(server)).unwrap();
        let _server = setup.spawn().unwrap();
        wait_for("ready to serve client requests", || setup.log());
        assert_has(&diagnosis(&setup.endpoint(), flags), &[cause, remedy]);
    }
}

#[test]
fn expired_peer_certificate_is_named_once_before_the_lost_quorum() {
    const LIFETIME: Duration = Duration::from_secs(20);
    let _turn = share_machine();
    let secured = Secured::new();
    let expiry = Instant::now() + LIFETIME;
    let not_after = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap() + LIFETIME;
    let peer = secured
        .authority
        .issue_with("peer", "peer", |params| params.not_after = not_after);
    let peer = peer.unwrap();
    let setups: [_; 3] = members(&quorate(), "https", |_| peer.args("peer-"));
    let mut servers = start_all(&setups);
    thread::sleep(expiry.saturating_duration_since(Instant::now()) + Duration::from_secs(1));
    for (server, setup) in servers.iter_mut().zip(&setups).skip(1) {
        server.kill().unwrap();
        *server = setup.spawn().unwrap();
    }
    let endpoint = setups[0].endpoint();
    wait_for("expired at", || diagnosis(&endpoint, ""));
    let report = ctl(&endpoint, "doctor --command-timeout=2s");
    assert!(report.starts_with("The certificate in"), "{report}");
    assert_eq!(report.matches("certificate in").count(), 1, "{report}");
}
