//! Certificates that Go and etcd accept or reject, with their texts and alerts.
use quorate_tls::{ClientTls, ServerTls, TlsOptions, TlsVersion};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, DnValue, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, KeyUsagePurpose, NameConstraints, SanType, date_time_ymd,
};
use test_kit::certificates::{authority, issue, leaf, self_signed};

use crate::authority::{Fixture, assert_rejected, connect, connect_from, pem};

const BAD: &str = "remote error: tls: bad certificate";
const UNKNOWN: &str = "remote error: tls: unknown certificate authority";

#[tokio::test]
async fn self_signed_authorities_with_all_keys_serve_as_leaves_in_both_versions() {
    let fixture = Fixture::new();
    let files = [
        ("rsa-pkcs1", include_str!("../data/rsa-pkcs1.pem")),
        ("p384-sec1", include_str!("../data/p384-sec1.pem")),
        ("p521-sec1", include_str!("../data/p521-sec1.pem")),
        ("ed25519-pkcs8", include_str!("../data/ed25519-pkcs8.pem")),
    ];
    for (name, file) in files {
        for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
            let mut options = fixture.options_with(file);
            options.trusted_ca_file.clone_from(&options.cert_file);
            options.max_version = Some(version);
            assert_eq!(connect(&options, &options).await.as_deref(), Ok(name));
        }
    }
}

#[tokio::test]
async fn version_1_is_accepted_from_clients_and_names_no_server() {
    let fixture = Fixture::new();
    let both = fixture.root.pem() + include_str!("../data/ca.pem");
    let mut old = fixture.options_with(include_str!("../data/v1.pem"));
    let mut new = fixture.options(leaf("new"));
    assert_rejected(connect(&new, &old).await, "unknown authority", UNKNOWN);
    new.trusted_ca_file = fixture.file(both);
    for version in [TlsVersion::Tls12, TlsVersion::Tls13] {
        old.max_version = Some(version);
        assert_eq!(connect(&new, &old).await.as_deref(), Ok("v1"));
    }
    let text = "x509: certificate is not valid for any names, but wanted to match localhost";
    assert_rejected(connect(&old, &new).await, BAD, text);
}

#[tokio::test]
async fn server_needs_the_host_among_its_alternative_names() {
    let fixture = Fixture::new();
    let mut client = fixture.options(leaf("client"));
    let mut legacy = leaf("localhost");
    legacy.subject_alt_names.clear();
    let text = "x509: certificate relies on legacy Common Name field, use SANs instead";
    assert_rejected(connect(&fixture.options(legacy), &client).await, BAD, text);
    let server = fixture.options(leaf("server"));
    client.server_name = Some("127.0.0.2".into());
    let text = "x509: certificate is valid for 127.0.0.1, not 127.0.0.2";
    assert_rejected(connect(&server, &client).await, BAD, text);
    client.skips_verification = true;
    assert_eq!(connect(&server, &client).await.as_deref(), Ok("client"));
}

type Change = fn(&mut CertificateParams);

/// Returns changes of a chain: the position from the leaf on, the change, and the texts of server and client.
#[rustfmt::skip]
fn changes() -> [(usize, Change, &'static str, &'static str); 19] {
    let expire: Change = |params| params.not_after = date_time_ymd(2020, 1, 1);
    let only_server: Change =
        |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    let critical: Change = |params| {
        let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        extension.set_criticality(true);
        params.custom_extensions.push(extension);
    };
    let long_path: Change = |params| {
        let constraints = vec![0x30, 9, 1, 1, 0xff, 2, 4, 0x7f, 0xff, 0xff, 0xff];
        params.is_ca = IsCa::NoCa;
        params.custom_extensions.push(CustomExtension::from_oid_content(&[2, 5, 29, 19], constraints));
    };
    let other_names: Change = |params| {
        params.name_constraints = Some(NameConstraints {
            permitted_subtrees: vec![GeneralSubtree::DnsName("example.org".into())],
            excluded_subtrees: Vec::new(),
        });
    };
    [
        (0, |_| {}, "", ""),
        (0, |p| p.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any], "", ""),
        (0, expire, "has expired or is not yet valid: current time", "expired certificate"),
        (1, expire, "is after 2020-01-01T00:00:00Z", "expired certificate"),
        (2, expire, "is after 2020-01-01T00:00:00Z", "expired certificate"),
        (0, |p| p.not_before = date_time_ymd(4000, 1, 1), "is before 4000", "expired"),
        (0, only_server, "incompatible key usage", BAD),
        (1, only_server, "incompatible key usage", BAD),
        (0, |p| p.not_before = date_time_ymd(1, 1, 1), "", ""),
        (1, |p| p.not_before = date_time_ymd(1960, 1, 1), "", ""),
        (2, long_path, "", ""),
        (1, |p| p.key_usages = vec![KeyUsagePurpose::DigitalSignature], "not authorized to sign other", BAD),
        (1, critical, "unhandled critical extension", BAD),
        (2, critical, "unhandled critical extension", BAD),
        (0, critical, "unhandled critical extension", BAD),
        (1, |p| p.is_ca = IsCa::ExplicitNoCa, "not authorized to sign other", BAD),
        (2, |p| p.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)), "too many", BAD),
        (1, other_names, " name", BAD),
        (2, other_names, " name", BAD),
    ]
}

