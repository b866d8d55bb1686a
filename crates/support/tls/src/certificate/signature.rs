//! Signatures of certificates.
//!
//! Source: Go 1.26 crypto/x509/x509.go `getSignatureAlgorithmFromAI`, `checkSignature`.
use aws_lc_rs::signature::{self as lc, UnparsedPublicKey, VerificationAlgorithm};

use super::Malformed;
use super::public_key::{ED25519, KEY_REMEDY, KeyKind, PublicKey};
use quorate_go_std::der::{Algorithm, INTEGER, NULL, Reader, SEQUENCE, constructed};

/// 1.2.840.113549.1.1, which one more number follows.
const PKCS1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01";
/// 1.2.840.113549.1.1.8
const MGF1: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x08";
/// 1.3.14.3.2.29
const ISO_SHA1_WITH_RSA: &[u8] = b"\x2b\x0e\x03\x02\x1d";
/// 1.2.840.10045.4, which one or two more numbers follow.
const ECDSA_WITH: &[u8] = b"\x2a\x86\x48\xce\x3d\x04";
/// 2.16.840.1.101.3.4.2, which one more number follows.
const SHA2: &[u8] = b"\x60\x86\x48\x01\x65\x03\x04\x02";

/// Reason why a key is not known to have signed a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SignatureError {
    /// Another key has signed it, or the certificate was changed. With Go's words.
    Wrong(&'static str),
    /// Go does not verify such signatures. With its words.
    Rejected(String),
    /// Go verifies such signatures, and `aws-lc-rs` cannot. With the reason and a remedy.
    Unsupported(String),
}

/// A signature with the bytes that it covers.
#[derive(Clone, Debug)]
pub(super) struct Signature {
    signed: Vec<u8>,
    scheme: Scheme,
    value: Vec<u8>,
}

#[derive(Clone, Copy, Debug)]
enum Scheme {
    Pkcs1(Hash),
    Pss(Hash),
    Ecdsa(Hash),
    Ed25519,
    /// A scheme with MD5 or SHA-1, by its name in Go.
    Insecure(&'static str),
    Unknown,
}

#[derive(Clone, Copy, Debug)]
enum Hash {
    Sha256,
    Sha384,
    Sha512,
}

impl Signature {
    /// Parses the `parts` of a certificate that follow its `signed` part: the algorithm and the signature value.
    /// `algorithm` is the identifier inside the signed part, which the outer one must equal.
    pub(super) fn parse(
        signed: &[u8],
        algorithm: &[u8],
        mut parts: Reader<'_>,
    ) -> Result<Self, Malformed> {
        if parts.whole().ok_or("malformed algorithm identifier")? != algorithm {
            return Err("inner and outer signature algorithm identifiers don't match".into());
        }
        let algorithm = Reader(algorithm).algorithm();
        Ok(Self {
            signed: signed.to_vec(),
            scheme: Scheme::of(algorithm.ok_or("malformed signature algorithm identifier")?),
            value: parts.aligned_bits().ok_or("malformed signature")?,
        })
    }

    /// Returns the name of the scheme if it has MD5 or SHA-1.
    pub(super) fn insecure_scheme(&self) -> Option<&'static str> {
        match self.scheme {
            Scheme::Insecure(name) => Some(name),
            _ => None,
        }
    }

    /// Checks that `key` has made this signature.
    pub(super) fn verify(&self, key: &PublicKey) -> Result<(), SignatureError> {
        let verifier = UnparsedPublicKey::new(self.scheme.algorithm(key.kind)?, &key.bits);
        verifier.verify(&self.signed, &self.value).map_err(|_| {
            SignatureError::Wrong(match self.scheme {
                Scheme::Ecdsa(_) => "x509: ECDSA verification failure",
                Scheme::Ed25519 => "x509: Ed25519 verification failure",
                _ => "crypto/rsa: verification error",
            })
        })
    }
}

impl Scheme {
    /// Returns the scheme of an identifier. Parameters count only for PSS and Ed25519.
    fn of(algorithm: Algorithm<'_>) -> Self {
        let Algorithm { oid, parameters } = algorithm;
        if let Some(last_numbers) = oid.strip_prefix(PKCS1) {
            return match last_numbers {
                [4] => Self::Insecure("MD5-RSA"),
                [5] => Self::Insecure("SHA1-RSA"),
                [10] => pss_hash(parameters).map_or(Self::Unknown, Self::Pss),
                [11] => Self::Pkcs1(Hash::Sha256),
                [12] => Self::Pkcs1(Hash::Sha384),
                [13] => Self::Pkcs1(Hash::Sha512),
                _ => Self::Unknown,
            };
        }
        if let Some(last_numbers) = oid.strip_prefix(ECDSA_WITH) {
            return match last_numbers {
                [1] => Self::Insecure("ECDSA-SHA1"),
                [3, 2] => Self::Ecdsa(Hash::Sha256),
                [3, 3] => Self::Ecdsa(Hash::Sha384),
                [3, 4] => Self::Ecdsa(Hash::Sha512),
                _ => Self::Unknown,
            };
        }
        match oid {
            ISO_SHA1_WITH_RSA => Self::Insecure("SHA1-RSA"),
            ED25519 if parameters.is_empty() => Self::Ed25519,
            _ => Self::Unknown,
        }
    }

