//! TLS on both sides of the proxy.
use std::thread;

use quorate_client::{Security, Tls};
use quorate_go_std::split_host_port;
use quorate_net::TlsAcceptor;
use quorate_tls::{ServerTls, TlsOptions, check_cipher_suites, own_common_name, self_signed};

use super::Options;
use crate::process;

/// Loads the certificates for the connections to members.
///
/// A certificate with a common name is rejected: members would give the rights of that user to every client without a token.
pub(super) fn for_members(security: &Security) -> Result<Option<Tls>, String> {
    let tls = security.load().map_err(|error| error.to_string())?;
    if let (Some(file), Some(key)) = (&security.cert, &security.key) {
        let name = own_common_name(file, key).map_err(|error| error.to_string())?;
        if !name.is_empty() {
            return Err(format!(
                "cert has non empty Common Name ({name}): {}",
                file.display()
            ));
        }
    }
    if security.insecure_skip_tls_verify {
        tracing::warn!(
            "--insecure-skip-tls-verify was given, this grpc proxy process skips authentication of etcd server TLS certificates. This option should be enabled only for testing purposes."
        );
    }
    if tls.is_some() {
        let mut info = TlsOptions {
            cert_file: security.cert.clone(),
            key_file: security.key.clone(),
            ..TlsOptions::default()
        };
        info.trusted_ca_file.clone_from(&security.cacert);
        tracing::info!("tls-info" = info.to_string(), "gRPC proxy client TLS");
    }
    Ok(tls)
}

/// Returns the TLS settings for the connections of clients, or `None` without TLS. With `--auto-tls` and no configured
/// certificate or CA, uses a self-signed certificate for the listen host.
pub(super) fn for_clients(options: &Options) -> Result<Option<TlsOptions>, String> {
    let mut tls = options.server_tls.clone();
    if tls.is_empty() && tls.trusted_ca_file.is_none() {
        let Some((dir, years)) = &options.self_signed else {
            return Ok(None);
        };
        let host = split_host_port(&options.listen_address).map(|(host, _)| host.to_owned());
        let hosts = Vec::from_iter(host.filter(|host| !host.is_empty()));
        let (cert, key) = self_signed(dir, &hosts, *years).map_err(|error| error.to_string())?;
        tls.cert_file = Some(cert);
        tls.key_file = Some(key);
    }
    check_cipher_suites(&tls.cipher_suites).map_err(|error| error.to_string())?;
    tracing::info!("tls-info" = tls.to_string(), "gRPC proxy server TLS");
    Ok(Some(tls))
}

/// Creates a TLS acceptor that offers the protocols `alpn`, and starts a thread for its handshakes. `name` names the
/// listener.
pub(super) fn acceptor(
    options: &TlsOptions,
    name: &'static str,
    alpn: &[&[u8]],
) -> Result<TlsAcceptor, String> {
    let tls = ServerTls::new(options, alpn)
        .map_err(|error| format!("failed to create TLS listener: {error}"))?;
    let runtime = process::runtime()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name(format!("tls-{name}"))
        .spawn(move || runtime.block_on(std::future::pending::<()>()))
        .map_err(|error| format!("cannot start a thread: {error}"))?;
    Ok(TlsAcceptor::new(tls, name, vec![handle]))
}
