//! Verification of the other side's certificate during a handshake.
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use webpki::{EndEntityCert, RawPublicKeyEntity};

use crate::authorities::Authorities;
use crate::certificate::{Certificate, Usage};
use crate::host_name::verify_host;
use crate::options::TlsOptions;
use crate::path_search::{Chain, ChainError};
use crate::revocations::Revocations;
use crate::tickets::end_tickets_at;
use crate::verified_chains::{ChainKey, VerifiedChains};

/// Error for which `rustls` sends the alert `bad_certificate` (42).
const BAD_CERTIFICATE: CertificateError = CertificateError::BadEncoding;

tokio::task_local! {
    /// Reason why this handshake's verifier has rejected a certificate. The error that it returns to `rustls` decides the alert,
    /// and cannot carry a text of its own.
    static REASON: Cell<Option<Reason>>;
}

/// Reason why a certificate was rejected.
#[derive(Debug)]
pub(crate) struct Reason {
    /// Text in the words of Go and etcd.
    pub(crate) text: String,
    /// `None` if the certificate is malformed.
    pub(crate) certificate: Option<Certificate>,
}

/// Result of a check that a chain has not passed.
pub(crate) struct Failure {
    /// Error for which `rustls` sends Go's alert.
    error: CertificateError,
    /// Text in the words of Go and etcd.
    pub(crate) text: String,
    /// True if no trusted authority has issued the chain.
    pub(crate) is_unknown_authority: bool,
}

impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self {
            error: BAD_CERTIFICATE,
            text,
            is_unknown_authority: false,
        }
    }
}

impl Failure {
    /// Converts the error of a path search. As in Go, the alert names the reason only if a client's certificate is
    /// rejected; a server's always gets `bad_certificate`.
    fn of_chain(reason: &ChainError, usage: Usage) -> Self {
        let error = match reason {
            _ if usage == Usage::Server => BAD_CERTIFICATE,
            ChainError::UnknownAuthority(_) | ChainError::RejectedSignature(_) => {
                CertificateError::UnknownIssuer
            }
            ChainError::Expired(_) => CertificateError::Expired,
            ChainError::Invalid(_) => BAD_CERTIFICATE,
        };
        Self {
            error,
            text: verification_failed(reason.text()),
            is_unknown_authority: matches!(reason, ChainError::UnknownAuthority(_)),
        }
    }

    /// Stores the reason for [`with_reason`], and returns the error for `rustls`. `certificate` is the leaf, unless the chain is
    /// malformed.
    fn report(self, certificate: Option<Certificate>) -> rustls::Error {
        let Self { error, text, .. } = self;
        // This fails only outside of `with_reason`, where nobody reads the reason.
        let _ = REASON.try_with(|reason| reason.set(Some(Reason { text, certificate })));
        error.into()
    }
}

fn verification_failed(reason: String) -> String {
    format!("tls: failed to verify certificate: {reason}")
}

/// Runs a handshake. Also returns the reason if the certificate of the other side was rejected.
///
/// # Cancel safety
///
/// As `handshake`.
pub(crate) async fn with_reason<T>(handshake: impl Future<Output = T>) -> (T, Option<Reason>) {
    let run = async { (handshake.await, REASON.with(Cell::take)) };
    REASON.scope(Cell::new(None), run).await
}

/// Verifies certificates of clients or servers with the rules of Go and etcd.
#[derive(Debug)]
pub(crate) struct Verifier {
    /// `None` if any chain and name is accepted.
    pub(crate) authorities: Option<Arc<Authorities>>,
    pub(crate) revocations: Option<Arc<Revocations>>,
    pub(crate) options: Arc<TlsOptions>,
    pub(crate) algorithms: WebPkiSupportedAlgorithms,
    /// Name of the server in place of the one that `rustls` passes.
    pub(crate) host: Option<String>,
    pub(crate) verified: VerifiedChains,
}

impl Verifier {
    /// Returns a verifier with the same rules for the server with this name.
    pub(crate) fn for_host(&self, host: &str) -> Self {
        Self {
            authorities: self.authorities.clone(),
            revocations: self.revocations.clone(),
            options: Arc::clone(&self.options),
            algorithms: self.algorithms,
            host: Some(host.to_owned()),
            verified: VerifiedChains::default(),
        }
    }

