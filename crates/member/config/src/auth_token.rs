//! Kind and options of the auth tokens (`auth-token`).

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use quorate_go_std::parse_duration;

use crate::error::Error;

/// Kind of the auth tokens that a member keeps itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuthToken {
    /// Random tokens, known only to the member that issued them.
    Simple,
    /// The member keeps no tokens. It issues none, or signed ones if there is a [`JwtConfig`].
    Disabled,
}

/// Options of signed tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtConfig {
    /// Signing method, such as `RS256`; not checked yet.
    pub sign_method: String,
    /// File of the public key.
    pub public_key_file: Option<PathBuf>,
    /// File of the private key. A member without it checks tokens and issues none.
    pub private_key_file: Option<PathBuf>,
    /// Time for which a token is valid; `None` for the default.
    pub ttl: Option<Duration>,
    /// Names of the options that mean nothing.
    pub unknown_options: Vec<String>,
}

/// Parses the value of `auth-token`. For `jwt` it returns `AuthToken::Disabled` with the JWT options; for other kinds
/// the options are `None`.
///
/// Source: etcd v3.7.1 server/auth/store.go `NewTokenProvider`, options.go `Parse`.
pub(crate) fn parse(text: &str) -> Result<(AuthToken, Option<JwtConfig>), Error> {
    let invalid = || Error::Invalid("auth: invalid auth options".to_owned());
    let mut parts = text.split(',');
    let kind = parts.next().unwrap_or("");
    let mut options = BTreeMap::new();
    for option in parts {
        let (name, value) = option.split_once('=').ok_or_else(invalid)?;
        let is_duplicate = options.insert(name, value).is_some();
        if is_duplicate || value.contains('=') {
            return Err(invalid());
        }
    }
    match kind {
        "simple" => return Ok((AuthToken::Simple, None)),
        "" => return Ok((AuthToken::Disabled, None)),
        "jwt" => {}
        _ => return Err(invalid()),
    }
    // Each known option is removed from the map, so that the unknown ones remain.
    let mut take = |name| options.remove(name).filter(|value| !value.is_empty());
    let ttl = take("ttl")
        .map(|text| parse_duration(text.as_bytes()))
        .transpose()
        .map_err(|why| Error::Invalid(format!("{}: {why}", invalid())))?;
    let jwt = JwtConfig {
        sign_method: take("sign-method").unwrap_or("").to_owned(),
        public_key_file: take("pub-key").map(PathBuf::from),
        private_key_file: take("priv-key").map(PathBuf::from),
        ttl: ttl.map(|nanos| Duration::from_nanos(nanos.try_into().unwrap_or(0))),
        unknown_options: options.into_keys().map(str::to_owned).collect(),
    };
    Ok((AuthToken::Disabled, Some(jwt)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_of_jwt_are_parsed_as_in_etcd() {
        let (_, jwt) = parse("jwt,pub-key=a.pub,priv-key=,sign-method=RS256,ttl=1m,x=y").unwrap();
        let expected = JwtConfig {
            sign_method: "RS256".into(),
            public_key_file: Some("a.pub".into()),
            private_key_file: None,
            ttl: Some(Duration::from_secs(60)),
            unknown_options: vec!["x".into()],
        };
        assert_eq!(jwt, Some(expected));
        for bad in ["jwt,ttl=5", "jwt,a", "jwt,a=b,a=c", "jwt,a=b=c", "JWT"] {
            let error = parse(bad).unwrap_err().to_string();
            assert!(error.starts_with("auth: invalid auth options"), "{error}");
        }
    }
}
