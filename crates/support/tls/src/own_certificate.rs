//! Checks of the certificates of this side, before any connection.
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use crate::authorities::AuthoritySource;
use crate::certificate::Certificate;
use crate::cipher_suites::provider;
use crate::error::Error;
use crate::identity::Identity;
use crate::options::TlsOptions;
use crate::revocations::Revocations;
use crate::validity::since_epoch;
use crate::verified_chains::VerifiedChains;
use crate::verifier::Verifier;

/// Verifies the certificates of this side as another member with the same options would: as those of a server for `host`, and as
/// those of a client. `host` is a name or an address without a port.
///
/// # Errors
///
/// If a file cannot be used, or if the other member would reject a certificate.
pub fn check_own_certificate(options: &TlsOptions, host: &str) -> Result<(), Error> {
    options.check()?;
    let authorities = AuthoritySource::new(options.trusted_ca_file.as_deref())?;
    let mut verifier = Verifier {
        authorities: Some(authorities.current()),
        revocations: None,
        options: Arc::new(options.clone()),
        algorithms: provider(&[])?.signature_verification_algorithms,
        host: None,
        verified: VerifiedChains::default(),
    };
    let mut results = Vec::new();
    if let (Some(cert_file), Some(key_file)) = (&options.cert_file, &options.key_file)
        && !options.skips_verification
    {
        let host = options.server_name.as_deref().unwrap_or(host);
        let host = host.trim_matches(['[', ']']);
        results.push(check_files(&verifier, cert_file, key_file, Some(host)));
    }
    if let Some((cert_file, key_file)) = options.outgoing_pair()
        && options.demands_client_certificate()
    {
        if let Some(crl_file) = &options.crl_file {
            verifier.revocations = Some(Revocations::watch(crl_file)?.last());
        }
        results.push(check_files(&verifier, cert_file, key_file, None));
    }
    // Other members may trust other authorities, so an unknown authority is reported only if there is no other error.
    let errors = results.into_iter().filter_map(Result::err);
    match errors.min_by_key(Error::is_unknown_authority) {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// Returns the common name of the certificate that belongs to the key; empty if it has none.
///
/// # Errors
///
/// If a file cannot be used.
pub fn own_common_name(cert_file: &Path, key_file: &Path) -> Result<String, Error> {
    Ok(own_chain(cert_file, key_file)?.swap_remove(0).common_name)
}

/// Verifies the chain in these files as that of a server with this name, or of a client if there is no name.
fn check_files(
    verifier: &Verifier,
    cert_file: &Path,
    key_file: &Path,
    server_name: Option<&str>,
) -> Result<(), Error> {
    let chain = own_chain(cert_file, key_file)?;
    let checked = verifier.check(&chain, server_name, since_epoch(SystemTime::now()));
    let Err(failure) = checked else {
        return Ok(());
    };
    // No authority would accept an insecure algorithm, so that is reported instead of an unknown authority. The signature of a
    // self-signed certificate is never verified.
    if failure.is_unknown_authority
        && let Some(leaf) = chain.first()
        && !leaf.names_issuer(leaf)
        && let Some(name) = leaf.insecure_algorithm()
    {
        let reason = format!("x509: cannot verify signature: insecure algorithm {name}");
        return Err(Error::of_file(cert_file, reason));
    }
    let error = Error::of_file(cert_file, failure.text);
    Err(error.with_unknown_authority(failure.is_unknown_authority))
}

/// Returns the chain that a handshake would send. It is never empty.
fn own_chain(cert_file: &Path, key_file: &Path) -> Result<Vec<Certificate>, Error> {
    let identity = Identity::watch(cert_file, key_file)?.last();
    let chain = identity.key.cert.iter().map(|der| Certificate::parse(der));
    let chain: Result<_, _> = chain.collect();
    chain.map_err(|error| Error::of_file(cert_file, error.to_string()))
}
