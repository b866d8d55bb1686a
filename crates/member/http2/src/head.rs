//! Header of a request and its validation.
use bytes::Bytes;

use crate::hpack::Field;

/// Fields about the connection itself, which only HTTP/1.1 allows. Source: RFC 9113 section 8.2.2.
const CONNECTION_FIELDS: [&[u8]; 5] = [
    b"connection",
    b"keep-alive",
    b"proxy-connection",
    b"transfer-encoding",
    b"upgrade",
];

/// Header of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestHead {
    /// `:method`.
    pub method: Bytes,
    /// `:scheme`.
    pub scheme: Bytes,
    /// `:path`, with the query.
    pub path: Bytes,
    /// `:authority`, exactly as sent. gRPC clients also send text that is not valid in a URI, such as `a:1,b:1` or the path
    /// of a Unix socket.
    pub authority: Option<Bytes>,
    /// All other fields, in the order in which they were sent.
    pub fields: Vec<Field>,
    /// Length of the request's body, if the header has one.
    pub content_length: Option<u64>,
}

impl RequestHead {
    /// Returns the value of the first field with this name, which must be in lower case.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Bytes> {
        let field = self
            .fields
            .iter()
            .find(|field| field.name == name.as_bytes());
        field.map(|field| &field.value)
    }

    /// Returns the values of all fields with this name, which must be in lower case.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Bytes> {
        let fields = self.fields.iter();
        fields
            .filter(move |field| field.name == name.as_bytes())
            .map(|field| &field.value)
    }

    /// Creates the header from the fields of a header block. The error describes the malformed part.
    ///
    /// Source: RFC 9113 sections 8.2 and 8.3. `:authority` may be any text, as in grpc-go.
    pub(crate) fn from_fields(mut fields: Vec<Field>) -> Result<Self, &'static str> {
        let pseudo_count = fields
            .iter()
            .take_while(|field| field.name.first() == Some(&b':'))
            .count();
        check_fields(&fields[pseudo_count..])?;
        let mut head = Self::default();
        let mut method = None;
        let mut scheme = None;
        let mut path = None;
        for Field { name, value } in fields.drain(..pseudo_count) {
            if !is_value(&value) {
                return Err("a value with control characters");
            }
            let slot = match &name[..] {
                b":method" => &mut method,
                b":scheme" => &mut scheme,
                b":path" => &mut path,
                b":authority" => &mut head.authority,
                _ => return Err("an unknown pseudo-header field"),
            };
            if slot.replace(value).is_some() {
                return Err("a duplicate pseudo-header field");
            }
        }
        let (Some(method), Some(scheme), Some(path)) = (method, scheme, path) else {
            return Err("a pseudo-header field is missing");
        };
        if path.is_empty() {
            return Err("an empty path");
        }
        let content_length = content_length(&fields)?;
        Ok(Self {
            method,
            scheme,
            path,
            fields,
            content_length,
            ..head
        })
    }
}

/// Returns the value of `content-length`, or `None` if there is none. Fails unless it is digits, and the same in each field.
fn content_length(fields: &[Field]) -> Result<Option<u64>, &'static str> {
    let mut lengths = fields
        .iter()
        .filter(|field| &field.name[..] == b"content-length");
    let Some(field) = lengths.next() else {
        return Ok(None);
    };
    if lengths.any(|other| other.value != field.value) {
        return Err("conflicting content-length fields");
    }
    const NOT_NUMERIC: &str = "a non-numeric content-length";
    let text = std::str::from_utf8(&field.value).map_err(|_| NOT_NUMERIC)?;
    // `parse` would accept this sign.
    if text.starts_with('+') {
        return Err(NOT_NUMERIC);
    }
    text.parse().map(Some).map_err(|_| NOT_NUMERIC)
}

/// Validates the fields after the pseudo-header fields, or those of trailers.
pub(crate) fn check_fields(fields: &[Field]) -> Result<(), &'static str> {
    for Field { name, value } in fields {
        if name.first() == Some(&b':') {
            return Err("a pseudo-header field after another one");
        }
        if name.is_empty() || !name.iter().all(|b| is_name_byte(*b)) {
            return Err("a malformed field name");
        }
        if !is_value(value) {
            return Err("a value with control characters");
        }
        let is_forbidden_te = &name[..] == b"te" && &value[..] != b"trailers";
        if is_forbidden_te || CONNECTION_FIELDS.contains(&&name[..]) {
            return Err("a connection-specific header field");
        }
    }
    Ok(())
}

/// Returns whether a field name may contain this byte. Names are tokens of HTTP without upper case.
fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$%&'*+-.^_`|~".contains(&byte)
}

/// Returns whether a field value is valid: it has no control characters other than tabs.
fn is_value(value: &[u8]) -> bool {
    value
        .iter()
        .all(|b| *b == b'\t' || (*b >= b' ' && *b != 0x7f))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(fields: &[(&'static str, &'static str)]) -> Result<RequestHead, &'static str> {
        let field = |(name, value): &(&'static str, &'static str)| Field {
            name: Bytes::from_static(name.as_bytes()),
            value: Bytes::from_static(value.as_bytes()),
        };
        RequestHead::from_fields(fields.iter().map(field).collect())
    }

    const PLAIN: [(&str, &str); 3] = [(":method", "POST"), (":scheme", "http"), (":path", "/x")];

    fn head_with(more: &[(&'static str, &'static str)]) -> Result<RequestHead, &'static str> {
        head(&[&PLAIN, more].concat())
    }

    #[test]
    fn any_authority_is_accepted() {
        for authority in [
            "127.0.0.1:2379",
            "#initially=[http://127.0.0.1:2379]",
            "127.0.0.1:1,127.0.0.1:2",
            "%2Ftmp%2Fa b.sock",
            "/tmp/x.sock",
            "",
        ] {
            let head = head_with(&[(":authority", authority)]).unwrap();
            assert_eq!(head.authority.as_deref(), Some(authority.as_bytes()));
        }
        assert_eq!(head_with(&[]).unwrap().authority, None);
    }

    #[test]
    fn malformed_headers_are_rejected() {
        assert!(head_with(&[("te", "trailers"), ("grpc-timeout", "1S")]).is_ok());
        for more in [
            &[("x", "1"), (":authority", "late")][..],
            &[(":path", "/twice")],
            &[(":what", "unknown")],
            &[("Upper", "case")],
            &[("connection", "close")],
            &[("te", "gzip")],
            &[("", "x")],
            &[("x", "line\nbreak")],
            &[(":authority", "line\nbreak")],
        ] {
            assert!(head_with(more).is_err(), "{more:?}");
        }
        for missing in 0..3 {
            let mut fields = PLAIN.to_vec();
            fields.remove(missing);
            assert!(head(&fields).is_err());
        }
        assert!(head(&[PLAIN[0], PLAIN[1], (":path", "")]).is_err());
    }

    #[test]
    fn invalid_content_length_is_rejected() {
        let length = |text| head_with(&[("content-length", text)]).map(|head| head.content_length);
        assert_eq!(head_with(&[]).unwrap().content_length, None);
        assert_eq!(length("12"), Ok(Some(12)));
        assert!(length("-1").is_err());
        assert!(length("+5").is_err());
        let twice = |second| head_with(&[("content-length", "5"), ("content-length", second)]);
        assert_eq!(twice("5").unwrap().content_length, Some(5));
        assert!(twice("6").is_err());
    }
}
