//! Fuzz targets for JWT tokens and their keys. Each damages valid input as the seed says, and reads it.
use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use quorate_auth::{JwtKeys, JwtOptions};
use quorate_random::SplitMix64;

/// Signing methods, each with a private and a public key.
const SAMPLES: [(&str, &str, &str); 5] = [
    ("HS256", "secret", ""),
    (
        "RS256",
        include_str!("jwt/rsa.key"),
        include_str!("jwt/rsa.crt"),
    ),
    (
        "PS512",
        include_str!("jwt/rsa.key"),
        include_str!("jwt/rsa.crt"),
    ),
    (
        "ES256",
        include_str!("jwt/ec.key"),
        include_str!("jwt/ec.pub"),
    ),
    (
        "EdDSA",
        include_str!("jwt/ed25519.key"),
        include_str!("jwt/ed25519.pub"),
    ),
];

/// Keys of the samples, each with one of its tokens.
static SIGNERS: LazyLock<[(JwtKeys, String); SAMPLES.len()]> = LazyLock::new(|| {
    SAMPLES.map(|(method, private, public)| {
        let keys = parse(method, private.into(), public.into()).expect("the samples are valid");
        let token = keys
            .sign("alice", 7, 0)
            .expect("the samples have private keys");
        (keys, token)
    })
});

fn parse(method: &str, private_key: Vec<u8>, public_key: Vec<u8>) -> Option<JwtKeys> {
    let mut options = JwtOptions::default();
    options.sign_method = method.to_owned();
    options.private_key = private_key;
    options.public_key = public_key;
    JwtKeys::new(options).ok()
}

/// Replaces a few bytes by random ones, or by parts of JSON.
fn damage(random: &mut SplitMix64, bytes: &[u8]) -> Vec<u8> {
    const PARTS: [&[u8]; 12] = [
        b"", b".", b"\"", b"{", b"[", b",", b"null", b"-", b"0", b"e300", b".5", b"\n",
    ];
    let mut bytes = bytes.to_vec();
    for _ in 0..=random.index(3) {
        let at = random.index(bytes.len() + 1);
        let (len, part) = if random.one_in(2) {
            (1, vec![random.byte()])
        } else {
            (random.index(3), random.pick(&PARTS).to_vec())
        };
        bytes.splice(at..bytes.len().min(at + len), part);
    }
    bytes
}

/// Checks that no token is accepted after a change of its header or claims.
pub(crate) fn tokens(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let (keys, token) = random.pick(&*SIGNERS);
    let mut parts: Vec<String> = token.split('.').map(str::to_owned).collect();
    let at = random.index(parts.len());
    parts[at] = if random.one_in(4) {
        String::from_utf8_lossy(&damage(&mut random, parts[at].as_bytes())).into_owned()
    } else {
        let decoded = URL_SAFE_NO_PAD
            .decode(&parts[at])
            .expect("the token is valid");
        URL_SAFE_NO_PAD.encode(damage(&mut random, &decoded))
    };
    let damaged = parts.join(".");
    if keys.verify(&damaged, 0).is_ok() {
        let signed = |token: &str| token.rsplit_once('.').map(|(signed, _)| signed.to_owned());
        assert_eq!(
            signed(&damaged),
            signed(token),
            "a forged token is accepted"
        );
    }
}

/// Checks that damaged key files are rejected, or else that their keys accept their own tokens.
pub(crate) fn keys(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let (method, private, public) = *random.pick(&SAMPLES);
    let mut files = [private, public].map(Vec::from);
    let at = random.index(2);
    files[at] = match last_block([private, public][at]).filter(|_| !random.one_in(4)) {
        None => damage(&mut random, &files[at]),
        Some(der) => {
            let content = STANDARD.encode(damage(&mut random, &der));
            format!("-----BEGIN KEY-----\n{content}\n-----END KEY-----\n").into()
        }
    };
    if !random.one_in(4) {
        files[1 - at].clear();
    }
    let [private, public] = files;
    let Some(keys) = parse(method, private, public) else {
        return;
    };
    // A member with only a public key checks the tokens of others.
    let _ = keys.verify(&random.pick(&*SIGNERS).1, 0);
    if let Ok(token) = keys.sign("alice", 7, 0) {
        assert!(
            keys.verify(&token, 0).is_ok(),
            "{method} rejects its own token"
        );
    }
}

/// Returns the content of the last PEM block of a sample.
fn last_block(file: &str) -> Option<Vec<u8>> {
    let content = file.rsplit("-----").nth(3)?;
    STANDARD.decode(content.replace('\n', "")).ok()
}
