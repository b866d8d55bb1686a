//! Cipher suites by their names in Go.
use std::sync::Arc;

use rustls::SupportedCipherSuite;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;

use crate::error::Error;
use crate::key_exchange::further_groups;

/// All names that etcd accepts, with their numbers in TLS.
///
/// Source: Go 1.26 crypto/tls `CipherSuites` and `InsecureCipherSuites`, and etcd v3.7.1 client/pkg/tlsutil/cipher_suites.go
/// `GetCipherSuite`.
const NAMES: &[(&str, u16)] = &[
    ("TLS_AES_128_GCM_SHA256", 0x1301),
    ("TLS_AES_256_GCM_SHA384", 0x1302),
    ("TLS_CHACHA20_POLY1305_SHA256", 0x1303),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA", 0xc009),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA", 0xc00a),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA", 0xc013),
    ("TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA", 0xc014),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", 0xc02b),
    ("TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", 0xc02c),
    ("TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", 0xc02f),
    ("TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384", 0xc030),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca8),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", 0xcca9),
    ("TLS_RSA_WITH_RC4_128_SHA", 0x0005),
    ("TLS_RSA_WITH_3DES_EDE_CBC_SHA", 0x000a),
    ("TLS_RSA_WITH_AES_128_CBC_SHA", 0x002f),
    ("TLS_RSA_WITH_AES_256_CBC_SHA", 0x0035),
    ("TLS_RSA_WITH_AES_128_CBC_SHA256", 0x003c),
    ("TLS_RSA_WITH_AES_128_GCM_SHA256", 0x009c),
    ("TLS_RSA_WITH_AES_256_GCM_SHA384", 0x009d),
    ("TLS_ECDHE_ECDSA_WITH_RC4_128_SHA", 0xc007),
    ("TLS_ECDHE_RSA_WITH_RC4_128_SHA", 0xc011),
    ("TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA", 0xc012),
    ("TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256", 0xc023),
    ("TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256", 0xc027),
    ("TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305", 0xcca8),
    ("TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305", 0xcca9),
];

/// Numbers of the suites with AES-128 in GCM.
const AES_128_GCM: [u16; 3] = [0x1301, 0xc02b, 0xc02f];

/// Checks the names of cipher suites (`cipher-suites`), and warns about those that are left out because they are not secure.
///
/// # Errors
///
/// If a name is unknown, or if no secure suite remains.
pub fn check_cipher_suites(names: &[String]) -> Result<(), Error> {
    let numbers = numbers(names)?;
    for (name, number) in names.iter().zip(numbers) {
        if !has_suite(number) {
            tracing::warn!("cipher-suite" = name, "ignored an insecure cipher suite");
        }
    }
    provider(names).map(drop)
}

/// Returns a provider with the named cipher suites of TLS 1.2, or with all if there are no names. As in Go, the suites
/// of TLS 1.3 and Go's key exchange groups are always enabled. Fails if a name is unknown, or if `rustls` supports
/// none of the named suites.
pub(crate) fn provider(names: &[String]) -> Result<Arc<CryptoProvider>, Error> {
    let mut provider = default_provider();
    provider.kx_groups.extend(further_groups());
    // As in Go, AES-128 comes first. Its handshakes use SHA-256, for which processors have instructions.
    provider
        .cipher_suites
        .sort_by_key(|suite| !AES_128_GCM.contains(&number_of(suite)));
    if !names.is_empty() {
        let numbers = numbers(names)?;
        if !numbers.iter().any(|number| has_suite(*number)) {
            return Err(Error::new(format!(
                "none of the TLS cipher suites {names:?} is secure; add one with ECDHE and GCM or CHACHA20"
            )));
        }
        provider.cipher_suites.retain(|suite| {
            matches!(suite, SupportedCipherSuite::Tls13(_)) || numbers.contains(&number_of(suite))
        });
    }
    Ok(Arc::new(provider))
}

/// Returns the TLS numbers of the named cipher suites. Fails for an unknown name.
fn numbers(names: &[String]) -> Result<Vec<u16>, Error> {
    let number = |name: &String| {
        let known = NAMES.iter().find(|(known, _)| known == name);
        known
            .map(|(_, number)| *number)
            .ok_or_else(|| Error::new(format!("unexpected TLS cipher suite {name:?}")))
    };
    names.iter().map(number).collect()
}

/// Returns true if `rustls` supports the cipher suite with this TLS number.
fn has_suite(number: u16) -> bool {
    let suites = rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
    suites.iter().any(|suite| number_of(suite) == number)
}

fn number_of(suite: &SupportedCipherSuite) -> u16 {
    suite.suite().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(names: &[&str]) -> Result<(), String> {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        check_cipher_suites(&names).map_err(|error| error.to_string())
    }

    #[test]
    fn names_of_go_are_accepted_and_unknown_ones_refused() {
        let all: Vec<&str> = NAMES.iter().map(|(name, _)| *name).collect();
        assert_eq!(check(&all), Ok(()));
        let error = check(&["TLS_AES_128_GCM_SHA256", "X"]).unwrap_err();
        assert_eq!(error, r#"unexpected TLS cipher suite "X""#);
    }

    #[test]
    fn one_secure_suite_must_remain() {
        let insecure = "TLS_RSA_WITH_AES_128_CBC_SHA";
        assert_eq!(
            check(&[insecure, "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305"]),
            Ok(())
        );
        assert!(check(&[insecure]).unwrap_err().contains("is secure"));
    }

    #[test]
    fn only_named_suites_of_tls_1_2_are_offered() {
        let provider = provider(&["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned()]).unwrap();
        let numbers: Vec<u16> = provider.cipher_suites.iter().map(number_of).collect();
        assert_eq!(numbers, [0x1301, 0xc02f, 0x1302, 0x1303]);
    }
}
