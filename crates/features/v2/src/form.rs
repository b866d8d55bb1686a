//! Parameters in the query of a URL and in a form.
//!
//! Source: Go 1.12 net/url/url.go `parseQuery`, `unescape`.
use std::borrow::Cow;

use quorate_go_std::url_escape::{self, Part};

use crate::{Error, ErrorCode};

/// Names of all parameters of `/v2/keys`. Others are checked and dropped, so their number does not matter.
const NAMES: [&str; 14] = [
    "value",
    "ttl",
    "prevIndex",
    "prevValue",
    "prevExist",
    "waitIndex",
    "recursive",
    "sorted",
    "wait",
    "dir",
    "quorum",
    "stream",
    "noValueOnSuccess",
    "refresh",
];

/// First value of each known parameter.
pub(crate) struct Form<'a>([Option<Cow<'a, [u8]>>; NAMES.len()]);

impl<'a> Form<'a> {
    /// Decodes a form body and a query, and keeps the first value of each known parameter; the body comes first. Fails at an
    /// invalid escape.
    pub(crate) fn parse(body: &'a [u8], query: &'a [u8]) -> Result<Self, Error> {
        let mut values: [Option<Cow<'a, [u8]>>; NAMES.len()] = Default::default();
        let pairs = |text: &'a [u8]| text.split(|byte| matches!(byte, b'&' | b';'));
        for pair in pairs(body).chain(pairs(query)) {
            let mut parts = pair.splitn(2, |byte| *byte == b'=');
            let name = unescape(parts.next().unwrap_or_default(), Part::Query)?;
            let value = unescape(parts.next().unwrap_or_default(), Part::Query)?;
            if let Some(index) = NAMES.iter().position(|known| known.as_bytes() == &*name) {
                values[index].get_or_insert(value);
            }
        }
        Ok(Self(values))
    }

    /// Returns the decoded value of a parameter; `None` if it is absent.
    pub(crate) fn text(&self, name: &str) -> Option<&[u8]> {
        self.0[NAMES.iter().position(|known| *known == name)?].as_deref()
    }

    /// Parses a parameter as a number; `None` if it is absent. An invalid value is an error with `code`.
    pub(crate) fn number(&self, name: &str, code: ErrorCode) -> Result<Option<u64>, Error> {
        let parse = |text| {
            decimal(text).ok_or_else(|| Error::key(code, format!("invalid value for \"{name}\"")))
        };
        self.text(name).map(parse).transpose()
    }

    /// Parses a boolean parameter; false if it is absent.
    pub(crate) fn switch(&self, name: &str) -> Result<bool, Error> {
        Ok(self.boolean(name, "\"")?.unwrap_or(false))
    }

    /// Parses a boolean parameter; `None` if it is absent. The error text puts `quote` on both sides of the name,
    /// because etcd quotes the names of some parameters and not of others.
    pub(crate) fn boolean(&self, name: &str, quote: &str) -> Result<Option<bool>, Error> {
        let Some(text) = self.text(name) else {
            return Ok(None);
        };
        let Some(value) = quorate_go_std::parse_bool(text) else {
            let cause = format!("invalid value for {quote}{name}{quote}");
            return Err(Error::key(ErrorCode::InvalidField, cause));
        };
        Ok(Some(value))
    }
}

/// Returns true if a body with this `Content-Type` is a form. The body of any other type is ignored.
///
/// Source: Go 1.12 mime/mediatype.go `ParseMediaType`.
///
/// # Errors
/// [`ErrorCode::InvalidForm`] if the type is malformed.
pub fn is_form(content_type: &str) -> Result<bool, Error> {
    if content_type.is_empty() {
        return Ok(false);
    }
    let (media_type, parameters) = content_type.split_once(';').unwrap_or((content_type, ""));
    let media_type = media_type.trim();
    if let Err(reason) = check_media_type(media_type, parameters) {
        let cause = format!("mime: {reason}");
        return Err(Error::key(ErrorCode::InvalidForm, cause));
    }
    Ok(media_type.eq_ignore_ascii_case("application/x-www-form-urlencoded"))
}

/// Checks the syntax of `type` or `type/subtype`, and of the first of its parameters. The error is Go's text.
fn check_media_type(media_type: &str, parameters: &str) -> Result<(), &'static str> {
    let is_token_char = |c: char| c.is_ascii_graphic() && !"()<>@,;:\\\"/[]?=".contains(c);
    if !media_type.starts_with(is_token_char) {
        return Err("no media type");
    }
    let after_type = media_type.trim_start_matches(is_token_char);
    if !after_type.is_empty() {
        let Some(subtype) = after_type.strip_prefix('/') else {
            return Err("expected slash after first token");
        };
        if !subtype.starts_with(is_token_char) {
            return Err("expected token after slash");
        }
        if !subtype.chars().all(is_token_char) {
            return Err("unexpected content after media subtype");
        }
    }
    let first_parameter = parameters.split(';').next().unwrap_or("").trim();
    if !first_parameter.is_empty() && !first_parameter.contains('=') {
        return Err("invalid media parameter");
    }
    Ok(())
}

/// Parses decimal digits, without a sign.
pub(crate) fn decimal(text: &[u8]) -> Option<u64> {
    let digits = str::from_utf8(text).ok()?;
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

/// Decodes the escapes in the path of a URL. Returns `None` if one is invalid.
pub fn unescape_path(path: &str) -> Option<Cow<'_, [u8]>> {
    unescape(path.as_bytes(), Part::Path).ok()
}

/// Decodes the escapes in a part of a URL.
fn unescape(text: &[u8], part: Part) -> Result<Cow<'_, [u8]>, Error> {
    // `+` stands for a space only in a query.
    let has_escapes = text.contains(&b'%') || (part == Part::Query && text.contains(&b'+'));
    if !has_escapes {
        return Ok(Cow::Borrowed(text));
    }
    match url_escape::unescape(text, part) {
        Ok(bytes) => Ok(Cow::Owned(bytes)),
        Err(cause) => Err(Error::key(ErrorCode::InvalidForm, cause)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_content_types_are_rejected_and_others_are_ignored() {
        for (content_type, wanted) in [
            ("APPLICATION/x-www-form-urlencoded; param=value", Some(true)),
            ("application/x-www-form-urlencoded;", Some(true)),
            ("application/x-www-form-urlencoded; x", None),
            ("a/b/c", None),
            ("text", Some(false)),
            ("", Some(false)),
        ] {
            assert_eq!(is_form(content_type).ok(), wanted, "{content_type}");
        }
    }
}
