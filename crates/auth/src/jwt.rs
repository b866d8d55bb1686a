//! Signed tokens (JWT), which every member with the key can check.
mod accepted_keys;
mod fields;
mod key;
mod verified_tokens;

use std::fmt;
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig, URL_SAFE_NO_PAD};
use serde_json::Value;

pub(crate) use accepted_keys::AcceptedKeys;

use self::fields::{Field, KnownFields};
use self::key::{Key, is_known_method};
use crate::{Error, Identity};

/// Default time for which a JWT token is valid, in milliseconds.
///
/// Source: etcd v3.7.1 `server/auth/options.go` `DefaultTTL`.
pub const JWT_TTL_MS_DEFAULT: u64 = 300_000;

/// Decoder of the parts of a token. Like Go's, it ignores unused bits.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(base64::engine::DecodePaddingMode::RequireNone)
        .with_decode_allow_trailing_bits(true),
);

/// Options of JWT tokens. The caller reads the key files.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct JwtOptions {
    /// Signing method, such as `RS256` (`sign-method`).
    pub sign_method: String,
    /// Bytes of the file with the public key or its certificate (`pub-key`). Empty if there is none.
    pub public_key: Vec<u8>,
    /// Bytes of the file with the private key (`priv-key`). Empty if there is none. A member without it checks tokens, and nobody
    /// can log in there.
    pub private_key: Vec<u8>,
    /// Time in milliseconds for which a token is valid (`ttl`).
    pub ttl_ms: u64,
}

impl Default for JwtOptions {
    fn default() -> Self {
        Self {
            sign_method: String::new(),
            public_key: Vec::new(),
            private_key: Vec::new(),
            ttl_ms: JWT_TTL_MS_DEFAULT,
        }
    }
}

impl fmt::Debug for JwtOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwtOptions")
            .field("sign_method", &self.sign_method)
            .field("ttl_ms", &self.ttl_ms)
            .finish_non_exhaustive()
    }
}

/// Keys that sign and check JWT tokens.
///
/// Source: etcd v3.7.1 `server/auth/jwt.go`.
///
/// ```
/// use quorate_auth::{JwtKeys, JwtOptions};
///
/// # fn main() -> Result<(), quorate_auth::Error> {
/// let mut options = JwtOptions::default();
/// options.sign_method = "HS256".into();
/// options.private_key = b"secret".into();
/// let keys = JwtKeys::new(options)?;
/// let token = keys.sign("alice", 7, 1_000)?;
/// assert_eq!(keys.verify(&token, 2_000)?.username, "alice");
/// assert!(keys.verify(&token, 301_000).is_err());
/// # Ok(())
/// # }
/// ```
pub struct JwtKeys {
    options: JwtOptions,
    key: Key,
}

impl JwtKeys {
    /// Parses the keys.
    ///
    /// # Errors
    /// [`Error::InvalidAuthMethod`], [`Error::MissingKey`], [`Error::InvalidKey`], and [`Error::KeyMismatch`] if the two keys do
    /// not belong together.
    pub fn new(options: JwtOptions) -> Result<Self, Error> {
        Ok(Self {
            key: Key::parse(&options)?,
            options,
        })
    }

    /// Creates a token for a user who was authenticated at this auth revision. It expires one TTL after `unix_ms`.
    ///
    /// # Errors
    /// [`Error::VerifyOnly`] without a private key.
    pub fn sign(&self, username: &str, revision: u64, unix_ms: u64) -> Result<String, Error> {
        let header = format!(r#"{{"alg":"{}","typ":"JWT"}}"#, self.options.sign_method);
        let expires_s = unix_ms.saturating_add(self.options.ttl_ms) / 1_000;
        let username = Value::from(username);
        let claims =
            format!(r#"{{"exp":{expires_s},"revision":{revision},"username":{username}}}"#);
        let signed = format!(
            "{}.{}",
            URL_SAFE_NO_PAD.encode(header),
            URL_SAFE_NO_PAD.encode(claims)
        );
        let signature = self.key.sign(signed.as_bytes())?;
        Ok(format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature)))
    }

    /// Checks the signature of a token, and that it is valid at `unix_ms`. Returns its user, and the auth revision at which the
    /// user was authenticated.
    ///
    /// # Errors
    /// [`Error::InvalidJwt`].
    pub fn verify(&self, token: &str, unix_ms: u64) -> Result<Identity, Error> {
        Ok(self.verify_claims(token, unix_ms)?.identity)
    }

    /// Verifies a token like `verify`, and also returns the period in which it is valid.
    fn verify_claims(&self, token: &str, unix_ms: u64) -> Result<Claims, Error> {
        let token = Token::parse(token).map_err(|reason| invalid(PARSE_FAILED, reason))?;
        self.check(&token, unix_ms)
            .map_err(|reason| invalid(PARSE_FAILED, reason))?;
        let claims = &token.claims;
        let Some(username) = claims.username.as_ref().and_then(Field::as_str) else {
            let message = "failed to obtain user claims from jwt token";
            return Err(invalid(message, String::new()));
        };
        let Some(revision) = claims.revision.as_ref().and_then(Field::as_f64) else {
            let message = "failed to obtain revision claims from jwt token";
            return Err(invalid(message, String::new()));
        };
        let not_before_s = claims.nbf.as_ref().and_then(time_s).unwrap_or(0);
        let expires_s = claims.exp.as_ref().and_then(time_s).unwrap_or(u64::MAX);
        Ok(Claims {
            identity: Identity {
                username: username.to_owned(),
                revision: whole(revision),
            },
            valid_s: not_before_s..expires_s,
        })
    }

