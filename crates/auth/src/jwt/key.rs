//! Signing methods, and keys from files.
use std::ops::RangeInclusive;

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, ED25519, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair as _,
    ParsedPublicKey, RsaEncoding, RsaKeyPair, RsaParameters, VerificationAlgorithm,
};
use aws_lc_rs::{hmac, rsa};
use quorate_go_std::der::{Reader, SEQUENCE};
use quorate_go_std::pem::{self, Block};

use super::JwtOptions;
use crate::Error;

/// Sizes of RSA keys, in bits.
///
/// Differs from etcd: etcd takes keys from 1024 bits on, which are no longer considered safe.
const RSA_BITS: RangeInclusive<u32> = 2048..=8192;

/// Signing method with its algorithms.
enum SignMethod {
    Hmac(hmac::Algorithm),
    Rsa(&'static dyn VerificationAlgorithm, &'static dyn RsaEncoding),
    /// Signatures are the two numbers, one after the other.
    Ecdsa(
        &'static dyn VerificationAlgorithm,
        &'static EcdsaSigningAlgorithm,
    ),
    Ed25519,
}

impl SignMethod {
    #[rustfmt::skip]
    fn find(name: &str) -> Option<Self> {
        Some(match name {
            "HS256" => Self::Hmac(hmac::HMAC_SHA256),
            "HS384" => Self::Hmac(hmac::HMAC_SHA384),
            "HS512" => Self::Hmac(hmac::HMAC_SHA512),
            "RS256" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256, &signature::RSA_PKCS1_SHA256),
            "RS384" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384, &signature::RSA_PKCS1_SHA384),
            "RS512" => Self::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512, &signature::RSA_PKCS1_SHA512),
            "PS256" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA256, &signature::RSA_PSS_SHA256),
            "PS384" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA384, &signature::RSA_PSS_SHA384),
            "PS512" => Self::Rsa(&signature::RSA_PSS_2048_8192_SHA512, &signature::RSA_PSS_SHA512),
            "ES256" => Self::Ecdsa(&signature::ECDSA_P256_SHA256_FIXED, &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
            "ES384" => Self::Ecdsa(&signature::ECDSA_P384_SHA384_FIXED, &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
            "ES512" => Self::Ecdsa(&signature::ECDSA_P521_SHA512_FIXED, &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
            "EdDSA" => Self::Ed25519,
            _ => return None,
        })
    }

    /// Returns the name of the keys in error texts.
    fn key_name(&self) -> &'static str {
        match self {
            Self::Hmac(_) => "HMAC",
            Self::Rsa(..) => "RSA",
            Self::Ecdsa(..) => "ECDSA",
            Self::Ed25519 => "Ed25519",
        }
    }

    /// Parses the private key in a PEM file for this method. An HMAC secret is not PEM, so the caller handles it earlier.
    fn parse_private_key(&self, file: &[u8]) -> Result<PrivateKey, Error> {
        let is_public =
            |block: &Block| block.is_certificate() || block.label.ends_with("PUBLIC KEY");
        let der = read_key(file, "private", is_public)?;
        let key = match *self {
            Self::Hmac(algorithm) => Some(PrivateKey::Hmac(hmac::Key::new(algorithm, file))),
            Self::Rsa(_, encoding) => RsaKeyPair::from_der(&der)
                .or_else(|_| RsaKeyPair::from_pkcs8(&der))
                .ok()
                .map(|pair| PrivateKey::Rsa(pair, encoding)),
            Self::Ecdsa(_, algorithm) => EcdsaKeyPair::from_private_key_der(algorithm, &der)
                .ok()
                .map(PrivateKey::Ecdsa),
            Self::Ed25519 => Ed25519KeyPair::from_pkcs8(&der)
                .ok()
                .map(PrivateKey::Ed25519),
        };
        key.ok_or_else(|| self.invalid_key("private"))
    }

    /// Parses the public key in a PEM file for this method. For RSA and ECDSA, the file may hold a certificate instead.
    fn parse_public_key(&self, file: &[u8]) -> Result<ParsedPublicKey, Error> {
        let mut der = read_key(file, "public", Block::is_private_key)?;
        if matches!(self, Self::Rsa(..) | Self::Ecdsa(..))
            && let Some(key) = key_of_certificate(&der)
        {
            der = key.to_vec();
        }
        // An RSA key of an unsupported size would parse, but then reject every signature. So it is refused here.
        let is_usable = !matches!(self, Self::Rsa(..))
            || rsa_bits(&der).is_some_and(|bits| RSA_BITS.contains(&bits));
        let key = self.public_key(&der).filter(|_| is_usable);
        key.ok_or_else(|| self.invalid_key("public"))
    }

    /// Parses the bytes of a public key for this method. Returns `None` if they are invalid, and always for HMAC.
    fn public_key(&self, bytes: &[u8]) -> Option<ParsedPublicKey> {
        let algorithm = match *self {
            Self::Hmac(_) => return None,
            Self::Rsa(algorithm, _) | Self::Ecdsa(algorithm, _) => algorithm,
            Self::Ed25519 => &ED25519,
        };
        ParsedPublicKey::new(algorithm, bytes).ok()
    }

    /// Returns the error for a key that does not suit this method. `kind` is "public" or "private".
    fn invalid_key(&self, kind: &str) -> Error {
        let name = self.key_name();
        let mut text = format!("key is not a valid {name} {kind} key for the sign-method");
        if matches!(self, Self::Rsa(..)) {
            text += &format!(
                ", which needs {} to {} bits",
                RSA_BITS.start(),
                RSA_BITS.end()
            );
            if kind == "private" {
                text += " and exactly two primes";
            }
        }
        Error::InvalidKey(text)
    }
}

