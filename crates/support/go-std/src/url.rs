//! URLs as Go parses and prints them, and as etcd accepts them for members.
//!
//! Source: Go 1.26 net/url/url.go; etcd v3.7.1 client/pkg/types/urls.go `NewURLs`.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use crate::quote;
use crate::url_escape::{Part, escape, print, unescape};

/// A parsed URL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    opaque: String,
    host: String,
    path: String,
    /// The URL as Go prints it. A URL without a scheme stays as it was given.
    text: String,
}

impl Url {
    /// Parses a URL as Go does.
    ///
    /// # Errors
    /// Go's text, which begins with `parse` and the URL. Differs from Go: all invalid IP addresses have the same text.
    pub fn parse(text: &str) -> Result<Url, String> {
        let failed = |text: &str, why: String| format!("parse {}: {why}", quote(text.as_bytes()));
        let (before, fragment) = text.split_once('#').unwrap_or((text, ""));
        let mut url = parse_before_fragment(before).map_err(|why| failed(before, why))?;
        if !fragment.is_empty() {
            let decoded = unescape(fragment, Part::Fragment).map_err(|why| failed(text, why))?;
            url.text.push('#');
            url.text += &print(fragment, &decoded, Part::Fragment);
        }
        Ok(url)
    }

    /// Parses the URL of a member or a listener. Its scheme is `http`, `https`, `unix` or `unixs`. URLs of the first two
    /// have a host and a port, which may be empty, and no path.
    ///
    /// # Errors
    /// etcd's text.
    pub fn parse_for_member(text: &str) -> Result<Url, String> {
        let text = text.trim();
        let url = Url::parse(text)?;
        match url.scheme() {
            "http" | "https" if split_host_port(&url.host).is_none() => Err(format!(
                "URL address does not have the form \"host:port\": {text}"
            )),
            "http" | "https" if !url.path.is_empty() => {
                Err(format!("URL must not contain a path: {text}"))
            }
            "http" | "https" | "unix" | "unixs" => Ok(url),
            _ => Err(format!(
                "URL scheme must be http, https, unix, or unixs: {text}"
            )),
        }
    }

    /// Returns the scheme in lower case, or an empty text if there is none.
    #[must_use]
    pub fn scheme(&self) -> &str {
        &self.scheme
    }

    /// Returns the text between the scheme and the query, if it does not begin with a slash.
    #[must_use]
    pub fn opaque(&self) -> &str {
        &self.opaque
    }

    /// Returns the decoded host with its port, if it has one. IPv6 addresses are in brackets.
    #[must_use]
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the decoded path.
    #[must_use]
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Returns the URL as Go prints it.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Parses a URL whose `#` and fragment were cut off. The error is Go's reason, without the URL.
fn parse_before_fragment(text: &str) -> Result<Url, String> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".to_owned());
    }
    let (scheme, rest) = split_scheme(text)?;
    let scheme = scheme.to_ascii_lowercase();
    let (rest, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
    let mut url = Url {
        scheme,
        opaque: String::new(),
        host: String::new(),
        path: String::new(),
        text: String::new(),
    };
    // Without a slash after the scheme, the rest is opaque, as in `unix:name`.
    if !rest.starts_with('/') && !url.scheme.is_empty() {
        rest.clone_into(&mut url.opaque);
        url.text = format!("{}:{rest}{query}", url.scheme);
        return Ok(url);
    }
    let first_segment = rest.split('/').next().unwrap_or_default();
    if first_segment.contains(':') {
        return Err("first path segment in URL cannot contain colon".to_owned());
    }
    // Three slashes without a scheme begin a path.
    let has_authority = !url.scheme.is_empty() || !rest.starts_with("///");
    let authority = rest.strip_prefix("//").filter(|_| has_authority);
    let (authority, path) = match authority {
        Some(text) => {
            let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
            (Some(parse_authority(&url.scheme, authority)?), path)
        }
        None => (None, rest),
    };
    let decoded_path = unescape(path, Part::Path)?;
    let printed_path = print(path, &decoded_path, Part::Path);
    let printed_authority = match authority {
        Some((user, host)) => {
            let printed = user + &escape(&host, Part::Host);
            url.host = String::from_utf8_lossy(&host).into_owned();
            if printed.is_empty() && path.is_empty() {
                String::new()
            } else {
                format!("//{printed}")
            }
        }
        None => String::new(),
    };
    url.text = if url.scheme.is_empty() {
        text.to_owned()
    } else {
        format!("{}:{printed_authority}{printed_path}{query}", url.scheme)
    };
    url.path = String::from_utf8_lossy(&decoded_path).into_owned();
    Ok(url)
}