/// Each rule holds for ordinary leaves, and for those that are authorities.
#[tokio::test]
async fn chains_are_verified_by_the_rules_of_go() {
    let fixture = Fixture::new();
    for (position, change, server_text, client_text) in changes() {
        for first in [leaf("client"), authority("client")] {
            let mut all = [first, authority("middle"), authority("top")];
            change(&mut all[position]);
            let [first, middle, top] = all;
            let top = self_signed(top);
            let middle = issue(middle, &top);
            let client = fixture.options_with(&pem(&[&issue(first, &middle), &middle]));
            let mut server = fixture.options(leaf("server"));
            server.trusted_ca_file = fixture.file(top.pem());
            match connect(&server, &client).await {
                result if server_text.is_empty() => assert_eq!(result.as_deref(), Ok("client")),
                result => assert_rejected(result, server_text, client_text),
            }
        }
    }
}

#[tokio::test]
async fn chain_of_a_company_serves_both_sides() {
    let fixture = Fixture::new();
    let critical = |number, value: &[u8]| {
        let mut extension = CustomExtension::from_oid_content(&[2, 5, 29, number], value.to_vec());
        extension.set_criticality(true);
        extension
    };
    let mut middle = authority("middle");
    let mut own = leaf("");
    let only_uris_of_a_b = b"\x30\x09\xa0\x07\x30\x05\x86\x03a.b";
    middle.custom_extensions = vec![critical(54, b"\x02\x01\0"), critical(30, only_uris_of_a_b)];
    let name = DnValue::BmpString("jürgen".try_into().unwrap());
    own.distinguished_name.push(DnType::CommonName, name);
    own.subject_alt_names
        .push(SanType::URI("spiffe://a.b/c".try_into().unwrap()));
    let middle = issue(middle, &fixture.root);
    let options = fixture.options_with(&pem(&[&issue(own, &middle), &middle]));
    assert_eq!(connect(&options, &options).await.as_deref(), Ok("jürgen"));
}

#[tokio::test]
async fn issuer_with_the_name_of_the_root_and_another_key_is_unknown() {
    let fixture = Fixture::new();
    let server = fixture.options(leaf("server"));
    let forged = self_signed(authority("root"));
    for params in [leaf("client"), authority("client")] {
        let client = fixture.options_with(&pem(&[&issue(params, &forged), &forged]));
        assert_rejected(
            connect(&server, &client).await,
            "unknown authority",
            UNKNOWN,
        );
    }
}

#[tokio::test]
async fn trusted_authorities_alone_demand_a_client_certificate() {
    let fixture = Fixture::new();
    let mut server = fixture.options(leaf("server"));
    let mut client = TlsOptions::default();
    client.trusted_ca_file.clone_from(&server.trusted_ca_file);
    let text = "tls: client didn't provide a certificate";
    assert_rejected(
        connect(&server, &client).await,
        text,
        "certificate required",
    );
    server.trusted_ca_file = None;
    assert_eq!(connect(&server, &client).await.as_deref(), Ok(""));
}

