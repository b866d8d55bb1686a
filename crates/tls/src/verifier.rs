//! Verification of the other side's certificate during a handshake.
use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, SignatureScheme};
use webpki::RawPublicKeyEntity;

use crate::authorities::{Authorities, Chain, ChainError};
use crate::certificate::{Certificate, Usage};
use crate::host_name::verify_host;
use crate::options::TlsOptions;
use crate::revocations::Revocations;
use crate::tickets::end_tickets_at;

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
}

impl Verifier {
    /// Verifies the chain of a server with this name, or of a client if there is no name.
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: Option<&str>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        let parsed = std::iter::once(leaf).chain(intermediates);
        let parsed: Result<Vec<_>, _> = parsed.map(|der| Certificate::parse(der)).collect();
        let (certificate, (error, text)) = match parsed {
            Ok(chain) => match self.check(&chain, server_name, now) {
                Ok(()) => return Ok(()),
                Err(failure) => (chain.into_iter().next(), failure),
            },
            Err(error) => {
                let text = format!("tls: failed to parse certificate: {error}");
                (None, (BAD_CERTIFICATE, text))
            }
        };
        // The reason has no reader outside of `with_reason`.
        let _ = REASON.try_with(|reason| reason.set(Some(Reason { text, certificate })));
        Err(error.into())
    }

    /// Returns the error that causes Go's alert, and Go's text.
    ///
    /// Source: Go 1.26 crypto/tls `processCertsFromClient`, `verifyServerCertificate`.
    fn check(
        &self,
        chain: &[Certificate],
        server_name: Option<&str>,
        now: UnixTime,
    ) -> Result<(), (CertificateError, String)> {
        let failed = |reason: String| format!("tls: failed to verify certificate: {reason}");
        let (leaf, intermediates) = chain.split_first().expect("a chain begins with its leaf");
        if let Some(authorities) = &self.authorities {
            if let Some(name) = server_name {
                verify_host(leaf, name).map_err(|reason| (BAD_CERTIFICATE, failed(reason)))?;
            }
            let chain = Chain {
                leaf,
                intermediates,
                usage: server_name.map_or(Usage::Client, |_| Usage::Server),
                now: Duration::from_secs(now.as_secs()),
                algorithms: self.algorithms.all,
            };
            authorities.verify(&chain).map_err(|reason| {
                let error = match (&reason, server_name) {
                    (ChainError::UnknownAuthority, None) => CertificateError::UnknownIssuer,
                    (ChainError::Expired(_), None) => CertificateError::Expired,
                    _ => BAD_CERTIFICATE,
                };
                (error, failed(reason.text()))
            })?;
            end_tickets_at(authorities.next_expiry(&chain));
        }
        if !self.is_allowed(leaf) {
            let text = "client certificate authentication failed";
            return Err((BAD_CERTIFICATE, text.to_owned()));
        }
        if let Some(revocations) = &self.revocations {
            let checked = chain.iter().try_for_each(|one| revocations.check(one));
            checked.map_err(|text| (BAD_CERTIFICATE, text))?;
        }
        Ok(())
    }

    /// Returns true if the certificate has an allowed common name or host name. As in etcd, this holds for servers too.
    fn is_allowed(&self, leaf: &Certificate) -> bool {
        let (common_names, hosts) = (&self.options.allowed_cns, &self.options.allowed_hostnames);
        (common_names.is_empty() || common_names.contains(&leaf.common_name))
            && (hosts.is_empty() || hosts.iter().any(|host| verify_host(leaf, host).is_ok()))
    }

    /// Verifies a signature of TLS 1.2, in which a scheme does not fix the curve. The functions of `rustls` would reject
    /// certificates of X.509 version 1.
    fn verify_tls12(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let key = public_key(certificate)?;
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| BAD_CERTIFICATE)?;
        let schemes = self.algorithms.mapping.iter();
        let schemes = schemes.filter(|(scheme, _)| *scheme == signed.scheme);
        let is_valid = schemes.flat_map(|(_, all)| *all).any(|algorithm| {
            (key.verify_signature(*algorithm, message, signed.signature())).is_ok()
        });
        let valid = is_valid.then(HandshakeSignatureValid::assertion);
        valid.ok_or_else(|| CertificateError::BadSignature.into())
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

fn public_key(der: &[u8]) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    let key = Certificate::parse(der).and_then(|certificate| certificate.public_key_der());
    key.map(Into::into).map_err(|_| BAD_CERTIFICATE)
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
        self.algorithms.supported_schemes()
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
        self.verify(leaf, intermediates, Some(&server_name.to_str()), now)?;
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
        self.algorithms.supported_schemes()
    }
}
