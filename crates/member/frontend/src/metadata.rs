//! Metadata of requests, and gRPC's text formats for timeouts and error messages.
use std::fmt::Write as _;

/// Request metadata that the services use.
///
/// Source: etcd v3.7.1 api/v3rpc/rpctypes/metadatafields.go.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Metadata {
    /// Auth token, without a leading `Bearer `. The field `token` takes precedence over `authorization`.
    pub token: Option<Box<str>>,
    /// True if the call must fail when the member knows no leader.
    pub has_leader: bool,
    /// API version of the client.
    pub client_api_version: ClientApiVersion,
}

/// Value of the field `client-api-version`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ClientApiVersion {
    /// The field is missing.
    #[default]
    Unknown,
    /// The version as sent.
    Known(Box<str>),
    /// The value is not UTF-8.
    Invalid,
}

impl std::fmt::Debug for Metadata {
    /// Shows everything but the token.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Metadata")
            .field("token", &self.token.as_ref().map(|_| "***"))
            .field("has_leader", &self.has_leader)
            .field("client_api_version", &self.client_api_version)
            .finish()
    }
}

impl Metadata {
    /// Collects the metadata from a request's header. `first` returns the first value of the field with a lower-case
    /// name.
    pub fn collect<'a>(first: impl Fn(&str) -> Option<&'a [u8]>) -> Self {
        Self {
            token: first("token")
                .or_else(|| first("authorization"))
                .map(strip_bearer),
            has_leader: first("hasleader") == Some(b"true"),
            client_api_version: match first("client-api-version").map(std::str::from_utf8) {
                None => ClientApiVersion::Unknown,
                Some(Ok(text)) => ClientApiVersion::Known(text.into()),
                Some(Err(_)) => ClientApiVersion::Invalid,
            },
        }
    }
}

fn strip_bearer(value: &[u8]) -> Box<str> {
    let value = value.strip_prefix(b"Bearer ").unwrap_or(value);
    String::from_utf8_lossy(value).into()
}

/// Maximum length of a timeout text, in bytes: eight digits and a unit.
const TIMEOUT_TEXT_MAX_BYTES: usize = 9;

/// Parses a `grpc-timeout` value to milliseconds, rounded up so that a deadline is never early.
///
/// # Errors
///
/// The text that grpc-go adds to `malformed grpc-timeout: `.
///
/// Source: grpc-go v1.82.1 internal/transport/http_util.go `decodeTimeout`.
pub(crate) fn parse_timeout_ms(value: &[u8]) -> Result<u64, String> {
    let text = String::from_utf8_lossy(value);
    if value.len() < 2 {
        return Err(format!("transport: timeout string is too short: {text:?}"));
    }
    if value.len() > TIMEOUT_TEXT_MAX_BYTES {
        return Err(format!("transport: timeout string is too long: {text:?}"));
    }
    let (digits, unit) = value.split_at(value.len() - 1);
    let unit_ns: u128 = match unit {
        b"H" => 3_600_000_000_000,
        b"M" => 60_000_000_000,
        b"S" => 1_000_000_000,
        b"m" => 1_000_000,
        b"u" => 1_000,
        b"n" => 1,
        _ => {
            return Err(format!(
                "transport: timeout unit is not recognized: {text:?}"
            ));
        }
    };
    let mut count: u128 = 0;
    for digit in digits {
        if !digit.is_ascii_digit() {
            let digits = String::from_utf8_lossy(digits);
            return Err(format!(
                "strconv.ParseUint: parsing {digits:?}: invalid syntax"
            ));
        }
        count = count * 10 + u128::from(digit - b'0');
    }
    let timeout_ms = (count * unit_ns).div_ceil(1_000_000);
    Ok(u64::try_from(timeout_ms).unwrap_or(u64::MAX))
}

/// Encodes an error message for the `grpc-message` trailer.
///
/// **Shape**: printable ASCII except `%` is unchanged; every other byte of the UTF-8 text becomes `%XX` in upper-case
/// hexadecimal.
pub(crate) fn encode_grpc_message(message: &str) -> std::borrow::Cow<'_, str> {
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) && byte != b'%';
    if message.bytes().all(is_plain) {
        return message.into();
    }
    let mut out = String::with_capacity(message.len() + 16);
    for byte in message.bytes() {
        if is_plain(byte) {
            out.push(char::from(byte));
        } else {
            // Writing to a string cannot fail.
            let _ = write!(out, "%{byte:02X}");
        }
    }
    out.into()
}