/// Splits a URL at the colon after its scheme. The scheme is empty if there is none.
fn split_scheme(text: &str) -> Result<(&str, &str), String> {
    let is_part = |c: char| c.is_ascii_alphanumeric() || "+-.".contains(c);
    match text.split_once(':') {
        Some(("", _)) => Err("missing protocol scheme".to_owned()),
        Some((scheme, rest))
            if scheme.starts_with(|c: char| c.is_ascii_alphabetic())
                && scheme.chars().all(is_part) =>
        {
            Ok((scheme, rest))
        }
        _ => Ok(("", text)),
    }
}

/// Parses `user:password@host:port`. Returns the user part with its `@` as Go prints it (empty if there is none), and
/// the decoded host with its port.
fn parse_authority(scheme: &str, authority: &str) -> Result<(String, Vec<u8>), String> {
    let Some((user, host)) = authority.rsplit_once('@') else {
        return Ok((String::new(), parse_host(scheme, authority)?));
    };
    let host = parse_host(scheme, host)?;
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._:~!$&'()*+,;=%@".contains(c);
    if !user.chars().all(is_valid) {
        return Err("net/url: invalid userinfo".to_owned());
    }
    let reprint = |text| Ok::<_, String>(escape(&unescape(text, Part::User)?, Part::User));
    let user = match user.split_once(':') {
        Some((name, password)) => format!("{}:{}@", reprint(name)?, reprint(password)?),
        None => format!("{}@", reprint(user)?),
    };
    Ok((user, host))
}

/// Checks a host with its optional port, and returns both with escapes decoded.
fn parse_host(scheme: &str, host: &str) -> Result<Vec<u8>, String> {
    match host.rfind('[') {
        Some(0) => return parse_ip_literal(host),
        Some(_) => return Err("invalid IP-literal".to_owned()),
        None => {}
    }
    // For HTTP the port begins at the first colon. With other schemes the host may contain colons, so it begins at the
    // last.
    let colon = match scheme {
        "http" | "https" => host.find(':'),
        _ => host.rfind(':'),
    };
    check_port(&host[colon.unwrap_or(host.len())..])?;
    unescape(host, Part::Host)
}

/// Parses an IPv6 address in brackets, with an optional zone and port.
fn parse_ip_literal(host: &str) -> Result<Vec<u8>, String> {
    let end = host.rfind(']').ok_or("missing ']' in host")?;
    let literal = &host[1..end];
    let port = &host[end + 1..];
    check_port(port)?;
    let (address, zone) = literal.split_at(literal.find("%25").unwrap_or(literal.len()));
    let mut decoded = unescape(address, Part::Host)?;
    decoded.extend(unescape(zone, Part::Zone)?);
    let text = String::from_utf8_lossy(&decoded);
    // The zone is optional, but must not be empty.
    let is_ipv6 = match text.split_once('%') {
        Some((address, zone)) => address.parse::<Ipv6Addr>().is_ok() && !zone.is_empty(),
        None => text.parse::<Ipv6Addr>().is_ok(),
    };
    if !is_ipv6 {
        return Err(match text.parse::<IpAddr>() {
            Ok(_) => "invalid IP-literal".to_owned(),
            Err(_) => format!(
                "invalid host: ParseAddr({}): unable to parse IP",
                quote(&decoded)
            ),
        });
    }
    Ok([&b"["[..], &decoded, b"]", port.as_bytes()].concat())
}

/// Checks that the text after a host is empty or a colon with digits. Like Go, it does not limit the number.
fn check_port(port: &str) -> Result<(), String> {
    let is_valid = match port.strip_prefix(':') {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_digit()),
        None => port.is_empty(),
    };
    if is_valid {
        return Ok(());
    }
    Err(format!(
        "invalid port {} after host",
        quote(port.as_bytes())
    ))
}

/// Splits `host:port` into the host, without its brackets, and the port, which may be empty. Returns `None` if there is no
/// port, or if a host with colons is not in brackets.
///
/// Source: Go 1.26 net/ipsock.go `SplitHostPort`.
#[must_use]
pub fn split_host_port(text: &str) -> Option<(&str, &str)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    let has_bracket = host.contains(['[', ']']) || port.contains(['[', ']']);
    (!has_bracket).then_some((host, port))
}

#[cfg(test)]
mod tests;