    /// Verifies the chain of a server with this name, or of a client if there is no name. On success it caches the chain and
    /// limits session tickets to its expiry; on failure it stores the reason for `with_reason`.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: Option<&str>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let now = Duration::from_secs(now.as_secs());
        let key = ChainKey::new(leaf, intermediates, server_name);
        if let Some(expiry) = self.verified.expiry(&key, now) {
            end_tickets_at(expiry);
            return Ok(());
        }
        let parsed = std::iter::once(leaf).chain(intermediates);
        let parsed: Result<Vec<_>, _> = parsed.map(|der| Certificate::parse(der)).collect();
        let chain = parsed.map_err(|error| {
            Failure::from(format!("tls: failed to parse certificate: {error}")).report(None)
        })?;
        let expiry = match self.check(&chain, server_name, now) {
            Ok(expiry) => expiry,
            Err(failure) => return Err(failure.report(chain.into_iter().next())),
        };
        if let Some(expiry) = expiry {
            end_tickets_at(expiry);
            self.verified.insert(key, now..expiry);
        }
        Ok(())
    }

    /// Checks a chain against the authorities, the allowed names and the revocations.
    ///
    /// Returns the time until which the chain stays valid, or `None` if there are no authorities.
    ///
    /// Source: Go 1.26 crypto/tls `processCertsFromClient`, `verifyServerCertificate`.
    pub(crate) fn check(
        &self,
        chain: &[Certificate],
        server_name: Option<&str>,
        now: Duration,
    ) -> Result<Option<Duration>, Failure> {
        let (leaf, intermediates) = chain.split_first().expect("a chain begins with its leaf");
        if chain
            .iter()
            .any(|certificate| certificate.key.is_too_large())
        {
            let text = "tls: certificate contains an RSA key larger than 8192 bits";
            return Err(text.to_owned().into());
        }
        leaf.key.check_for_handshake()?;
        let mut expiry = None;
        if let Some(authorities) = &self.authorities {
            if let Some(name) = server_name {
                verify_host(leaf, name).map_err(verification_failed)?;
            }
            let usage = match server_name {
                Some(_) => Usage::Server,
                None => Usage::Client,
            };
            let chain = Chain {
                leaf,
                intermediates,
                usage,
                now,
            };
            authorities
                .verify(&chain)
                .map_err(|reason| Failure::of_chain(&reason, usage))?;
            expiry = Some(authorities.next_expiry(&chain));
        }
        if !self.is_allowed(leaf) {
            let text = "client certificate authentication failed";
            return Err(text.to_owned().into());
        }
        if let Some(revocations) = &self.revocations {
            for certificate in chain {
                revocations.check(certificate)?;
            }
        }
        Ok(expiry)
    }

    /// Returns true if the certificate has an allowed common name or host name, or if the options list none. As in etcd, this
    /// check applies to servers too.
    fn is_allowed(&self, leaf: &Certificate) -> bool {
        let common_names = &self.options.allowed_cns;
        let hosts = &self.options.allowed_hostnames;
        (common_names.is_empty() || common_names.contains(&leaf.common_name))
            && (hosts.is_empty() || hosts.iter().any(|host| verify_host(leaf, host).is_ok()))
    }

    /// Returns the signature schemes that the other side may use. Go has none with ML-DSA.
    fn schemes(&self) -> Vec<SignatureScheme> {
        use SignatureScheme::{ML_DSA_44, ML_DSA_65, ML_DSA_87};
        let mut schemes = self.algorithms.supported_schemes();
        schemes.retain(|scheme| !matches!(scheme, ML_DSA_44 | ML_DSA_65 | ML_DSA_87));
        schemes
    }

    /// Verifies a handshake signature of TLS 1.2. There a scheme does not fix the curve, so each algorithm of the
    /// scheme is tried. The raw key is used, because the functions of `rustls` would reject certificates of X.509
    /// version 1.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| BAD_CERTIFICATE)?;
        for (scheme, algorithms) in self.algorithms.mapping {
            if *scheme != signed.scheme {
                continue;
            }
            for algorithm in *algorithms {
                if key
                    .verify_signature(*algorithm, message, signed.signature())
                    .is_ok()
                {
                    return Ok(HandshakeSignatureValid::assertion());
                }
            }
        }
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms)
    }
}

/// Returns the public key of a certificate with its algorithm, in DER.
fn public_key(
    der: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    // `webpki` parses faster, but not all certificates that Go accepts.
    if let Ok(certificate) = EndEntityCert::try_from(der) {
        return Ok(certificate.subject_public_key_info());
    }
    let certificate = Certificate::parse(der).map_err(|_| BAD_CERTIFICATE)?;
    Ok(certificate.key.der.into())
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        let authorities = self.authorities.as_ref();
        authorities.map_or(&[], |authorities| &authorities.hints)
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.verify(leaf, intermediates, None, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let name = server_name.to_str();
        self.verify(
            leaf,
            intermediates,
            Some(self.host.as_deref().unwrap_or(&name)),
            now,
        )?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls12(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.verify_tls13(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

#[cfg(test)]
mod tests;
