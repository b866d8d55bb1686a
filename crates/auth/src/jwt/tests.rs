use aws_lc_rs::encoding::{AsDer as _, EcPrivateKeyRfc5915Der};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use base64::engine::general_purpose::STANDARD;
use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};

use super::*;

const HEADER: &str = r#"{"alg":"HS256"}"#;

fn pem(label: &str, der: &[u8]) -> Vec<u8> {
    let content = STANDARD.encode(der);
    format!("-----BEGIN {label}-----\n{content}\n-----END {label}-----\n").into_bytes()
}

fn options(method: &str, private_key: &[u8], public_key: &[u8]) -> JwtOptions {
    JwtOptions {
        sign_method: method.to_owned(),
        private_key: private_key.to_vec(),
        public_key: public_key.to_vec(),
        ..JwtOptions::default()
    }
}

fn keys(method: &str, private_key: &[u8], public_key: &[u8]) -> JwtKeys {
    JwtKeys::new(options(method, private_key, public_key)).unwrap()
}

fn key_pair(algorithm: &'static SignatureAlgorithm) -> KeyPair {
    KeyPair::generate_for(algorithm).unwrap()
}

fn secret(method: &str) -> JwtKeys {
    keys(method, b"secret", b"")
}

fn reason(result: Result<Identity, Error>) -> String {
    match result {
        Err(Error::InvalidJwt { message, reason }) if reason.is_empty() => message.to_owned(),
        Err(Error::InvalidJwt { reason, .. }) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_method_signs_and_verifies_with_all_forms_of_public_keys() {
    let cases: [(&[&str], _); 5] = [
        (
            &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
            &rcgen::PKCS_RSA_SHA256,
        ),
        (&["ES256"], &rcgen::PKCS_ECDSA_P256_SHA256),
        (&["ES384"], &rcgen::PKCS_ECDSA_P384_SHA384),
        (&["ES512"], &rcgen::PKCS_ECDSA_P521_SHA512),
        (&["EdDSA"], &rcgen::PKCS_ED25519),
    ];
    for (methods, algorithm) in cases {
        let pair = key_pair(algorithm);
        let certificate = CertificateParams::default().self_signed(&pair).unwrap();
        let private = pair.serialize_pem();
        let public = pair.public_key_pem();
        for method in methods {
            let signer = keys(method, private.as_bytes(), public.as_bytes());
            let token = signer.sign("al\"ice", 7, 1_000).unwrap();
            let expected = Identity {
                username: "al\"ice".to_owned(),
                revision: 7,
            };
            assert_eq!(signer.verify(&token, 1_000).unwrap(), expected, "{method}");
            let verifier = keys(method, b"", public.as_bytes());
            assert_eq!(verifier.verify(&token, 1_000).unwrap(), expected);
            assert!(matches!(verifier.sign("a", 1, 0), Err(Error::VerifyOnly)));
            let by_certificate = JwtKeys::new(options(method, b"", certificate.pem().as_bytes()));
            assert_eq!(
                by_certificate.is_ok(),
                *method != "EdDSA",
                "as in Go's library"
            );
            if let Ok(verifier) = by_certificate {
                assert_eq!(verifier.verify(&token, 1_000).unwrap(), expected);
            }
            let other = key_pair(algorithm);
            let other = options(
                method,
                private.as_bytes(),
                other.public_key_pem().as_bytes(),
            );
            assert!(matches!(JwtKeys::new(other), Err(Error::KeyMismatch)));
        }
    }
    for method in ["HS256", "HS384", "HS512"] {
        let token = secret(method).sign("a", 1, 0).unwrap();
        assert_eq!(secret(method).verify(&token, 0).unwrap().revision, 1);
    }
}

#[test]
fn private_keys_are_read_in_their_older_forms() {
    let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap();
    let sec1: EcPrivateKeyRfc5915Der<'_> = pair.private_key().as_der().unwrap();
    let signer = keys("ES256", &pem("EC PRIVATE KEY", sec1.as_ref()), b"");
    let token = signer.sign("a", 1, 0).unwrap();
    assert!(signer.verify(&token, 0).is_ok());

    // A PKCS#8 key of 2048 bits has the PKCS#1 key after 26 bytes.
    let pair = key_pair(&rcgen::PKCS_RSA_SHA256);
    let pkcs1 = pem("RSA PRIVATE KEY", &pair.serialized_der()[26..]);
    let signer = keys("RS256", &pkcs1, pair.public_key_pem().as_bytes());
    assert!(signer.sign("a", 1, 0).is_ok());
}

#[test]
fn keys_are_found_in_files_as_people_have_them() {
    let pair = key_pair(&rcgen::PKCS_ECDSA_P256_SHA256);
    let mut params = CertificateParams::default();
    let long_oid = [[2, 999].as_slice(), &[12_345_678; 12]].concat();
    params
        .custom_extensions
        .push(rcgen::CustomExtension::from_oid_content(
            &long_oid,
            vec![5, 0],
        ));
    let certificate = params.self_signed(&pair).unwrap().pem();
    let key = pair.serialize_pem();
    let parameters = String::from_utf8(pem("EC PARAMETERS", b"\x06\x01\x2a")).unwrap();
    for file in [
        format!("\u{feff}{certificate}\u{feff}{key}"),
        format!("{parameters}{}{certificate}", key.trim_end()),
        format!("Bag Attributes\n{certificate}{key}").replace('\n', "\r\n    "),
    ] {
        let keys = keys("ES256", file.as_bytes(), file.as_bytes());
        assert!(keys.verify(&keys.sign("a", 1, 0).unwrap(), 0).is_ok());
    }
}

#[test]
fn encrypted_and_cut_keys_are_called_so() {
    let text = |file: &[u8]| {
        JwtKeys::new(options("RS256", file, b""))
            .unwrap_err()
            .to_string()
    };
    let encrypted = pem("ENCRYPTED PRIVATE KEY", b"abc");
    assert!(text(&encrypted).contains("the private key is encrypted; decrypt it"));
    assert!(text(&encrypted[..42]).contains("a PEM block has no end (line 1)"));
}

#[test]
fn short_rsa_key_is_rejected_at_once() {
    // PKCS#1 with a modulus of 1024 bits and the exponent 65537.
    let der = [
        &b"\x30\x81\x89\x02\x81\x81\0"[..],
        &[0xc5; 128],
        b"\x02\x03\x01\0\x01",
    ];
    let short = options("RS256", b"", &pem("RSA PUBLIC KEY", &der.concat()));
    let text = JwtKeys::new(short).unwrap_err().to_string();
    assert!(text.ends_with("which needs 2048 to 8192 bits"), "{text}");
}

#[test]
fn unusable_keys_are_rejected() {
    let text = |options| JwtKeys::new(options).unwrap_err().to_string();
    let rsa = key_pair(&rcgen::PKCS_RSA_SHA256).serialize_pem();
    assert_eq!(
        text(options("none", b"a", b"")),
        "auth: invalid auth signature method"
    );
    assert_eq!(
        text(options("", b"a", b"")),
        "auth: invalid auth signature method"
    );
    assert_eq!(text(options("HS256", b"", b"a")), "auth: missing key data");
    assert_eq!(text(options("RS256", b"", b"")), "auth: missing key data");
    assert_eq!(
        text(options("RS256", b"secret", b"")),
        "invalid key: Key must be a PEM encoded PKCS1 or PKCS8 key"
    );
    assert_eq!(
        text(options("ES256", rsa.as_bytes(), b"")),
        "key is not a valid ECDSA private key for the sign-method"
    );
    let p384 = key_pair(&rcgen::PKCS_ECDSA_P384_SHA384).serialize_pem();
    assert!(text(options("ES256", p384.as_bytes(), b"")).contains("not a valid ECDSA"));
}

#[test]
fn token_of_etcd_is_accepted() {
    // Made by etcd 3.7.1 with `--auth-token jwt,sign-method=HS256,priv-key=FILE,ttl=876000h`, and "secret" in the file.
    let token = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJleHAiOjQ5NTE2MjI3OTIsInJldmlzaW9uIjozLCJ1c2VybmFtZSI6InJvb3QifQ.-V-6YPD1W_BWs46mkJFuL9QDnMqLZvCYheAazYS45xg";
    let identity = secret("HS256").verify(token, 1_800_000_000_000).unwrap();
    assert_eq!((&*identity.username, identity.revision), ("root", 3));
}

/// Signs any header and claims.
fn token(header: &str, claims: &str) -> String {
    let parts = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
    let signed = parts.join(".");
    let signature = secret("HS256").key.sign(signed.as_bytes()).unwrap();
    format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
}

#[test]
fn invalid_tokens_are_rejected_with_etcds_reason() {
    let reason = |token: &str| reason(secret("HS256").verify(token, 10_000));
    assert!(reason("").contains("invalid number of segments"));
    assert!(reason("a.b.c.d").contains("invalid number of segments"));
    assert!(reason("!.b.c").starts_with("token is malformed: could not base64 decode header"));
    assert!(reason("e30.W10.").starts_with("token is malformed: could not JSON decode claim"));
    assert!(reason("e30.e30.").ends_with("signing method (alg) is unspecified"));
    let other_method = secret("HS512").sign("a", 1, 10_000).unwrap();
    assert!(reason(&other_method).ends_with("invalid signing method"));
    let unsigned = format!("{}.e30.", URL_SAFE_NO_PAD.encode(r#"{"alg":"none"}"#));
    assert!(reason(&unsigned).ends_with("invalid signing method"));
    let mut forged = token(HEADER, r#"{"username":"a","revision":1}"#);
    forged.truncate(forged.len() - 4);
    assert_eq!(
        reason(&forged),
        "token signature is invalid: signature is invalid"
    );
    for (claims, expected) in [
        (
            r#"{"exp":10}"#,
            "token has invalid claims: token is expired",
        ),
        (
            r#"{"nbf":11}"#,
            "token has invalid claims: token is not valid yet",
        ),
        (
            r#"{"exp":"1"}"#,
            "token has invalid claims: invalid type for claim: exp is invalid",
        ),
        (
            r#"{"exp":11}"#,
            "failed to obtain user claims from jwt token",
        ),
        (
            r#"{"username":"a"}"#,
            "failed to obtain revision claims from jwt token",
        ),
    ] {
        assert_eq!(reason(&token(HEADER, claims)), expected);
    }
    // A token without times is valid for ever.
    let identity = secret("HS256").verify(&token(HEADER, r#"{"username":"a","revision":-1}"#), 0);
    assert_eq!(identity.unwrap().revision, 0);
}

#[test]
fn tokens_of_replaced_keys_stay_valid_until_they_expire() {
    let accepted = AcceptedKeys::default();
    assert!(matches!(accepted.sign("a", 1, 0), Err(Error::MissingKey)));
    accepted.set_unix_time(500, 1_000_500);
    accepted.replace(secret("HS256"), 500);
    let old = accepted.sign("a", 1, 500).unwrap();
    accepted.replace(secret("HS256"), 600);
    accepted.replace(keys("HS256", b"new", b""), 10_500);
    let new = accepted.sign("a", 1, 10_500).unwrap();
    assert!(accepted.verify(&old, 299_999).is_ok());
    assert_eq!(
        reason(accepted.verify(&old, 300_000)),
        "token signature is invalid: signature is invalid"
    );
    assert!(accepted.verify(&new, 300_000).is_ok());
    // Only the current key signs, and a token of a removed key never becomes valid again.
    assert!(secret("HS256").verify(&new, 0).is_err());
    for n in 0..10_u8 {
        accepted.replace(keys("HS256", &[n], b""), 10_501);
    }
    assert!(accepted.verify(&new, 10_502).is_err());
}

#[test]
fn announced_keys_are_accepted_for_a_while_and_do_not_sign() {
    let accepted = AcceptedKeys::default();
    let next = || keys("HS256", b"new", b"");
    accepted.replace(secret("HS256"), 0);
    let of_other_member = next().sign("a", 1, 0).unwrap();
    assert!(accepted.verify(&of_other_member, 0).is_err());
    accepted.announce(next(), 0);
    assert!(accepted.verify(&of_other_member, 9_999).is_ok());
    assert!(accepted.verify(&of_other_member, 10_000).is_err());
    let own = accepted.sign("a", 1, 0).unwrap();
    assert!(secret("HS256").verify(&own, 0).is_ok());
}

#[test]
fn cached_token_ends_with_its_time_and_with_its_key() {
    let accepted = AcceptedKeys::default();
    accepted.replace(secret("HS256"), 0);
    let short = token(HEADER, r#"{"username":"a","revision":1,"nbf":1,"exp":2}"#);
    let endless = token(HEADER, r#"{"username":"a","revision":1}"#);
    for (now_ms, is_valid) in [(1_000, true), (1_999, true), (999, false), (2_000, false)] {
        assert_eq!(
            accepted.verify(&short, now_ms).is_ok(),
            is_valid,
            "{now_ms}"
        );
        assert!(accepted.verify(&endless, now_ms).is_ok());
    }
    accepted.replace(keys("HS256", b"new", b""), 2_000);
    for (now_ms, is_valid) in [(2_000, true), (301_999, true), (302_000, false)] {
        assert_eq!(
            accepted.verify(&endless, now_ms).is_ok(),
            is_valid,
            "{now_ms}"
        );
    }
}

proptest::proptest! {
    #[test]
    fn cache_never_changes_a_result(
        times in proptest::array::uniform2("null|0|-?[0-9](\\.5|e300)?"),
        uses_ms in proptest::array::uniform8(0..10_000_u64),
    ) {
        let [nbf, exp] = times;
        let token = token(HEADER, &format!(r#"{{"username":"a","revision":1,"nbf":{nbf},"exp":{exp}}}"#));
        let accepted = AcceptedKeys::default();
        accepted.replace(secret("HS256"), 0);
        for now_ms in uses_ms {
            assert_eq!(accepted.verify(&token, now_ms).ok(), secret("HS256").verify(&token, now_ms).ok());
        }
    }
}

#[test]
fn debug_output_hides_keys() {
    let shown = format!("{:?}", secret("HS256"));
    assert!(
        !shown.contains("secret") && shown.contains("HS256"),
        "{shown}"
    );
}