#[tokio::test]
async fn allowed_names_bind_clients_and_servers() {
    const FAILED: &str = "client certificate authentication failed";
    let fixture = Fixture::new();
    let mut a = fixture.options(leaf("a"));
    let b = fixture.options(leaf("b"));
    a.allowed_cns = vec!["x".into(), "b".into()];
    assert_eq!(connect(&a, &b).await.as_deref(), Ok("b"));
    a.allowed_cns.pop();
    assert_rejected(connect(&a, &b).await, FAILED, BAD);
    assert_rejected(connect(&b, &a).await, BAD, FAILED);
    a.allowed_cns.clear();
    a.allowed_hostnames = vec!["example.org".into()];
    assert_rejected(connect(&a, &b).await, FAILED, BAD);
    a.allowed_hostnames.push("127.0.0.1".into());
    assert_eq!(connect(&a, &b).await.as_deref(), Ok("b"));
}

#[tokio::test]
async fn certificate_of_a_member_must_fit_its_address() {
    let fixture = Fixture::new();
    let mut server = fixture.options(leaf("server"));
    server.verifies_client_address = true;
    let server = ServerTls::new(&server, &[]).unwrap();
    let from = async |names: &[&str], address: &str| {
        let names: Vec<String> = names.iter().map(|name| (*name).into()).collect();
        let client = fixture.options(CertificateParams::new(names).unwrap());
        let client = ClientTls::new(&client, &[]).unwrap();
        connect_from(&server, &client, address.parse().ok()).await
    };
    from(&[], "127.0.0.2").await.unwrap();
    from(&["127.0.0.2"], "::ffff:127.0.0.2").await.unwrap();
    from(&["127.0.0.2", "localhost"], "127.0.0.1")
        .await
        .unwrap();
    let text = "x509: certificate is valid for 127.0.0.1, not 127.0.0.2";
    assert_rejected(from(&["127.0.0.1"], "127.0.0.2").await, text, "");
    let text = r#"tls: "127.0.0.1" does not match any of DNSNames ["*.invalid"]"#;
    assert_rejected(from(&["*.invalid"], "127.0.0.1").await, text, "");
}

#[tokio::test]
async fn versions_and_cipher_suites_must_overlap() {
    let fixture = Fixture::new();
    let mut server = fixture.options(leaf("a"));
    let mut client = fixture.options(leaf("b"));
    client.max_version = Some(TlsVersion::Tls12);
    server.min_version = Some(TlsVersion::Tls13);
    let texts = ("unsupported versions", "protocol version not supported");
    assert_rejected(connect(&server, &client).await, texts.0, texts.1);
    server.min_version = None;
    server.cipher_suites = vec!["TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256".into()];
    connect(&server, &client).await.unwrap();
    client.cipher_suites = vec!["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305".into()];
    assert_rejected(
        connect(&server, &client).await,
        "no cipher suite",
        "handshake failure",
    );
}

#[tokio::test]
async fn key_exchange_uses_first_key_of_usual_clients_without_retry() {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768};
    let fixture = Fixture::new();
    let mut options = fixture.options(leaf("server"));
    options.trusted_ca_file = None;
    let server = ServerTls::new(&options, &[]).unwrap();
    for groups in [
        vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1],
        vec![X25519, SECP256R1, SECP384R1],
        vec![SECP256R1, SECP384R1],
        vec![SECP384R1, SECP256R1],
        vec![SECP384R1],
    ] {
        let first = groups[0].name();
        let mut provider = rustls::crypto::aws_lc_rs::default_provider();
        provider.kx_groups = groups;
        let mut roots = rustls::RootCertStore::empty();
        roots.add(fixture.root.der().clone()).unwrap();
        let builder = rustls::ClientConfig::builder_with_provider(provider.into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        let client = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
        let (here, there) = tokio::io::duplex(1 << 16);
        let connect = client.connect("localhost".try_into().unwrap(), here);
        let (accepted, _connected) = tokio::join!(server.accept(there), connect);
        let (_, session) = accepted.unwrap().into_inner();
        let group = session.negotiated_key_exchange_group().unwrap().name();
        assert_eq!(
            (group, session.handshake_kind()),
            (first, Some(rustls::HandshakeKind::Full))
        );
    }
}
