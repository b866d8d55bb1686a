//! Public keys of certificates.
//!
//! Source: Go 1.26 crypto/x509/parser.go `parsePublicKey`.
use std::fmt;
use std::ops::RangeInclusive;

use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA384_ASN1, ECDSA_P521_SHA512_ASN1, ParsedPublicKey,
};

use super::Malformed;
use quorate_go_std::der::{INTEGER, NULL, Reader, SEQUENCE, bit_len};

/// 1.2.840.113549.1.1.1
const RSA: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x01\x01";
/// 1.2.840.10040.4.1
const DSA: &[u8] = b"\x2a\x86\x48\xce\x38\x04\x01";
/// 1.2.840.10045.2.1
const ECDSA: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
/// 1.3.101.112
pub(super) const ED25519: &[u8] = b"\x2b\x65\x70";
/// 1.3.132.0.33
const P224: &[u8] = b"\x2b\x81\x04\x00\x21";
/// 1.2.840.10045.3.1.7
const P256: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
/// 1.3.132.0.34
const P384: &[u8] = b"\x2b\x81\x04\x00\x22";
/// 1.3.132.0.35
const P521: &[u8] = b"\x2b\x81\x04\x00\x23";

/// Sizes of the RSA keys with which `aws-lc-rs` makes and verifies the signatures of a handshake, in bits.
///
/// Differs from Go, which accepts keys from 1024 bits on.
pub(crate) const RSA_BITS: RangeInclusive<usize> = 2048..=8192;

/// A public key.
#[derive(Clone, Debug)]
pub(crate) struct PublicKey {
    /// DER form of the key with its algorithm.
    pub(crate) der: Vec<u8>,
    /// The key without its algorithm.
    pub(crate) bits: Vec<u8>,
    pub(super) kind: KeyKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyKind {
    /// RSA with the size of the modulus, in bits.
    Rsa(usize),
    /// RSA with an exponent of more than 31 bits, which Go parses but does not use.
    RsaWithLargeExponent,
    P224,
    P256,
    P384,
    P521,
    Ed25519,
    /// An algorithm that Go uses neither in handshakes nor in chains.
    Other,
}

impl PublicKey {
    /// Parses a `SubjectPublicKeyInfo`.
    pub(crate) fn parse(der: &[u8]) -> Result<Self, Malformed> {
        let mut fields = Reader(der).enter(SEQUENCE).ok_or("malformed spki")?;
        let algorithm = fields
            .algorithm()
            .ok_or("malformed public key algorithm identifier")?;
        let bits = fields.aligned_bits().ok_or("malformed subjectPublicKey")?;
        let kind = match (algorithm.oid, algorithm.parameters) {
            (RSA, NULL) => rsa_kind(&bits).ok_or("invalid RSA public key"),
            (RSA, _) => Err("RSA key missing NULL parameters"),
            (ECDSA, parameters) => ecdsa_kind(parameters, &bits),
            (ED25519, []) if bits.len() == 32 => Ok(KeyKind::Ed25519),
            (ED25519, _) => Err("invalid Ed25519 public key"),
            (DSA, parameters) => dsa_kind(parameters, &bits).ok_or("invalid DSA public key"),
            _ => Ok(KeyKind::Other),
        }?;
        let der = der.to_vec();
        Ok(Self { der, bits, kind })
    }

    /// Checks that the key can sign a handshake. The error has the reason and a remedy.
    pub(crate) fn check_for_handshake(&self) -> Result<(), String> {
        match self.kind {
            KeyKind::Rsa(bits) if RSA_BITS.contains(&bits) => Ok(()),
            KeyKind::P256 | KeyKind::P384 | KeyKind::P521 | KeyKind::Ed25519 => Ok(()),
            kind => Err(format!("tls: unsupported public key: {kind}; {KEY_REMEDY}")),
        }
    }

    /// Returns true for an RSA key that Go rejects in any certificate of a handshake.
    pub(crate) fn is_too_large(&self) -> bool {
        matches!(self.kind, KeyKind::Rsa(bits) if bits > *RSA_BITS.end())
    }
}

/// Remedy for a key that cannot be used.
pub(crate) const KEY_REMEDY: &str =
    "use RSA with 2048 to 8192 bits, ECDSA with P-256, P-384 or P-521, or Ed25519";

impl fmt::Display for KeyKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rsa(bits) => return write!(f, "RSA with {bits} bits"),
            Self::RsaWithLargeExponent => "RSA with an exponent of more than 31 bits",
            Self::P224 => "ECDSA with P-224",
            Self::P256 => "ECDSA with P-256",
            Self::P384 => "ECDSA with P-384",
            Self::P521 => "ECDSA with P-521",
            Self::Ed25519 => "Ed25519",
            Self::Other => "an algorithm such as DSA, Ed448, ML-DSA or RSASSA-PSS",
        })
    }
}

/// Returns the kind of an RSA public key, or `None` if it is malformed.
fn rsa_kind(key: &[u8]) -> Option<KeyKind> {
    let mut numbers = Reader(key).enter(SEQUENCE)?;
    let modulus = numbers.positive()?;
    let exponent = numbers.i64(INTEGER).filter(|exponent| *exponent > 0)?;
    let bits = bit_len(modulus);
    // A key that is too large is reported by its size, because that ends a handshake whatever its exponent is.
    if i32::try_from(exponent).is_err() && bits <= *RSA_BITS.end() {
        return Some(KeyKind::RsaWithLargeExponent);
    }
    Some(KeyKind::Rsa(bits))
}

/// Returns the kind of an ECDSA key from the curve in `parameters`, and checks that the point is uncompressed and on
/// that curve. `aws-lc-rs` cannot do the latter for P-224, whose keys are never used.
fn ecdsa_kind(parameters: &[u8], point: &[u8]) -> Result<KeyKind, &'static str> {
    const UNCOMPRESSED: u8 = 4;
    let curve = Reader(parameters).oid().ok_or("invalid ECDSA parameters")?;
    let (kind, point_len, algorithm) = match curve {
        P224 => (KeyKind::P224, 57, None),
        P256 => (KeyKind::P256, 65, Some(&ECDSA_P256_SHA256_ASN1)),
        P384 => (KeyKind::P384, 97, Some(&ECDSA_P384_SHA384_ASN1)),
        P521 => (KeyKind::P521, 133, Some(&ECDSA_P521_SHA512_ASN1)),
        _ => return Err("unsupported elliptic curve"),
    };
    let is_uncompressed = point.len() == point_len && point.starts_with(&[UNCOMPRESSED]);
    if is_uncompressed
        && algorithm.is_none_or(|algorithm| ParsedPublicKey::new(algorithm, point).is_ok())
    {
        return Ok(kind);
    }
    Err("the ECDSA public key is compressed or not on its curve")
}

/// Checks the form of a DSA public key, which is never used. Returns `None` if it is malformed.
fn dsa_kind(parameters: &[u8], key: &[u8]) -> Option<KeyKind> {
    Reader(key).positive()?;
    let mut numbers = Reader(parameters).enter(SEQUENCE)?;
    for _parameter in ["p", "q", "g"] {
        numbers.positive()?;
    }
    Some(KeyKind::Other)
}
