//! Comparison of a host with the names of a certificate.
use std::net::IpAddr;

use crate::certificate::Certificate;

/// Largest number of names that an error lists.
const LISTED_NAMES_MAX: usize = 100;

/// Checks that the certificate is valid for the host, which is a name or an address. The error is Go's text.
///
/// Source: Go 1.26 crypto/x509/verify.go `VerifyHostname`, `HostnameError`.
pub(crate) fn verify_host(certificate: &Certificate, host: &str) -> Result<(), String> {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>().ok();
    let names = &certificate.extensions.names;
    let has_extension = names.der.is_some();
    let is_valid = match address {
        Some(address) => names.addresses().contains(&address.to_canonical()),
        None => names.dns_names.iter().any(|name| matches(name, host)),
    };
    if is_valid {
        return Ok(());
    }
    // The rest only chooses the text of the error.
    let names: Vec<String> = match address {
        Some(_) => names.addresses().iter().map(IpAddr::to_string).collect(),
        None => names.dns_names.clone(),
    };
    if !has_extension && matches(&certificate.common_name, host) {
        let text = "x509: certificate relies on legacy Common Name field, use SANs instead";
        return Err(text.to_owned());
    }
    Err(match names.len() {
        0 if address.is_some() => format!(
            "x509: cannot validate certificate for {host} because it doesn't contain any IP SANs"
        ),
        0 => format!("x509: certificate is not valid for any names, but wanted to match {host}"),
        count @ LISTED_NAMES_MAX.. => {
            format!("x509: certificate is valid for {count} names, but none matched {host}")
        }
        _ => format!(
            "x509: certificate is valid for {}, not {host}",
            names.join(", ")
        ),
    })
}

/// Returns true if `host` matches `pattern`, a DNS name of a certificate. A `*` as its first label matches one label. If one of
/// them is no regular host name, they must be equal.
fn matches(pattern: &str, host: &str) -> bool {
    let name = host.strip_suffix('.').unwrap_or(host);
    let wildcard_domain = pattern.strip_prefix("*.");
    let are_regular = is_host_name(name) && is_host_name(wildcard_domain.unwrap_or(pattern));
    if !are_regular {
        return !matches!(host, "" | ".") && pattern.eq_ignore_ascii_case(host);
    }
    let Some(domain) = wildcard_domain else {
        return pattern.eq_ignore_ascii_case(name);
    };
    name.split_once('.')
        .is_some_and(|(_first_label, parent)| domain.eq_ignore_ascii_case(parent))
}

/// Returns true if all labels consist of letters, digits, `_` and `-`, and do not begin with `-`.
fn is_host_name(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-');
    let is_label =
        |label: &str| !label.is_empty() && !label.starts_with('-') && label.bytes().all(is_letter);
    name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_stands_for_exactly_one_label() {
        assert!(matches("*.etcd.svc", "M0.Etcd.svc."));
        assert!(matches("localhost", "LOCALHOST"));
        for host in ["etcd.svc", "a.b.etcd.svc", ".etcd.svc", "m0.etcd.svcx", ""] {
            assert!(!matches("*.etcd.svc", host), "{host}");
        }
        assert!(!matches("m*.etcd.svc", "m0.etcd.svc"));
        assert!(!matches("", ""));
    }

    #[test]
    fn irregular_names_must_be_equal() {
        assert!(matches("etcd.svc.", "Etcd.svc.") && !matches("etcd.svc.", "etcd.svc"));
        assert!(matches("*.svc", "*.svc") && !matches("*.svc", "-a.svc") && !matches("*", "a"));
    }
}