    /// Checks the signing method, the signature, and then the claims `exp` and `nbf`. An error is Go's text for it.
    fn check(&self, token: &Token<'_>, unix_ms: u64) -> Result<(), String> {
        if token.method != self.options.sign_method {
            let text =
                "token is unverifiable: error while executing keyfunc: invalid signing method";
            return Err(text.to_owned());
        }
        self.key
            .verify(token.signed.as_bytes(), &token.signature)
            .map_err(|reason| format!("token signature is invalid: {reason}"))?;
        let now_s = unix_ms / 1_000;
        let mut reasons = Vec::new();
        if let Some(exp) = &token.claims.exp {
            let is_allowed = |expires_s| now_s < expires_s;
            reasons.extend(check_time(exp, "exp", is_allowed, "token is expired"));
        }
        if let Some(nbf) = &token.claims.nbf {
            let is_allowed = |not_before_s| now_s >= not_before_s;
            reasons.extend(check_time(nbf, "nbf", is_allowed, "token is not valid yet"));
        }
        if reasons.is_empty() {
            return Ok(());
        }
        Err(format!("token has invalid claims: {}", reasons.join(", ")))
    }
}

impl fmt::Debug for JwtKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("JwtKeys").field(&self.options).finish()
    }
}

/// Claims of a valid token.
struct Claims {
    identity: Identity,
    /// Unix times at which the token is valid, in seconds.
    valid_s: Range<u64>,
}

const PARSE_FAILED: &str = "failed to parse a JWT token";

fn invalid(message: &'static str, reason: String) -> Error {
    Error::InvalidJwt { message, reason }
}

/// Returns an error text if the claim `name` is not a number, or `reason` if `is_allowed` rejects its time in seconds.
/// Returns `None` for an allowed time, and for the time 0.
fn check_time(
    claim: &Field,
    name: &str,
    is_allowed: impl Fn(u64) -> bool,
    reason: &str,
) -> Option<String> {
    if claim.as_f64().is_none() {
        return Some(format!("invalid type for claim: {name} is invalid"));
    }
    let time_s = time_s(claim)?;
    (!is_allowed(time_s)).then(|| reason.to_owned())
}

/// Returns the Unix time in a claim, in seconds. Returns `None` if the claim is not a number, or is 0, which sets no limit.
fn time_s(claim: &Field) -> Option<u64> {
    let seconds = claim.as_f64()?;
    (seconds != 0.0).then(|| whole(seconds))
}

/// Returns the whole part of a number, and 0 for a negative one.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the conversion saturates"
)]
fn whole(number: f64) -> u64 {
    number as u64
}

/// The decoded parts of a token. Its signature is not checked.
struct Token<'a> {
    /// The part that the signature covers.
    signed: &'a str,
    method: String,
    claims: KnownFields,
    signature: Vec<u8>,
}

impl<'a> Token<'a> {
    /// Decodes a token, or returns the text with which Go's library rejects it.
    ///
    /// Source: golang-jwt v5.3.1 `parser.go` `ParseUnverified`.
    fn parse(token: &'a str) -> Result<Self, String> {
        let mut parts = token.split('.');
        let (Some(header), Some(claims), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            let text = "token is malformed: token contains an invalid number of segments";
            return Err(text.to_owned());
        };
        let signed = &token[..header.len() + 1 + claims.len()];
        let header = decode_object(header, "header")?;
        let claims = decode_object(claims, "claim")?;
        let method = match header.alg.as_ref().and_then(Field::as_str) {
            None => return Err("token is unverifiable: signing method (alg) is unspecified".into()),
            Some(method) if !is_known_method(method) => {
                return Err("token is unverifiable: signing method (alg) is unavailable".into());
            }
            Some(method) => method.to_owned(),
        };
        Ok(Self {
            signed,
            method,
            claims,
            signature: decode_part(signature, "signature")?,
        })
    }
}

/// Decodes one Base64 part of a token. `name` names the part in the error text.
fn decode_part(part: &str, name: &str) -> Result<Vec<u8>, String> {
    BASE64
        .decode(part)
        .map_err(|error| format!("token is malformed: could not base64 decode {name}: {error}"))
}

/// Decodes one Base64 part of a token as a JSON object. `name` names the part in the error text.
fn decode_object(part: &str, name: &str) -> Result<KnownFields, String> {
    let object: Result<Option<KnownFields>, _> = serde_json::from_slice(&decode_part(part, name)?);
    let malformed = |error| format!("token is malformed: could not JSON decode {name}: {error}");
    Ok(object.map_err(malformed)?.unwrap_or_default())
}

#[cfg(test)]
mod tests;
