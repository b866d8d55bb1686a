//! Connections with TLS and over Unix sockets.

use quorate_integration_tests::{Authority, free_port};

use super::program::{Program, assert_ends};
use crate::launch::start_member;

#[test]
fn commands_use_certificates_and_name_the_reason_of_a_failed_handshake() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::create(dir.path()).unwrap();
    let files = authority.issue("root").unwrap().own;
    let [ca, cert, key] =
        [authority.file(), files.cert, files.key].map(|path| path.display().to_string());
    let https = format!("https://127.0.0.1:{}", free_port());
    let unixs = format!("unixs://{}/localhost:1", dir.path().display());
    let _server = start_member(&[
        &format!("--listen-client-urls={https},{unixs}"),
        &format!("--advertise-client-urls={https}"),
        &format!("--cert-file={cert}"),
        &format!("--key-file={key}"),
        &format!("--trusted-ca-file={ca}"),
    ]);
    let ctl = Program::new("quoratectl")
        .with("CACERT", &ca)
        .with("CERT", &cert)
        .with("KEY", &key);
    for (endpoint, line) in [
        (&https[..], "put a b"),
        (&https["https://".len()..], "endpoint health --cluster"),
        (&https, "snapshot save backup"),
        (&https, "lock l /bin/true"),
        (&unixs, "endpoint status --cluster"),
    ] {
        ctl.ok(&format!("--endpoints {endpoint} {line}"));
    }
    ctl.until(
        &format!("--endpoints {https} top -n 1 --interval 100ms"),
        |output| output.contains(" MB "),
    );
    let ctl = Program::new("etcdctl").with("ENDPOINTS", &https);
    assert_eq!(
        ctl.ok(&format!(
            "get a --cert {cert} --key {key} --insecure-skip-tls-verify"
        )),
        "a\nb"
    );
    assert_ends(
        &ctl.run(&format!("get a --cert {cert}")),
        &format!("must both be present[key: , cert: {cert}]\nexit 128"),
    );
    assert_ends(
        &ctl.run("get a --cacert="),
        "empty string is passed to --cacert option\nexit 128",
    );
    for (flags, reason) in [
        (
            format!("--cert {cert} --key {key}"),
            "x509: certificate signed by unknown authority",
        ),
        (format!("--cacert {ca}"), "remote error: tls: "),
    ] {
        let waiting = ctl.spawn(&format!("watch a {flags}")).first_error_line();
        assert!(waiting.contains(reason), "{waiting}");
        ctl.until(
            &format!("get a --command-timeout 500ms {flags}"),
            |output| {
                let error = output.split_once("\nError: context deadline exceeded: ");
                error
                    .is_some_and(|(_, error)| error.contains(reason) && error.ends_with("\nexit 1"))
            },
        );
    }
}
