//! Metadata of a call, from the header of its HTTP request.
use std::time::Duration;

use hyper::HeaderMap;

use super::{handshake, routes};
use crate::metadata::Metadata;
use crate::method::Method;
use crate::status::{Code, Status};

/// Prefix of header fields that become metadata of the call.
const PREFIX: &str = "grpc-metadata-";

/// Collects a call's metadata from the header fields `Authorization` and `Grpc-Metadata-*`.
///
/// Source: grpc-gateway v2.29.0 runtime/context.go `annotateContext`, mux.go `DefaultHeaderMatcher`.
pub(super) fn collect_metadata(headers: &HeaderMap) -> Metadata {
    let value = |name: &str| headers.get(name).map(|value| value.as_bytes());
    Metadata::collect(|name| {
        if name == "authorization"
            && let Some(token) = value(name)
        {
            return Some(token);
        }
        value(&format!("{PREFIX}{name}"))
    })
}

/// Returns true if a request carries a token, valid or not, or calls `Authenticate`, which takes a password instead.
pub(crate) fn has_credentials(path: &str, headers: &HeaderMap) -> bool {
    let has_token = if handshake::is_websocket(headers) {
        handshake::token(headers).is_some_and(|token| !token.is_empty())
    } else {
        collect_metadata(headers)
            .token
            .is_some_and(|token| !token.is_empty())
    };
    has_token || matches!(routes::find("POST", path), Ok(Method::AuthAuthenticate))
}

/// Returns the time limit in the header field `Grpc-Timeout`, or `None` if the field is missing, empty or zero.
///
/// # Errors
///
/// `InvalidArgument` for a value that is no time.
///
/// Source: grpc-gateway v2.29.0 runtime/context.go `timeoutDecode`.
pub(super) fn timeout(headers: &HeaderMap) -> Result<Option<Duration>, Status> {
    let value = headers
        .get("grpc-timeout")
        .filter(|value| !value.is_empty());
    let Some(value) = value else {
        return Ok(None);
    };
    let text = String::from_utf8_lossy(value.as_bytes());
    let invalid = || {
        let text = format!("invalid grpc-timeout: {text}");
        Status::new(Code::InvalidArgument, text)
    };
    let unit = text.chars().last().ok_or_else(invalid)?;
    let unit_ns: u64 = match unit {
        'H' => 3_600_000_000_000,
        'M' => 60_000_000_000,
        'S' => 1_000_000_000,
        'm' => 1_000_000,
        'u' => 1_000,
        'n' => 1,
        _ => return Err(invalid()),
    };
    let count = text.strip_suffix(unit).and_then(|count| count.parse().ok());
    let count: u64 = count.ok_or_else(invalid)?;
    let timeout = Duration::from_nanos(unit_ns.saturating_mul(count));
    Ok((!timeout.is_zero()).then_some(timeout))
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderName, HeaderValue};

    use super::*;

    fn headers(fields: &[(&'static str, &'static str)]) -> HeaderMap {
        let fields = fields.iter().map(|(name, value)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            )
        });
        fields.collect()
    }

    #[test]
    fn tokens_come_from_authorization_and_prefixed_fields() {
        let token = |fields| collect_metadata(&headers(fields)).token;
        assert_eq!(token(&[("authorization", "a.1")]).as_deref(), Some("a.1"));
        assert_eq!(
            token(&[("authorization", "Bearer a")]).as_deref(),
            Some("a")
        );
        let both = [("authorization", "a"), ("grpc-metadata-token", "b")];
        assert_eq!(token(&both).as_deref(), Some("b"));
        assert_eq!(token(&[("token", "a")]), None);
        let needs_leader = headers(&[("grpc-metadata-hasleader", "true")]);
        assert!(collect_metadata(&needs_leader).has_leader);
        assert!(!collect_metadata(&headers(&[("hasleader", "true")])).has_leader);
    }

    #[test]
    fn credentials_are_those_that_the_call_will_use() {
        let has = |fields: &[_]| has_credentials("/v3/watch", &headers(fields));
        let upgrade = ("connection", "upgrade");
        let websocket = ("upgrade", "websocket");
        assert!(has(&[("authorization", "a")]) && has(&[("grpc-metadata-token", "a")]));
        assert!(!has(&[]) && !has(&[("authorization", "")]) && !has(&[("cookie", "token=a")]));
        assert!(has(&[upgrade, websocket, ("cookie", "token=a")]));
        assert!(has(&[
            upgrade,
            websocket,
            ("sec-websocket-protocol", "Bearer, a")
        ]));
        assert!(!has(&[upgrade, websocket, ("authorization", "a")]));
        assert!(has_credentials("/v3/auth/authenticate", &HeaderMap::new()));
    }

    #[test]
    fn timeouts_are_parsed() {
        let timeout = |value| timeout(&headers(&[("grpc-timeout", value)]));
        assert_eq!(timeout("5S"), Ok(Some(Duration::from_secs(5))));
        assert_eq!(timeout("1500u"), Ok(Some(Duration::from_micros(1_500))));
        assert_eq!((timeout("0S"), timeout("")), (Ok(None), Ok(None)));
        for value in ["S", "5", "x", "-1S", "5SS"] {
            let status = timeout(value).unwrap_err();
            assert_eq!(status.message(), format!("invalid grpc-timeout: {value}"));
        }
        assert_eq!(super::timeout(&HeaderMap::new()), Ok(None));
    }
}
