//! Tests of the cache, and a comparison with the verdicts of Go 1.26 on unusual chains. `tests/data/chains/generate.py` makes them.
use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};

use super::*;
use crate::authorities::AuthoritySource;

const VERDICTS: &str = include_str!("../../tests/data/chains/verdicts.txt");
/// Moment of Go's verdicts: 2030-01-01.
const NOW: Duration = Duration::from_secs(1_893_456_000);

/// Chains that only Go accepts, with the reasons that the log must have.
const UNSUPPORTED: [(&str, &str); 5] = [
    ("root_of_1024_bits_sha384", "its key is RSA with 1024 bits"),
    ("root_of_1024_bits_pss", "its key is RSA with 1024 bits"),
    ("root_on_P-224", "its key is ECDSA with P-224"),
    ("leaf_key_rsa_1024_65537", "key: RSA with 1024 bits; use"),
    ("leaf_key_ec_SECP224R1", "key: ECDSA with P-224; use"),
];

fn verifier(authorities: Arc<Authorities>) -> Verifier {
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    Verifier {
        authorities: Some(authorities),
        revocations: None,
        options: Arc::default(),
        algorithms: provider.signature_verification_algorithms,
        host: None,
        verified: VerifiedChains::default(),
    }
}

/// A chain with Go's verdict and ours, and the reason if we reject it.
struct Outcome {
    name: &'static str,
    expected: &'static str,
    verdict: String,
    reason: String,
}

fn outcomes() -> Vec<Outcome> {
    let mut certificates = BTreeMap::new();
    let mut outcomes = Vec::new();
    for line in VERDICTS.lines() {
        let (name, roots, sent, expected) = match line.split(' ').collect::<Vec<_>>()[..] {
            ["certificate", id, der] => {
                certificates.insert(id, Certificate::parse(&STANDARD.decode(der).unwrap()));
                continue;
            }
            ["chain", name, roots, sent, expected] => (name, roots, sent, expected),
            _ => panic!("{line}"),
        };
        let list = |ids: &str| -> Result<Vec<_>, _> {
            ids.split(',').map(|id| certificates[id].clone()).collect()
        };
        let (verdict, reason) = match (list(roots), list(sent)) {
            (Err(error), _) | (_, Err(error)) => ("malformed".to_owned(), error.to_string()),
            (Ok(roots), Ok(sent)) => match verifier(Arc::new(roots.into())).check(&sent, None, NOW)
            {
                Ok(_) => (
                    format!("accepted:{}", STANDARD.encode(&sent[0].common_name)),
                    String::new(),
                ),
                Err(failure) => ("rejected".to_owned(), failure.text),
            },
        };
        outcomes.push(Outcome {
            name,
            expected,
            verdict,
            reason,
        });
    }
    outcomes
}

#[test]
fn chains_get_the_verdict_and_the_common_name_of_go() {
    let outcomes = outcomes();
    assert!(outcomes.len() > 400);
    let mut wrong = String::new();
    for Outcome {
        name,
        expected,
        verdict,
        reason,
    } in outcomes
    {
        let is_right = match UNSUPPORTED.iter().find(|(known, _)| *known == name) {
            Some((_, text)) => expected.starts_with("accepted") && reason.contains(text),
            None => verdict == expected,
        };
        if !is_right {
            wrong += &format!("{name}: Go {expected}, here {verdict} {reason}\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn rejections_have_their_true_reason() {
    let outcomes = outcomes();
    for (name, text) in [
        ("pkcs1_sha1", "insecure algorithm SHA1-RSA"),
        ("root_rsa_1016_65537", "1016-bit keys are insecure"),
        ("signed_by_another_key", "Ed25519 verification failure"),
        ("serial_negative", "negative serial number"),
        ("expired_root", "is after 2020-01-01T00:00:00Z"),
        ("a.b_permits_xa.b", r#"DNS name "xa.b" is not permitted"#),
        ("policy_required,_leaf_has_none", "invalid policies"),
        ("all_sign_each_other", "signature check attempts limit"),
    ] {
        let outcome = outcomes.iter().find(|one| one.name == name).unwrap();
        assert!(outcome.reason.contains(text), "{name}: {}", outcome.reason);
    }
}

fn valid_in(years: std::ops::Range<i32>, name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    params.not_before = date_time_ymd(years.start, 1, 1);
    params.not_after = date_time_ymd(years.end, 1, 1);
    params
}

#[test]
fn cached_chain_is_valid_only_while_all_its_certificates_are() {
    let mut root = valid_in(2000..2030, "root");
    root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let leaf = valid_in(2010..2040, "leaf").signed_by(&key, &root).unwrap();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, root.pem()).unwrap();
    let mut verifier = verifier(AuthoritySource::new(Some(file.path())).unwrap().current());
    let is_valid = |verifier: &Verifier, year| {
        let seconds = date_time_ymd(year, 6, 1).unix_timestamp().cast_unsigned();
        let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        verifier.verify(leaf.der(), &[], None, now).is_ok()
    };
    assert!(is_valid(&verifier, 2020));
    assert!(!is_valid(&verifier, 2005) && !is_valid(&verifier, 2035));
    // Without an allowed name, only the cache can accept a chain.
    Arc::make_mut(&mut verifier.options).allowed_cns = vec!["other".into()];
    assert!(is_valid(&verifier, 2025) && !is_valid(&verifier, 2015));
}
