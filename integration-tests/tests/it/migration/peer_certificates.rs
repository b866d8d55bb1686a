//! A member whose peer certificate cannot work leaves the directory of etcd as it is.

use std::net::TcpListener;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{ServerSetup, TlsFiles};
use rcgen::{CertificateParams, date_time_ymd};

use super::{assert_refused, ctl_at, data};
use crate::assertions::assert_has;
use crate::launch::{members, quorate, start_all, with_args};
use crate::tls::Secured;

/// Returns the two stopped members of a cluster with TLS between them. The directory of the first has etcd's format.
fn cluster(files: [&TlsFiles; 2]) -> [ServerSetup; 2] {
    let setups = members(&quorate(), "https", |number| files[number].args("peer-"));
    let mut servers = start_all(&setups);
    ctl_at(&setups[0], "put key value");
    for server in &mut servers {
        server.terminate().unwrap();
    }
    data("to-etcd", &setups[0].data_dir());
    setups
}

#[test]
fn member_that_could_not_work_is_refused_before_the_conversion() {
    let secured = Secured::new();
    let [mut first, second] = cluster([&secured.server; 2]);
    let issue = |name, change: fn(&mut CertificateParams)| {
        let files = secured.authority.issue_with(name, "127.0.0.1", change);
        files.unwrap().args("peer-")
    };
    let without_names = issue("a", |params| params.subject_alt_names.clear());
    let expired = issue("b", |params| params.not_after = date_time_ymd(2001, 1, 1));
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let metrics = format!(
        "--listen-metrics-urls=http://{}",
        taken.local_addr().unwrap()
    );
    let jwt = "--auth-token=jwt,sign-method=RS256,priv-key=no.key";
    // A flag that is given again replaces its earlier value.
    let mut sound = secured.server.args("peer-");
    sound.extend(
        [
            "--auth-token=simple",
            "--listen-metrics-urls=http://127.0.0.1:0",
        ]
        .map(String::from),
    );
    for (args, reason) in [
        (without_names, "would reject the peer certificate"),
        (expired, "would reject the peer certificate"),
        (vec!["--peer-key-file=missing.key".into()], "missing.key"),
        (vec![jwt.into()], "no.key"),
        (vec![metrics], "already in use"),
    ] {
        first = with_args(assert_refused(first, &args, reason), &sound);
    }

    // Only a member that runs shows whom it trusts.
    let second_server = second.spawn().unwrap();
    wait_for("is starting a new election", || {
        second_server.log_since_start()
    });
    let foreign = Secured::new();
    let mut distrusted = foreign.server.clone();
    distrusted.authority = secured.authority.file();
    for files in [&foreign.server, &distrusted] {
        first = assert_refused(first, &files.args("peer-"), "TLS fails with https://");
    }

    let first = with_args(first, &sound);
    let _first_server = first.start().unwrap();
    assert_eq!(ctl_at(&first, "get key"), "key\nvalue\n");
}

#[test]
fn members_that_trust_only_the_authority_of_each_other_are_converted() {
    let (a, b) = (Secured::new(), Secured::new());
    let files = [(&a, &b), (&b, &a)].map(|(own, other)| TlsFiles {
        own: own.server.own.clone(),
        authority: other.authority.file(),
    });
    let setups = cluster(files.each_ref());
    let _servers = start_all(&setups);
    assert_has(&setups[0].log(), &["converted the etcd data directory"]);
    assert_eq!(ctl_at(&setups[0], "get key"), "key\nvalue\n");
}
