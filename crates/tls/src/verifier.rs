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

use crate::authorities::{Authorities, Chain, ChainError};
use crate::certificate::{Certificate, Usage};
use crate::host_name::verify_host;
use crate::options::TlsOptions;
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
    pub(crate) verified: VerifiedChains,
}

impl Verifier {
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
        let (certificate, Failure { error, text, .. }) = match parsed {
            Ok(chain) => match self.check(&chain, server_name, now) {
                Ok(None) => return Ok(()),
                Ok(Some(expiry)) => {
                    end_tickets_at(expiry);
                    self.verified.insert(key, now..expiry);
                    return Ok(());
                }
                Err(failure) => (chain.into_iter().next(), failure),
            },
            Err(error) => {
                let text = format!("tls: failed to parse certificate: {error}");
                (None, text.into())
            }
        };
        // This fails only outside of `with_reason`, where nobody reads the reason.
        let _ = REASON.try_with(|reason| reason.set(Some(Reason { text, certificate })));
        Err(error.into())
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
        let failed = |reason: String| format!("tls: failed to verify certificate: {reason}");
        let (leaf, intermediates) = chain.split_first().expect("a chain begins with its leaf");
        let mut expiry = None;
        if let Some(authorities) = &self.authorities {
            if let Some(name) = server_name {
                verify_host(leaf, name).map_err(failed)?;
            }
            let chain = Chain {
                leaf,
                intermediates,
                usage: server_name.map_or(Usage::Client, |_| Usage::Server),
                now,
                algorithms: self.algorithms.all,
            };
            authorities.verify(&chain).map_err(|reason| {
                let error = match (&reason, server_name) {
                    (ChainError::UnknownAuthority, None) => CertificateError::UnknownIssuer,
                    (ChainError::Expired(_), None) => CertificateError::Expired,
                    _ => BAD_CERTIFICATE,
                };
                Failure {
                    error,
                    text: failed(reason.text()),
                    is_unknown_authority: reason == ChainError::UnknownAuthority,
                }
            })?;
            expiry = Some(authorities.next_expiry(&chain));
        }
        if !self.is_allowed(leaf) {
            let text = "client certificate authentication failed";
            return Err(text.to_owned().into());
        }
        if let Some(revocations) = &self.revocations {
            chain.iter().try_for_each(|one| revocations.check(one))?;
        }
        Ok(expiry)
    }

    /// Returns true if the certificate has an allowed common name or host name, or if the options list none. As in etcd, this
    /// check applies to servers too.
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

/// Returns the public key of a certificate with its algorithm, in DER.
fn public_key(
    der: &CertificateDer<'_>,
) -> Result<SubjectPublicKeyInfoDer<'static>, CertificateError> {
    // `webpki` parses faster, but not all certificates that Go accepts.
    if let Ok(certificate) = EndEntityCert::try_from(der) {
        return Ok(certificate.subject_public_key_info());
    }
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

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd,
    };

    use super::*;
    use crate::authorities::AuthoritySource;

    fn valid_in(years: std::ops::Range<i32>, name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params
            .distinguished_name
            .push(rcgen::DnType::CommonName, name);
        params.not_before = date_time_ymd(years.start, 1, 1);
        params.not_after = date_time_ymd(years.end, 1, 1);
        params
    }

    #[test]
    fn cached_chain_is_valid_only_while_all_its_certificates_are() {
        let mut root = valid_in(2000..2030, "root");
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
        let key = KeyPair::generate().unwrap();
        let leaf = valid_in(2010..2040, "leaf").signed_by(&key, &root).unwrap();
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, root.pem()).unwrap();
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let mut verifier = Verifier {
            authorities: Some(AuthoritySource::new(Some(file.path())).unwrap().current()),
            revocations: None,
            options: Arc::default(),
            algorithms: provider.signature_verification_algorithms,
            verified: VerifiedChains::default(),
        };
        let is_valid = |verifier: &Verifier, year| {
            let seconds = date_time_ymd(year, 6, 1).unix_timestamp().cast_unsigned();
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            verifier.verify(leaf.der(), &[], None, now).is_ok()
        };
        assert!(is_valid(&verifier, 2020));
        assert!(!is_valid(&verifier, 2005) && !is_valid(&verifier, 2035));
        // Without algorithms, only the cache can accept a chain.
        verifier.algorithms.all = &[];
        assert!(is_valid(&verifier, 2025) && !is_valid(&verifier, 2015));
    }
}