    /// Returns the algorithm that verifies this scheme with such a key. Fails if Go rejects the combination, if
    /// `aws-lc-rs` does not support it, or if the key is of the wrong kind for the scheme.
    #[rustfmt::skip]
    fn algorithm(self, key: KeyKind) -> Result<&'static dyn VerificationAlgorithm, SignatureError> {
        use Hash::{Sha256, Sha384, Sha512};
        use KeyKind::{P224, P256, P384, P521, Rsa};
        let rejected = |reason: String| Err(SignatureError::Rejected(reason));
        Ok(match (self, key) {
            (Self::Pkcs1(Sha256), Rsa(1024..=8192)) => &lc::RSA_PKCS1_1024_8192_SHA256_FOR_LEGACY_USE_ONLY,
            (Self::Pkcs1(Sha384), Rsa(2048..=8192)) => &lc::RSA_PKCS1_2048_8192_SHA384,
            (Self::Pkcs1(Sha512), Rsa(1024..=8192)) => &lc::RSA_PKCS1_1024_8192_SHA512_FOR_LEGACY_USE_ONLY,
            (Self::Pss(Sha256), Rsa(2048..=8192)) => &lc::RSA_PSS_2048_8192_SHA256,
            (Self::Pss(Sha384), Rsa(2048..=8192)) => &lc::RSA_PSS_2048_8192_SHA384,
            (Self::Pss(Sha512), Rsa(2048..=8192)) => &lc::RSA_PSS_2048_8192_SHA512,
            (Self::Ecdsa(Sha256), P256) => &lc::ECDSA_P256_SHA256_ASN1,
            (Self::Ecdsa(Sha384), P256) => &lc::ECDSA_P256_SHA384_ASN1,
            (Self::Ecdsa(Sha512), P256) => &lc::ECDSA_P256_SHA512_ASN1,
            (Self::Ecdsa(Sha256), P384) => &lc::ECDSA_P384_SHA256_ASN1,
            (Self::Ecdsa(Sha384), P384) => &lc::ECDSA_P384_SHA384_ASN1,
            (Self::Ecdsa(Sha512), P384) => &lc::ECDSA_P384_SHA512_ASN1,
            (Self::Ecdsa(Sha256), P521) => &lc::ECDSA_P521_SHA256_ASN1,
            (Self::Ecdsa(Sha384), P521) => &lc::ECDSA_P521_SHA384_ASN1,
            (Self::Ecdsa(Sha512), P521) => &lc::ECDSA_P521_SHA512_ASN1,
            (Self::Ed25519, KeyKind::Ed25519) => &lc::ED25519,
            (Self::Insecure(name), _) => {
                return rejected(format!("x509: cannot verify signature: insecure algorithm {name}"));
            }
            (Self::Unknown, _) | (_, KeyKind::Other) => {
                return rejected("x509: cannot verify signature: algorithm unimplemented".to_owned());
            }
            (Self::Pkcs1(_) | Self::Pss(_), Rsa(bits @ ..1024)) => {
                return rejected(format!("crypto/rsa: {bits}-bit keys are insecure"));
            }
            (Self::Pkcs1(_) | Self::Pss(_), KeyKind::RsaWithLargeExponent) => {
                return rejected("crypto/rsa: public exponent too large".to_owned());
            }
            (Self::Pkcs1(_) | Self::Pss(_), Rsa(_)) | (Self::Ecdsa(_), P224) => {
                let reason = format!("its key is {key}; recreate the CA, and {KEY_REMEDY}");
                return Err(SignatureError::Unsupported(reason));
            }
            _ => return Err(SignatureError::Wrong("x509: signature algorithm does not match the public key")),
        })
    }
}

/// Returns the hash of RSA-PSS parameters. As in Go, the mask function must use the same hash, and the salt must be as
/// long as the hash; otherwise the result is `None`.
///
/// Source: RFC 4055, section 3.1.
fn pss_hash(parameters: &[u8]) -> Option<Hash> {
    let mut fields = Reader(parameters).enter(SEQUENCE)?;
    let hash = fields.enter(constructed(0))?.algorithm()?;
    let mask = fields.enter(constructed(1))?.algorithm()?;
    let mask_hash = Reader(mask.parameters).algorithm()?;
    let number = |fields: &mut Reader<'_>, tag| fields.enter(tag)?.i64(INTEGER);
    let salt_bytes = number(&mut fields, constructed(2))?;
    let trailer = fields.optional(constructed(3), 1, number)?;
    let has_no_parameters = |hash: Algorithm<'_>| matches!(hash.parameters, [] | NULL);
    let is_usual = mask.oid == MGF1 && mask_hash.oid == hash.oid && trailer == 1;
    if !is_usual || !has_no_parameters(hash) || !has_no_parameters(mask_hash) {
        return None;
    }
    match (hash.oid.strip_prefix(SHA2)?, salt_bytes) {
        ([1], 32) => Some(Hash::Sha256),
        ([2], 48) => Some(Hash::Sha384),
        ([3], 64) => Some(Hash::Sha512),
        _ => None,
    }
}