/// Returns the size of a public RSA key, in bits.
fn rsa_bits(der: &[u8]) -> Option<u32> {
    let key = rsa::PublicKey::from_der(der).ok()?;
    RsaParameters::public_modulus_len(key.as_ref()).ok()
}

/// Returns the contents of the key's block in a PEM file. That is the first block that is neither parameters nor the
/// other half of the pair (`is_other_half`), or else the first that is not parameters. As in Go, its label may say
/// anything. `kind` is "public" or "private", for the error text.
fn read_key(file: &[u8], kind: &str, is_other_half: fn(&Block) -> bool) -> Result<Vec<u8>, Error> {
    let invalid = |reason: String| Error::InvalidKey(format!("invalid key: {reason}"));
    let file = pem::read(file).map_err(|error| invalid(format!("{kind} key: {error}")))?;
    let keys = file
        .blocks
        .into_iter()
        .filter(|block| !block.is_parameters());
    // `false` sorts before `true`, so this picks the first block that is not the other half, if there is one.
    match keys.min_by_key(is_other_half) {
        None => Err(invalid(
            "Key must be a PEM encoded PKCS1 or PKCS8 key".to_owned(),
        )),
        Some(block) if block.is_encrypted => Err(invalid(format!(
            "the {kind} key is encrypted; decrypt it (openssl pkey -in FILE -out NEW)"
        ))),
        Some(block) => Ok(block.der),
    }
}

/// Returns the public key of a certificate with its algorithm, or `None` if `der` is no certificate. The other fields do not count.
///
/// Source: RFC 5280, section 4.1.
fn key_of_certificate(der: &[u8]) -> Option<&[u8]> {
    let mut file = Reader(der);
    let mut certificate = file.enter(SEQUENCE)?;
    if !file.is_empty() {
        return None;
    }
    let mut signed_part = certificate.enter(SEQUENCE)?;
    let fields = std::iter::from_fn(|| signed_part.whole());
    // The key is the fifth sequence, after the algorithm, the issuer, the validity and the subject.
    fields.filter(|field| Reader(field).is_at(SEQUENCE)).nth(4)
}

/// Returns true for the name of any supported signing method, configured or not, and for `none`.
pub(super) fn is_known_method(name: &str) -> bool {
    name == "none" || SignMethod::find(name).is_some()
}

