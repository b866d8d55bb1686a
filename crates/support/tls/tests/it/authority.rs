//! Files of certificates that are made in the test, and handshakes with them.
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use quorate_tls::{ClientTls, ServerTls, TlsOptions, common_name, go_error_text};
use rcgen::CertificateParams;
use tempfile::TempDir;
use test_kit::certificates::{Issued, authority, issue, self_signed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Returns the PEM text of a chain, leaf first, and of the leaf's key.
pub(crate) fn pem(chain: &[&Issued]) -> String {
    let certificates: String = chain.iter().map(|one| one.pem()).collect();
    certificates + &chain[0].key().serialize_pem()
}

/// A directory for files, and a trusted authority.
pub(crate) struct Fixture {
    dir: TempDir,
    files: AtomicU64,
    pub(crate) root: Issued,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        Self {
            dir: TempDir::new().unwrap(),
            files: AtomicU64::new(0),
            root: self_signed(authority("root")),
        }
    }

    pub(crate) fn file(&self, contents: impl AsRef<[u8]>) -> Option<PathBuf> {
        let name = self.files.fetch_add(1, Ordering::Relaxed).to_string();
        let path = self.dir.path().join(name);
        std::fs::write(&path, contents).unwrap();
        Some(path)
    }

    /// Returns options with the certificate and key of this text, which trust the root.
    pub(crate) fn options_with(&self, pem: &str) -> TlsOptions {
        let mut options = TlsOptions {
            cert_file: self.file(pem),
            ..TlsOptions::default()
        };
        options.key_file.clone_from(&options.cert_file);
        options.trusted_ca_file = self.file(self.root.pem());
        options
    }

    /// Returns options with a new certificate of the root.
    pub(crate) fn options(&self, params: CertificateParams) -> TlsOptions {
        self.options_with(&pem(&[&issue(params, &self.root)]))
    }
}

/// Connects, and sends one byte to the client. Returns the client's common name, or the errors of server and client.
pub(crate) async fn connect_from(
    server: &ServerTls,
    client: &ClientTls,
    address: Option<IpAddr>,
) -> Result<String, (String, String)> {
    let (here, there) = tokio::io::duplex(1 << 16);
    let serve = async {
        let mut stream = server
            .accept_from(there, address)
            .await
            .map_err(|r| r.error)?;
        stream.write_all(b"x").await?;
        Ok((common_name(stream.get_ref().1).unwrap_or_default(), stream))
    };
    let ask = async { client.connect("localhost", here).await?.read_u8().await };
    match tokio::join!(serve, ask) {
        (Ok((name, _)), Ok(_)) => Ok(name),
        (served, asked) => {
            let text = |error: Option<std::io::Error>| error.as_ref().map(go_error_text);
            let served = text(served.err());
            let asked = text(asked.err());
            Err((served.unwrap_or_default(), asked.unwrap_or_default()))
        }
    }
}

pub(crate) async fn connect(
    server: &TlsOptions,
    client: &TlsOptions,
) -> Result<String, (String, String)> {
    let server = ServerTls::new(server, &[]).unwrap();
    connect_from(&server, &ClientTls::new(client, &[]).unwrap(), None).await
}

/// Asserts that the connection failed, and that the errors of server and client contain these texts.
#[track_caller]
pub(crate) fn assert_rejected(
    result: Result<String, (String, String)>,
    server: &str,
    client: &str,
) {
    let errors = result.unwrap_err();
    assert!(
        errors.0.contains(server) && errors.1.contains(client),
        "{errors:?}"
    );
}
