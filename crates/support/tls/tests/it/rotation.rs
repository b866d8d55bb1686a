//! Files that change while connections are made.
use std::fs;
use std::sync::Arc;

use quorate_tls::{ClientTls, ServerTls};
use rcgen::date_time_ymd;
use rustls::HandshakeKind;
use test_kit::certificates::{authority, issue, leaf, revoke, self_signed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::authority::{Fixture, assert_rejected, connect, connect_from, pem};

#[tokio::test]
async fn next_handshake_uses_new_authorities_and_certificates() {
    let fixture = Fixture::new();
    let at_server = fixture.options(leaf("s"));
    let at_client = fixture.options(leaf("old"));
    let server = ServerTls::new(&at_server, &[]).unwrap();
    let client = ClientTls::new(&at_client, &[]).unwrap();
    let name = async || connect_from(&server, &client, None).await;
    let write = |file: &Option<_>, text: &str| fs::write(file.as_ref().unwrap(), text).unwrap();
    let next = self_signed(authority("next"));
    let renewed = pem(&[&issue(leaf("new"), &next)]);

    write(&at_client.cert_file, &renewed[..renewed.len() / 2]);
    assert_eq!(name().await.as_deref(), Ok("old"));
    write(&at_client.cert_file, &renewed);
    assert_rejected(name().await, "unknown authority", "");
    for side in [&at_server, &at_client] {
        write(&side.trusted_ca_file, &(fixture.root.pem() + &next.pem()));
    }
    assert_eq!(name().await.as_deref(), Ok("new"));
    write(&at_client.trusted_ca_file, &next.pem());
    assert_rejected(name().await, "", "unknown authority");
    let mut short = leaf("s");
    short.not_after = date_time_ymd(2100, 1, 1);
    write(&at_server.cert_file, &pem(&[&issue(short, &next)]));
    assert_eq!(name().await.as_deref(), Ok("new"));
    let own = &server.refresh()[0];
    assert_eq!(Some(own.file()), at_server.cert_file.as_deref());
    assert!((own.days_left(std::time::UNIX_EPOCH) - 47_482.0).abs() < 0.5);
}

#[tokio::test]
async fn revocation_lists_in_der_and_pem_apply_to_the_whole_chain() {
    let fixture = Fixture::new();
    let mut first = leaf("client");
    let mut middle = authority("middle");
    first.serial_number = Some(0x80ff.into());
    middle.serial_number = Some(7.into());
    let middle = issue(middle, &fixture.root);
    let client = fixture.options_with(&pem(&[&issue(first, &middle), &middle]));
    let client = ClientTls::new(&client, &[]).unwrap();
    let mut options = fixture.options(leaf("server"));
    options.crl_file = fixture.file(revoke(&fixture.root, &[]).der());
    let server = ServerTls::new(&options, &[]).unwrap();
    let with_list = async |list: &[u8]| {
        fs::write(options.crl_file.as_ref().unwrap(), list).unwrap();
        connect_from(&server, &client, None).await
    };
    with_list(revoke(&fixture.root, &[1]).der()).await.unwrap();
    let text = "transport: certificate serial 80ff revoked";
    let result = with_list(revoke(&fixture.root, &[1, 0x80ff]).der()).await;
    assert_rejected(result, text, "bad certificate");
    assert_rejected(
        with_list(&revoke(&fixture.root, &[1]).der()[..50]).await,
        text,
        "",
    );
    assert_rejected(with_list(b"").await, text, "");
    let two = [1, 7].map(|serial| revoke(&fixture.root, &[serial]).pem().unwrap());
    assert_rejected(
        with_list(two.concat().as_bytes()).await,
        "serial 07 revoked",
        "",
    );
}

#[tokio::test]
async fn no_list_of_a_joined_file_is_skipped() {
    const REVOKED: &str = "serial 07 revoked";
    let fixture = Fixture::new();
    let mut params = leaf("client");
    params.serial_number = Some(7.into());
    let client = fixture.options(params);
    let other = revoke(&fixture.root, &[1]);
    let own = revoke(&fixture.root, &[7]);
    let first = other.pem().unwrap();
    let second = own.pem().unwrap();
    let mut options = fixture.options(leaf("server"));
    for file in [
        format!("\u{feff}{first}\u{feff}{second}").into_bytes(),
        format!("{}{second}", first.trim_end()).into_bytes(),
        format!("{first}{}", second.replace("X509 CRL", "CRL")).into_bytes(),
        [&other.der()[..], own.der(), b"\n"].concat(),
    ] {
        options.crl_file = fixture.file(file);
        assert_rejected(connect(&options, &client).await, REVOKED, "");
    }
    let server = ServerTls::new(&options, &[]).unwrap();
    let client = ClientTls::new(&client, &[]).unwrap();
    for file in [
        format!("{}\n{first}", &second[..100]).into_bytes(),
        format!("{first}{}", &second[100..]).into_bytes(),
        format!(
            "{first}{}",
            second
                .replace("X509 CRL", "PKCS7")
                .replacen("-\nM", "-\nA", 1)
        )
        .into_bytes(),
        [first.as_bytes(), own.der()].concat(),
        [own.der(), first.as_bytes()].concat(),
    ] {
        fs::write(options.crl_file.as_ref().unwrap(), file).unwrap();
        assert!(ServerTls::new(&options, &[]).is_err());
        assert_rejected(connect_from(&server, &client, None).await, REVOKED, "");
    }
}

#[tokio::test]
async fn revocation_list_of_version_1_is_read() {
    let fixture = Fixture::new();
    let mut server = fixture.options(leaf("server"));
    server.trusted_ca_file = fixture.file(include_str!("../data/ca.pem"));
    server.crl_file = fixture.file(include_str!("../data/crl.pem"));
    let client = fixture.options_with(include_str!("../data/v1.pem"));
    assert_rejected(connect(&server, &client).await, "serial 322792ea", "");
}

#[tokio::test]
async fn sessions_are_resumed_until_a_file_changes() {
    let fixture = Fixture::new();
    let mut options = fixture.options(leaf("server"));
    options.crl_file = fixture.file(revoke(&fixture.root, &[]).der());
    let server = ServerTls::new(&options, &[]).unwrap();
    let mut params = leaf("client");
    params.serial_number = Some(9.into());
    let own = issue(params, &fixture.root);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(fixture.root.der().clone()).unwrap();
    let key = own.key().serialize_der().try_into().unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = rustls::ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let config = builder
        .with_root_certificates(roots)
        .with_client_auth_cert(vec![own.der().clone()], key);
    let client = tokio_rustls::TlsConnector::from(Arc::new(config.unwrap()));
    let handshake = async || {
        let (here, there) = tokio::io::duplex(1 << 16);
        let serve = async {
            let mut stream = server.accept(there).await.ok()?;
            stream.write_all(b"x").await.unwrap();
            let session = stream.get_ref().1;
            Some((
                session.handshake_kind()?,
                quorate_tls::common_name(session)?,
            ))
        };
        let ask = async {
            let name = "localhost".try_into().unwrap();
            client.connect(name, here).await?.read_u8().await
        };
        tokio::join!(serve, ask).0
    };
    assert_eq!(
        handshake().await,
        Some((HandshakeKind::Full, "client".into()))
    );
    assert_eq!(
        handshake().await,
        Some((HandshakeKind::Resumed, "client".into()))
    );
    fs::write(options.crl_file.unwrap(), revoke(&fixture.root, &[9]).der()).unwrap();
    assert_eq!(handshake().await, None);
}
