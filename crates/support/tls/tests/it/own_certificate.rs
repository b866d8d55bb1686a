//! Checks of a member's own certificates, without a connection.
use quorate_tls::{check_own_certificate, own_common_name};
use rcgen::ExtendedKeyUsagePurpose;
use test_kit::certificates::{issue, leaf};

use crate::authority::Fixture;

#[test]
fn own_certificate_is_checked_as_server_and_as_client() {
    let fixture = Fixture::new();
    let good = fixture.options(leaf("a"));
    check_own_certificate(&good, "localhost").unwrap();
    let mut legacy = leaf("localhost");
    let mut only_server = leaf("a");
    legacy.subject_alt_names.clear();
    only_server.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let mut foreign = good.clone();
    foreign.trusted_ca_file = fixture.file(Fixture::new().root.pem());
    for (options, host, text) in [
        (good, "[::1]", "valid for 127.0.0.1, not ::1"),
        (fixture.options(legacy), "localhost", "legacy Common Name"),
        (fixture.options(only_server), "localhost", "key usage"),
        (foreign, "localhost", "unknown authority"),
    ] {
        let error = check_own_certificate(&options, host).unwrap_err();
        assert!(error.to_string().contains(text), "{error}");
        assert_eq!(error.is_unknown_authority(), text == "unknown authority");
    }
}

#[test]
fn sha_1_is_reported_even_if_the_issuer_is_unknown() {
    let fixture = Fixture::new();
    let options = fixture.options_with(include_str!("../data/sha1.pem"));
    let error = check_own_certificate(&options, "localhost").unwrap_err();
    assert!(
        error.to_string().contains("insecure algorithm ECDSA-SHA1"),
        "{error}"
    );
    assert!(!error.is_unknown_authority());
}

#[test]
fn own_common_name_is_that_of_the_certificate_with_the_key() {
    let fixture = Fixture::new();
    let own = issue(leaf("alice"), &fixture.root);
    let text = fixture.root.pem() + &own.pem() + &own.key().serialize_pem();
    let file = fixture.file(text).unwrap();
    assert_eq!(own_common_name(&file, &file).unwrap(), "alice");
}
