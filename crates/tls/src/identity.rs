//! The certificate of this side with its private key.
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};
use x509_cert::der::Decode as _;
use x509_cert::spki::SubjectPublicKeyInfoRef;

use crate::certificate::Certificate;
use crate::error::Error;
use crate::files::Files;
use crate::reloading::Watched;
use crate::validity::Validity;

/// The certificate of this side with its private key.
#[derive(Debug)]
pub(crate) struct Identity {
    /// The certificate, then its issuers as far as the file has them.
    pub(crate) key: Arc<CertifiedKey>,
    pub(crate) validity: Validity,
}

impl Identity {
    /// Parses the certificate chain and the private key from their files, which can be the same. Fails if no
    /// certificate belongs to the key.
    pub(crate) fn new(files: &Files, cert_file: &Path, key_file: &Path) -> Result<Self, Error> {
        let key = private_key(files, key_file)?;
        let rest = files.certificates(cert_file)?;
        let public = public_key(&*key).ok_or_else(|| {
            Error::of_file(
                key_file,
                "tls: unknown public key algorithm; use RSA, ECDSA or Ed25519",
            )
        })?;
        let leaf = rest.iter().position(|one| one.public_key() == public);
        let Some(leaf) = leaf else {
            let reason = format!(
                "tls: private key does not match public key; name the key of this certificate instead of {}",
                key_file.display()
            );
            return Err(Error::of_file(cert_file, reason));
        };
        let chain = sorted_chain(rest, leaf);
        let validity = Validity::of(cert_file, &chain);
        let chain = chain.into_iter().map(|one| one.der.into()).collect();
        Ok(Self {
            key: Arc::new(CertifiedKey::new(chain, key)),
            validity,
        })
    }

    /// Loads the certificate and the key, and returns a value that reloads them whenever their files change.
    pub(crate) fn watch(cert_file: &Path, key_file: &Path) -> Result<Watched<Self>, Error> {
        let (cert_file, key_file) = (cert_file.to_owned(), key_file.to_owned());
        let paths = vec![cert_file.clone(), key_file.clone()];
        Watched::new(paths, move |files| Self::new(files, &cert_file, &key_file))
    }
}

/// Orders certificates as a chain: the one at the index `leaf`, then each issuer in turn, then the unrelated ones.
fn sorted_chain(mut rest: Vec<Certificate>, leaf: usize) -> Vec<Certificate> {
    let mut chain = vec![rest.remove(leaf)];
    while let Some(last) = chain.last() {
        let Some(issuer) = rest.iter().position(|one| last.names_issuer(one)) else {
            break;
        };
        chain.push(rest.remove(issuer));
    }
    chain.extend(rest);
    chain
}

/// Parses the first private key in a PEM file. An encrypted key is an error.
fn private_key(files: &Files, path: &Path) -> Result<Arc<dyn SigningKey>, Error> {
    let fail = |reason: &str| Err(Error::of_file(path, reason));
    let blocks = files.blocks(path)?;
    let is_key = |label: &str| label == "PRIVATE KEY" || label.ends_with(" PRIVATE KEY");
    let Some(block) = blocks.iter().find(|block| is_key(&block.label)) else {
        return fail(match blocks.first() {
            None => {
                "tls: failed to find any PEM data in key input; convert the key to PEM (openssl pkey)"
            }
            Some(block) if block.label == "CERTIFICATE" => {
                "tls: found a certificate rather than a key in the PEM for the private key; name the file with the key"
            }
            Some(_) => {
                "tls: failed to find PEM block with type ending in \"PRIVATE KEY\" in key input; name the file with the key"
            }
        });
    };
    if block.is_encrypted {
        return fail("the private key is encrypted; decrypt it (openssl pkey -in FILE -out NEW)");
    }
    let key = PrivateKeyDer::try_from(block.der.as_slice())
        .ok()
        .and_then(|der| any_supported_type(&der).ok());
    match key {
        Some(key) => Ok(key),
        None => fail(
            "tls: failed to parse private key; use RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519",
        ),
    }
}

/// Returns the bits of the public key that belongs to a private key; `None` if its algorithm does not provide them.
fn public_key(key: &dyn SigningKey) -> Option<Vec<u8>> {
    let info = key.public_key()?;
    let info = SubjectPublicKeyInfoRef::from_der(&info).ok()?;
    Some(info.subject_public_key.raw_bytes().to_vec())
}
