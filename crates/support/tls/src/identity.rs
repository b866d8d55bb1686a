//! The certificate of this side with its private key.
use std::path::Path;
use std::sync::Arc;

use quorate_go_std::pem::Block;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use crate::certificate::{Certificate, KEY_REMEDY, PublicKey, RSA_BITS};
use crate::error::Error;
use crate::files::{Files, malformed, no_certificate, warn_unused};
use crate::reloading::Watched;
use crate::validity::Validity;
use quorate_go_std::der::{INTEGER, OCTET_STRING, Reader, SEQUENCE, bit_len};

/// The certificate of this side with its private key.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The certificate, then its issuers as far as the file has them.
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) validity: Validity,
}

impl Identity {
    /// Parses the certificate chain and the private key from their files, which can be the same. The leaf is the
    /// certificate that belongs to the key, wherever it is in the file. Fails if there is none, or if its key cannot
    /// sign a handshake.
    pub(crate) fn new(files: &Files, cert_file: &Path, key_file: &Path) -> Result<Self, Error> {
        let key = private_key(files, key_file)?;
        let blocks = certificate_blocks(files, cert_file)?;
        let mut certificates = Vec::new();
        let mut rejected = Vec::new();
        for block in blocks {
            match Certificate::parse(&block.der) {
                Ok(certificate) => certificates.push(certificate),
                Err(error) => rejected.push((malformed(cert_file, &block, &error), block.der)),
            }
        }
        let public_key = key
            .public_key()
            .and_then(|info| PublicKey::parse(&info).ok());
        let Some(public_key) = public_key else {
            let reason = format!("tls: unknown public key algorithm; {KEY_REMEDY}");
            return Err(Error::of_file(key_file, reason));
        };
        let leaf = certificates
            .iter()
            .position(|certificate| certificate.key.bits == public_key.bits);
        // A certificate that failed to parse is an error if it may be the leaf, or is not even well-formed DER.
        // Otherwise it is an issuer that only breaks Go's rules. Go sends such an issuer anyway, and other clients may
        // accept it.
        for (error, der) in &rejected {
            if leaf.is_none() || !is_whole(der) {
                return Err(error.clone());
            }
        }
        let Some(leaf) = leaf else {
            let reason = format!(
                "tls: private key does not match public key; specify this certificate's key instead of {}",
                key_file.display()
            );
            return Err(Error::of_file(cert_file, reason));
        };
        certificates[leaf]
            .key
            .check_for_handshake()
            .map_err(|reason| Error::of_file(cert_file, reason))?;
        let chain = sorted_chain(certificates, leaf);
        let validity = Validity::of(cert_file, &chain);
        let mut chain: Vec<_> = chain
            .into_iter()
            .map(|certificate| certificate.der.into())
            .collect();
        for (error, der) in rejected {
            tracing::warn!(error = %error, "etcd members and Go clients will reject this chain");
            chain.push(der.into());
        }
        Ok(Self {
            key: Arc::new(CertifiedKey::new(chain, key)),
            validity,
        })
    }

    /// Loads the certificate and the key, and returns a value that reloads them whenever their files change.
    pub(crate) fn watch(cert_file: &Path, key_file: &Path) -> Result<Watched<Self>, Error> {
        let cert_file = cert_file.to_owned();
        let key_file = key_file.to_owned();
        let paths = vec![cert_file.clone(), key_file.clone()];
        Watched::new(paths, move |files| Self::new(files, &cert_file, &key_file))
    }
}

/// Returns the certificate blocks of a file, and fails if there is none. The file may also hold the key and its
/// parameters; any other block is skipped with a warning.
fn certificate_blocks(files: &Files, path: &Path) -> Result<Vec<Block>, Error> {
    let blocks = files.blocks(path)?.into_iter();
    let (certificates, others): (Vec<_>, Vec<_>) =
        blocks.partition(|block| block.label == "CERTIFICATE");
    if certificates.is_empty() {
        return Err(no_certificate(path, &others));
    }
    for block in &others {
        if !block.is_private_key() && !block.is_parameters() {
            warn_unused(path, block);
        }
    }
    Ok(certificates)
}

/// Returns true if `der` has the three parts of a certificate, and nothing else.
fn is_whole(der: &[u8]) -> bool {
    let mut input = Reader(der);
    let parts = input
        .enter(SEQUENCE)
        .and_then(|parts| parts.all(Reader::any));
    input.is_empty() && parts.is_some_and(|parts| parts.len() == 3)
}

/// Orders certificates as a chain: the one at the index `leaf`, then each issuer in turn, then the unrelated ones.
fn sorted_chain(mut unplaced: Vec<Certificate>, leaf: usize) -> Vec<Certificate> {
    let mut chain = vec![unplaced.remove(leaf)];
    while let Some(last) = chain.last() {
        let Some(issuer) = unplaced
            .iter()
            .position(|candidate| last.names_issuer(candidate))
        else {
            break;
        };
        chain.push(unplaced.remove(issuer));
    }
    chain.extend(unplaced);
    chain
}

/// Parses the first private key in a PEM file. An encrypted key is an error. The file may also hold certificates.
fn private_key(files: &Files, path: &Path) -> Result<Arc<dyn SigningKey>, Error> {
    let fail = |reason: &str| Err(Error::of_file(path, reason));
    let blocks = files.blocks(path)?;
    let Some(block) = blocks.iter().find(|block| block.is_private_key()) else {
        return fail(match blocks.first() {
            None => {
                "tls: failed to find any PEM data in key input; convert the key to PEM (openssl pkey)"
            }
            Some(block) if block.label == "CERTIFICATE" => {
                "tls: found a certificate rather than a key in the PEM for the private key; specify the key file"
            }
            Some(_) => {
                "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input; specify the key file"
            }
        });
    };
    if block.is_encrypted {
        return fail("the private key is encrypted; decrypt it (openssl pkey -in FILE -out NEW)");
    }
    for other in &blocks {
        let is_expected =
            std::ptr::eq(other, block) || other.is_certificate() || other.is_parameters();
        if !is_expected {
            warn_unused(path, other);
        }
    }
    if let Ok(der) = PrivateKeyDer::try_from(block.der.as_slice())
        && let Ok(key) = any_supported_type(&der)
    {
        return Ok(key);
    }
    let fault = rsa_fault(&block.der)
        .unwrap_or_else(|| format!("it is damaged or of an unsupported type; {KEY_REMEDY}"));
    fail(&format!("tls: failed to parse private key: {fault}"))
}

/// Returns the reason with a remedy if `der` is a private RSA key in PKCS#1 or PKCS#8 that `aws-lc-rs` does not support.
///
/// Source: RFC 8017, appendix A.1.2; RFC 5208, section 5.
fn rsa_fault(der: &[u8]) -> Option<String> {
    let mut fields = Reader(der).enter(SEQUENCE)?;
    let mut version = fields.i64(INTEGER)?;
    // PKCS#8 has an algorithm here, and wraps the key of PKCS#1.
    if fields.is_at(SEQUENCE) {
        fields.algorithm()?;
        fields = fields.enter(OCTET_STRING)?.enter(SEQUENCE)?;
        version = fields.i64(INTEGER)?;
    }
    let modulus = fields.positive()?;
    let bits = bit_len(modulus);
    if !RSA_BITS.contains(&bits) {
        return Some(format!("the RSA key has {bits} bits; {KEY_REMEDY}"));
    }
    let is_multi_prime = version == 1;
    let reason =
        "the RSA key has more than two primes; reissue the certificate with a two-prime key";
    is_multi_prime.then(|| reason.to_owned())
}
