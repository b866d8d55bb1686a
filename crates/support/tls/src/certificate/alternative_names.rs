//! Alternative names of the subject (SAN).
//!
//! Source: Go 1.26 crypto/x509/parser.go `parseSANExtension`, `domainNameValid`.
use std::net::IpAddr;

use quorate_go_std::Url;

use super::Malformed;
use quorate_go_std::der::{Reader, SEQUENCE, primitive};

/// Tags of the kinds of names that Go knows.
pub(super) const EMAIL: u8 = primitive(1);
pub(super) const DNS: u8 = primitive(2);
pub(super) const URI: u8 = primitive(6);
pub(super) const ADDRESS: u8 = primitive(7);

/// The names of the kinds that Go knows. All texts are ASCII.
#[derive(Clone, Debug, Default)]
pub(crate) struct AlternativeNames {
    /// Value of the extension; `None` if the certificate does not have it.
    pub(crate) der: Option<Vec<u8>>,
    pub(crate) dns_names: Vec<String>,
    /// Addresses as they are written: IPv4-mapped ones are still IPv6.
    pub(super) raw_addresses: Vec<IpAddr>,
    pub(super) emails: Vec<String>,
    pub(super) uris: Vec<Url>,
}

impl AlternativeNames {
    /// Parses the value of the extension. Names of other kinds are ignored.
    pub(super) fn parse(mut value: Reader<'_>) -> Result<Self, Malformed> {
        let mut names = Self {
            der: Some(value.0.to_vec()),
            ..Self::default()
        };
        let list = value.enter(SEQUENCE).and_then(|list| list.all(Reader::any));
        for (tag, bytes) in list.ok_or("invalid subject alternative names")? {
            let text = |kind: &str| {
                let text = ascii(bytes).map(str::to_owned);
                text.ok_or_else(|| Malformed(format!("SAN {kind} is malformed")))
            };
            match tag {
                EMAIL => names.emails.push(text("rfc822Name")?),
                DNS => names.dns_names.push(text("dNSName")?),
                URI => {
                    let uri = text("uniformResourceIdentifier")?;
                    names.uris.push(parse_uri(&uri)?);
                }
                ADDRESS => {
                    let Some(address) = address_of(bytes) else {
                        let len = bytes.len();
                        return Err(Malformed(format!(
                            "cannot parse IP address of length {len}"
                        )));
                    };
                    names.raw_addresses.push(address);
                }
                _ => {}
            }
        }
        Ok(names)
    }

    /// Returns the addresses. An IPv4-mapped address becomes IPv4.
    pub(crate) fn addresses(&self) -> Vec<IpAddr> {
        self.raw_addresses
            .iter()
            .map(IpAddr::to_canonical)
            .collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.dns_names.is_empty()
            && self.raw_addresses.is_empty()
            && self.emails.is_empty()
            && self.uris.is_empty()
    }
}

/// Returns the bytes as a text if they are ASCII.
pub(super) fn ascii(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

/// Converts 4 or 16 bytes into an IP address.
pub(super) fn address_of(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
}

/// Returns true if the text is empty, or consists of labels that are not empty and have only visible ASCII.
pub(super) fn is_domain(text: &str) -> bool {
    text.is_empty()
        || (text.bytes().all(|byte| byte.is_ascii_graphic()) && !text.split('.').any(str::is_empty))
}

/// Parses a URI whose host must be empty or a valid domain.
fn parse_uri(text: &str) -> Result<Url, Malformed> {
    let reason = match Url::parse(text) {
        Ok(uri) if is_domain(uri.host()) => return Ok(uri),
        Ok(_) => "invalid domain".to_owned(),
        Err(reason) => reason,
    };
    Err(Malformed(format!("cannot parse URI {text:?}: {reason}")))
}