/// Decodes a `grpc-message` trailer. Invalid escapes are kept, and bytes that are not UTF-8 are replaced.
pub fn decode_grpc_message(encoded: &[u8]) -> String {
    quorate_go_std::url_escape::unescape_lossy(encoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_hides_token() {
        let metadata = Metadata {
            token: Some("opensesame".into()),
            ..Metadata::default()
        };
        let shown = format!("{metadata:?}");
        assert!(
            !shown.contains("sesame") && shown.contains("***"),
            "{shown}"
        );
    }

    #[test]
    fn timeouts_are_parsed_as_grpc_go_does() {
        assert_eq!(parse_timeout_ms(b"5S"), Ok(5_000));
        assert_eq!(parse_timeout_ms(b"1m"), Ok(1));
        assert_eq!(parse_timeout_ms(b"1n"), Ok(1), "rounded up");
        assert_eq!(parse_timeout_ms(b"0n"), Ok(0));
        assert_eq!(parse_timeout_ms(b"1500u"), Ok(2));
        assert_eq!(parse_timeout_ms(b"99999999H"), Ok(99_999_999 * 3_600_000));
        assert_eq!(parse_timeout_ms(b"2M"), Ok(120_000));
        assert_eq!(
            parse_timeout_ms(b"S"),
            Err("transport: timeout string is too short: \"S\"".to_owned())
        );
        assert_eq!(
            parse_timeout_ms(b"123456789S"),
            Err("transport: timeout string is too long: \"123456789S\"".to_owned())
        );
        assert_eq!(
            parse_timeout_ms(b"5x"),
            Err("transport: timeout unit is not recognized: \"5x\"".to_owned())
        );
        assert_eq!(
            parse_timeout_ms(b"-1S"),
            Err("strconv.ParseUint: parsing \"-1\": invalid syntax".to_owned())
        );
    }

    #[test]
    fn grpc_messages_round_trip_through_percent_encoding() {
        for message in [
            "",
            "plain text",
            "100%",
            "tab\tnew\nline",
            "größer als ∞",
            "%41",
            "\u{7f}",
        ] {
            let encoded = encode_grpc_message(message);
            assert!(
                encoded.bytes().all(|b| (b' '..=b'~').contains(&b)),
                "{encoded}"
            );
            assert_eq!(decode_grpc_message(encoded.as_bytes()), message);
        }
        assert_eq!(encode_grpc_message("a%b\u{e9}"), "a%25b%C3%A9");
        assert_eq!(decode_grpc_message(b"50%"), "50%");
        assert_eq!(decode_grpc_message(b"%zz%4"), "%zz%4");
    }

    fn collect(fields: &[(&str, &'static [u8])]) -> Metadata {
        Metadata::collect(|name| {
            fields
                .iter()
                .find(|(n, _)| *n == name)
                .map(|(_, value)| *value)
        })
    }

    #[test]
    fn token_header_takes_precedence_over_authorization() {
        let both = collect(&[
            ("authorization", b"Bearer second"),
            ("token", b"Bearer first"),
        ]);
        assert_eq!(both.token.as_deref(), Some("first"));
        assert_eq!(
            collect(&[("authorization", b"plain")]).token.as_deref(),
            Some("plain")
        );
        assert_eq!(collect(&[]).token, None);
    }

    #[test]
    fn hasleader_header_counts_only_with_exact_value_true() {
        for (value, expected) in [
            (&b"true"[..], true),
            (b"True", false),
            (b"1", false),
            (b"", false),
        ] {
            assert_eq!(collect(&[("hasleader", value)]).has_leader, expected);
        }
    }

    #[test]
    fn non_text_client_api_version_is_recorded_as_invalid() {
        assert_eq!(collect(&[]).client_api_version, ClientApiVersion::Unknown);
        let known = collect(&[("client-api-version", b"3.7")]);
        assert_eq!(
            known.client_api_version,
            ClientApiVersion::Known("3.7".into())
        );
        let invalid = collect(&[("client-api-version", &[0xff, 0xfe])]);
        assert_eq!(invalid.client_api_version, ClientApiVersion::Invalid);
    }
}