enum PrivateKey {
    Hmac(hmac::Key),
    Rsa(RsaKeyPair, &'static dyn RsaEncoding),
    Ecdsa(EcdsaKeyPair),
    Ed25519(Ed25519KeyPair),
}

impl PrivateKey {
    /// Returns the signature of `message`, in the form that a JWT token has.
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        // The random numbers affect only the bytes of the signature.
        let random = SystemRandom::new();
        let signature = match self {
            Self::Hmac(key) => Ok(hmac::sign(key, message).as_ref().to_vec()),
            Self::Rsa(pair, encoding) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                let signed = pair.sign(*encoding, &random, message, &mut signature);
                signed.map(|()| signature)
            }
            Self::Ecdsa(pair) => pair
                .sign(&random, message)
                .map(|signature| signature.as_ref().to_vec()),
            Self::Ed25519(pair) => Ok(pair.sign(message).as_ref().to_vec()),
        };
        signature.map_err(|_| Error::InvalidKey("key is invalid".to_owned()))
    }

    /// Fails with `KeyMismatch` unless `public` verifies the signatures of this key.
    fn check_is_pair_with(&self, public: &ParsedPublicKey) -> Result<(), Error> {
        let message = b"do the keys belong together?";
        let signature = self.sign(message)?;
        public
            .verify_sig(message, &signature)
            .map_err(|_| Error::KeyMismatch)
    }

    /// Returns the bytes of the matching public key; empty for HMAC, which has none.
    fn public_key(&self) -> &[u8] {
        match self {
            Self::Hmac(_) => &[],
            Self::Rsa(pair, _) => pair.public_key().as_ref(),
            Self::Ecdsa(pair) => pair.public_key().as_ref(),
            Self::Ed25519(pair) => pair.public_key().as_ref(),
        }
    }
}

/// The key that signs and checks tokens.
pub(super) struct Key {
    private: Option<PrivateKey>,
    /// `None` for HMAC, which has only a private key.
    public: Option<ParsedPublicKey>,
    method: SignMethod,
}

impl Key {
    /// Parses the keys of the options. HMAC uses the bytes of the private key file as its secret. For the other
    /// methods, one key is enough: the public key can be derived from the private one, and without a private key tokens
    /// can only be verified. If both are given, they must be a pair.
    ///
    /// Source: etcd v3.7.1 `server/auth/options.go` `Key`.
    pub(super) fn parse(options: &JwtOptions) -> Result<Self, Error> {
        let method = SignMethod::find(&options.sign_method).ok_or(Error::InvalidAuthMethod)?;
        let has_private_key = !options.private_key.is_empty();
        if let SignMethod::Hmac(algorithm) = method {
            if !has_private_key {
                return Err(Error::MissingKey);
            }
            let key = hmac::Key::new(algorithm, &options.private_key);
            return Ok(Self {
                private: Some(PrivateKey::Hmac(key)),
                public: None,
                method,
            });
        }
        let mut private = None;
        if has_private_key {
            private = Some(method.parse_private_key(&options.private_key)?);
        }
        let public = if options.public_key.is_empty() {
            let private = private.as_ref().ok_or(Error::MissingKey)?;
            method.public_key(private.public_key())
        } else {
            let public = method.parse_public_key(&options.public_key)?;
            if let Some(private) = &private {
                private.check_is_pair_with(&public)?;
            }
            Some(public)
        };
        Ok(Self {
            private,
            public,
            method,
        })
    }

    pub(super) fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let private = self.private.as_ref().ok_or(Error::VerifyOnly)?;
        private.sign(message)
    }

    /// Checks a signature, or returns the text with which Go's library rejects it.
    pub(super) fn verify(&self, message: &[u8], signature: &[u8]) -> Result<(), &'static str> {
        let is_valid = match (&self.private, &self.public) {
            (_, Some(public)) => public.verify_sig(message, signature).is_ok(),
            (Some(PrivateKey::Hmac(key)), None) => hmac::verify(key, message, signature).is_ok(),
            _ => false,
        };
        if is_valid {
            return Ok(());
        }
        Err(match self.method {
            SignMethod::Hmac(_) => "signature is invalid",
            SignMethod::Rsa(..) => "crypto/rsa: verification error",
            SignMethod::Ecdsa(..) => "crypto/ecdsa: verification error",
            SignMethod::Ed25519 => "ed25519: verification error",
        })
    }
}
