//! Files as people have them. OpenSSL made those in `tests/data`.
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_tls::{ServerTls, TlsOptions};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use test_kit::certificates::{authority, issue, leaf, self_signed};

use crate::authority::{Fixture, assert_rejected, connect, pem};

const RSA: &str = include_str!("../data/rsa-pkcs1.pem");

fn options(cert: &Path, key: &Path) -> TlsOptions {
    TlsOptions {
        cert_file: Some(cert.into()),
        key_file: Some(key.into()),
        ..TlsOptions::default()
    }
}

/// Loads a certificate and a key from files with these contents.
fn load(cert: &str, key: &str) -> Result<ServerTls, String> {
    let dir = TempDir::new().unwrap();
    let cert_file = dir.path().join("a.crt");
    let key_file = dir.path().join("a.key");
    std::fs::write(&cert_file, cert).unwrap();
    std::fs::write(&key_file, key).unwrap();
    ServerTls::new(&options(&cert_file, &key_file), &[]).map_err(|error| error.to_string())
}

#[test]
fn keys_of_all_kinds_are_read() {
    let files = [
        RSA,
        include_str!("../data/p384-sec1.pem"),
        include_str!("../data/p521-sec1.pem"),
        include_str!("../data/ed25519-pkcs8.pem"),
        include_str!("../data/v1.pem"),
    ];
    for file in files {
        load(file, file).unwrap();
        load(&format!("\u{feff}{}", file.replace('\n', "\r\n")), file).unwrap();
    }
}

#[test]
fn certificates_may_have_any_order() {
    let ca_key = KeyPair::generate().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = params.self_signed(&ca_key).unwrap();
    let issuer = Issuer::new(params, ca_key);
    let leaf = CertificateParams::default()
        .signed_by(&key, &issuer)
        .unwrap();
    load(&format!("{}{}", ca.pem(), leaf.pem()), &key.serialize_pem()).unwrap();
}

#[test]
fn errors_say_the_file_the_reason_and_the_remedy() {
    let key = &RSA[RSA.find("-----BEGIN RSA").unwrap()..];
    let certificate = RSA.strip_suffix(key).unwrap();
    let cases = [
        (
            key,
            key,
            "a.crt: tls: failed to find certificate PEM data in certificate input, but did find a private key",
        ),
        ("", key, "a.crt: tls: failed to find any PEM data"),
        (
            certificate,
            certificate,
            "a.key: tls: found a certificate rather than a key",
        ),
        (
            certificate,
            include_str!("../data/encrypted.pem"),
            "a.key: the private key is encrypted; decrypt it",
        ),
        (
            certificate,
            include_str!("../data/v1.pem"),
            "a.crt: tls: private key does not match public key; specify this certificate's key",
        ),
        (
            certificate,
            include_str!("../data/rsa-1024.pem"),
            "a.key: tls: failed to parse private key: the RSA key has 1024 bits; use RSA with 2048",
        ),
        (
            certificate,
            include_str!("../data/rsa-three-primes.pem"),
            "a.key: tls: failed to parse private key: the RSA key has more than two primes; reissue",
        ),
        (
            &certificate[..certificate.len() - 40],
            key,
            "a.crt: a PEM block has no end",
        ),
    ];
    for (certificate, key, expected) in cases {
        let error = load(certificate, key).unwrap_err();
        assert!(error.contains(expected), "{error:?} lacks {expected:?}");
    }
    let missing = Path::new("/nonexistent/a.crt");
    let error = ServerTls::new(&options(missing, missing), &[]).unwrap_err();
    let expected = "/nonexistent/a.crt: no such file or directory; check the path";
    assert_eq!(error.to_string(), expected);
}

fn block(label: &str, der: &[u8]) -> String {
    let base64 = STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n")
}

#[tokio::test]
async fn every_authority_of_a_bundle_is_trusted_unless_it_is_commented_out() {
    let fixture = Fixture::new();
    let client = fixture.options(leaf("a"));
    let mut server = fixture.options(leaf("b"));
    let first = self_signed(authority("other")).pem();
    let second = fixture.root.pem();
    for bundle in [
        format!("\u{feff}{first}\u{feff}{second}"),
        format!("{}{second}", first.trim_end()),
        format!("Bag Attributes\n    friendlyName: a\n{first}subject=CN = root\n{second}"),
        first.clone() + &block("TRUSTED CERTIFICATE", fixture.root.der()),
        first.clone() + &block("X509 CERTIFICATE", fixture.root.der()),
    ] {
        server.trusted_ca_file = fixture.file(&bundle);
        assert_eq!(
            connect(&server, &client).await.as_deref(),
            Ok("a"),
            "{bundle}"
        );
    }
    server.trusted_ca_file = fixture.file(format!("{first}#{}", second.replace('\n', "\n#")));
    assert_rejected(connect(&server, &client).await, "unknown authority", "");
}

#[test]
fn bundle_with_an_authority_that_cannot_be_read_is_an_error() {
    let fixture = Fixture::new();
    let mut options = fixture.options(leaf("a"));
    let text = fixture.root.pem();
    let der = fixture.root.der();
    let with_trust = block("TRUSTED CERTIFICATE", &[&der[..], b"\x30\0"].concat());
    for (part, expected) in [
        (with_trust.as_bytes(), "(line 1); remove its trust settings"),
        (
            block("PKCS7", b"\x30\0").as_bytes(),
            "\"PKCS7\" cannot be used",
        ),
        (&text.as_bytes()[..100], "a PEM block has no end (line 1)"),
        (
            &text.as_bytes()[100..],
            "a PEM block has an end and no begin",
        ),
        (&[&der[..], b"\n"].concat(), "such as DER"),
    ] {
        options.trusted_ca_file = fixture.file([part, text.as_bytes()].concat());
        let error = ServerTls::new(&options, &[]).unwrap_err().to_string();
        assert!(error.contains(expected), "{error:?} lacks {expected:?}");
    }
}

#[test]
fn key_may_follow_its_certificate_and_its_parameters() {
    let own = self_signed(leaf("a"));
    let parameters = block("EC PARAMETERS", b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07");
    let key = own.key().serialize_pem();
    let file = format!("\u{feff}{}{parameters}\u{feff}{key}", own.pem());
    load(&file, &file).unwrap();
}

#[test]
fn issuer_that_only_go_rejects_does_not_stop_the_start() {
    let mut params = authority("issuer");
    let huge = rcgen::CustomExtension::from_oid_content(&[2, 25, 1 << 40], vec![5, 0]);
    params.custom_extensions.push(huge);
    let issuer = self_signed(params);
    let file = pem(&[&issue(leaf("a"), &issuer), &issuer]);
    load(&file, &file).unwrap();
    let cut = file.clone() + &block("CERTIFICATE", &issuer.der()[..100]);
    assert!(
        load(&cut, &file)
            .unwrap_err()
            .contains("malformed certificate")
    );
    let own = pem(&[&issuer]);
    assert!(load(&own, &own).unwrap_err().contains("OID"));
}
