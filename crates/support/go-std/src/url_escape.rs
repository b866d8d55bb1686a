//! Escapes in URLs. Source: Go 1.26 net/url/url.go `shouldEscape`, `escape`, `unescape`.

use crate::quote;

/// Part of a URL. Each part has its own set of bytes that stay unescaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// Name or address of a host.
    Host,
    /// Zone of an IPv6 address.
    Zone,
    /// Name or password of a user.
    User,
    /// The path.
    Path,
    /// The part after `#`.
    Fragment,
    /// A name or a value in a query or a form, in which `+` is a space.
    Query,
}

impl Part {
    /// Returns true if the byte stays unescaped in this part.
    fn is_plain(self, byte: u8) -> bool {
        if byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte) {
            return true;
        }
        match self {
            Part::Host | Part::Zone => b"!$&'()*+,;=:[]<>\"".contains(&byte),
            Part::User => b"$&+,;=".contains(&byte),
            Part::Path => b"$&+,/:;=@".contains(&byte),
            Part::Fragment => b"$&+,/:;=?@!()*".contains(&byte),
            Part::Query => false,
        }
    }
}

/// Escapes the bytes that this part does not allow.
pub(crate) fn escape(bytes: &[u8], part: Part) -> String {
    let mut text = String::with_capacity(bytes.len());
    for &byte in bytes {
        if part.is_plain(byte) {
            text.push(char::from(byte));
        } else {
            text.push_str(&format!("%{byte:02X}"));
        }
    }
    text
}

/// Decodes the `%XX` escapes in one `part` of a URL. In a query, `+` becomes a space.
///
/// # Errors
/// Go's text for an invalid escape, or for a character that a host must not contain.
pub fn unescape(text: impl AsRef<[u8]>, part: Part) -> Result<Vec<u8>, String> {
    let mut rest = text.as_ref();
    let is_host = matches!(part, Part::Host | Part::Zone);
    let mut bytes = Vec::with_capacity(rest.len());
    while let [byte, after @ ..] = rest {
        if *byte != b'%' {
            if is_host && byte.is_ascii() && !part.is_plain(*byte) {
                let found = quote(&[*byte]);
                return Err(format!("invalid character {found} in host name"));
            }
            let is_space = part == Part::Query && *byte == b'+';
            bytes.push(if is_space { b' ' } else { *byte });
            rest = after;
            continue;
        }
        let escape = &rest[..rest.len().min(3)];
        let invalid = || format!("invalid URL escape {}", quote(escape));
        let decoded = decode_hex(after).ok_or_else(invalid)?;
        // In a host, only non-ASCII bytes and the percent sign before an IPv6 zone may be escaped.
        let is_allowed = match part {
            Part::Host => !decoded.is_ascii() || decoded == b'%',
            Part::Zone => matches!(decoded, b'%' | b' ') || part.is_plain(decoded),
            _ => true,
        };
        if !is_allowed {
            return Err(invalid());
        }
        bytes.push(decoded);
        rest = &after[2..];
    }
    Ok(bytes)
}

/// Decodes escapes, as gRPC does in its messages. Invalid escapes are kept, and bytes that are not UTF-8 are replaced.
#[must_use]
pub fn unescape_lossy(text: &[u8]) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [byte, after @ ..] = rest {
        if *byte == b'%'
            && let Some(decoded) = decode_hex(after)
        {
            bytes.push(decoded);
            rest = &after[2..];
        } else {
            bytes.push(*byte);
            rest = after;
        }
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

fn decode_hex(digits: &[u8]) -> Option<u8> {
    let digit = |at: usize| char::from(*digits.get(at)?).to_digit(16);
    u8::try_from(digit(0)? << 4 | digit(1)?).ok()
}

/// Returns a path or fragment as Go prints it: as given if it needs no further escapes, and otherwise escaped anew.
pub(crate) fn print(given: &str, decoded: &[u8], part: Part) -> String {
    let stays = |byte: u8| b"!$&'()*+,;=:@[]%".contains(&byte) || part.is_plain(byte);
    if given.bytes().all(stays) {
        given.to_owned()
    } else {
        escape(decoded, part)
    }
}
