//! Outages by expired, wrong and missing certificates.

use std::thread;
use std::time::{Duration, Instant, UNIX_EPOCH};

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{ServerSetup, TlsFiles};
use rcgen::{CertificateParams, date_time_ymd};

use super::Diagnosis;
use crate::launch::{members, quorate, start_all};
use crate::tls::Secured;

fn flags_of(authority: &TlsFiles, own: &TlsFiles) -> String {
    let [authority, cert, key] =
        [&authority.authority, &own.own.cert, &own.own.key].map(|path| path.display());
    format!("--cacert={authority} --cert={cert} --key={key}")
}

fn issue(secured: &Secured, change: fn(&mut CertificateParams)) -> TlsFiles {
    secured.authority.issue_with("odd", "odd", change).unwrap()
}

fn issue_expired(secured: &Secured) -> TlsFiles {
    issue(secured, |params| {
        params.not_after = date_time_ymd(2020, 1, 1)
    })
}

/// Examines a member that has the certificate `server`, with these flags.
fn connect(diagnosis: &Diagnosis, server: &TlsFiles, flags: &str) {
    let setup = ServerSetup::new(&quorate().with_tls(server)).unwrap();
    let _server = setup.spawn().unwrap();
    wait_for("ready to serve client requests", || setup.log());
    diagnosis.expect(&setup.endpoint(), flags);
}

pub(super) fn omit_tls(diagnosis: &Diagnosis) {
    let secured = Secured::new();
    connect(diagnosis, &secured.user("good"), "");
}

pub(super) fn omit_client_certificate(diagnosis: &Diagnosis) {
    let secured = Secured::new();
    let good = secured.user("good");
    let only_authority = format!("--cacert={}", good.authority.display());
    connect(diagnosis, &good, &only_authority);
}

pub(super) fn trust_another_authority(diagnosis: &Diagnosis) {
    let [secured, stranger] = [Secured::new(), Secured::new()];
    let good = secured.user("good");
    connect(diagnosis, &good, &flags_of(&stranger.user("other"), &good));
}

pub(super) fn present_a_foreign_certificate(diagnosis: &Diagnosis) {
    let [secured, stranger] = [Secured::new(), Secured::new()];
    let good = secured.user("good");
    connect(diagnosis, &good, &flags_of(&good, &stranger.user("other")));
}

pub(super) fn present_an_expired_certificate(diagnosis: &Diagnosis) {
    let secured = Secured::new();
    let good = secured.user("good");
    connect(diagnosis, &good, &flags_of(&good, &issue_expired(&secured)));
}

pub(super) fn serve_an_expired_certificate(diagnosis: &Diagnosis) {
    let secured = Secured::new();
    let good = secured.user("good");
    connect(diagnosis, &issue_expired(&secured), &flags_of(&good, &good));
}

pub(super) fn serve_a_certificate_for_other_addresses(diagnosis: &Diagnosis) {
    let secured = Secured::new();
    let good = secured.user("good");
    let elsewhere = issue(&secured, |params| params.subject_alt_names.truncate(1));
    connect(diagnosis, &elsewhere, &flags_of(&good, &good));
}

pub(super) fn restart_after_the_peer_certificate_has_expired(diagnosis: &Diagnosis) {
    const LIFETIME: Duration = Duration::from_secs(20);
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
    let report = diagnosis.expect(&setups[0].endpoint(), "");
    assert_eq!(report.matches("certificate in").count(), 1, "{report}");
}
