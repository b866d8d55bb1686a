//! E-mail addresses in certificates.
//!
//! Source: RFC 2821, section 4.1.2; Go 1.26 crypto/x509/verify.go `parseRFC2821Mailbox`.
use super::alternative_names::is_domain;

/// An e-mail address in the form in which it is compared.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Mailbox {
    /// Part before the `@`, without quotes and escapes. Its case matters.
    local: String,
    /// Part after the `@`, in lower case.
    pub(super) domain: String,
}

impl Mailbox {
    /// Parses an address in ASCII.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (local, domain) = match text.strip_prefix('"') {
            Some(quoted) => split_quoted(quoted)?,
            None => split_atoms(text)?,
        };
        let domain = domain.to_ascii_lowercase();
        is_domain(&domain).then_some(Self { local, domain })
    }
}

/// Splits an address whose local part is quoted; `text` begins after the opening quote. Returns the local part without
/// its escapes, and the domain, or `None` if the address is malformed.
fn split_quoted(text: &str) -> Option<(String, &str)> {
    let mut letters = text.chars();
    let mut local = String::new();
    loop {
        let letter = match letters.next()? {
            '"' => return Some((local, letters.as_str().strip_prefix('@')?)),
            '\\' => letters.next()?,
            '\t' => return None,
            letter => letter,
        };
        if matches!(letter, '\0' | '\n' | '\r') {
            return None;
        }
        local.push(letter);
    }
}

/// Splits an address whose local part is not quoted, and so consists of non-empty atoms between dots. Returns the local
/// part without its escapes, and the domain, or `None` if the address is malformed.
fn split_atoms(text: &str) -> Option<(String, &str)> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "!#$%&'*+-/=?^_`{|}~.".contains(c);
    let mut letters = text.chars();
    let mut local = String::new();
    loop {
        match letters.next()? {
            '@' if !local.split('.').any(str::is_empty) => return Some((local, letters.as_str())),
            '\\' => local.push(letters.next()?),
            letter if is_plain(letter) => local.push(letter),
            _ => return None,
        }
    }
}
