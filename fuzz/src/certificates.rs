//! Certificates, keys and revocation lists. The parts of the input are a chain in DER, from its leaf to its trusted root. The first
//! part is also read as a file of each kind, and as the first message of a client.

use std::sync::LazyLock;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use quorate_tls::fuzz::parsers::{read_as_each_file, read_certificate, verify_chain};
use x509_cert::Certificate;
use x509_cert::der::{Decode as _, Encode as _, Header, Reader as _, SliceReader};

use crate::input::parts;

/// Bytes before a public key of Ed25519, and before a signature. Source: RFC 8410.
const BEFORE_KEY: &[u8] = b"\x2b\x65\x70\x03\x21\x00";
const BEFORE_SIGNATURE: &[u8] = b"\x2b\x65\x70\x03\x41\x00";

static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("any seed is a key"));

/// Checks that a certificate which both accept has the same fields here and in the library `x509-cert`.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let mut chain = Vec::from_iter(parts(input).into_iter().map(<[u8]>::to_vec));
    read_as_each_file(&chain[0]);
    for der in &mut chain {
        sign_again(der);
    }
    if let (Some(ours), Ok(theirs)) = (
        read_certificate(&chain[0]),
        Certificate::from_der(&chain[0]),
    ) {
        let theirs = theirs.tbs_certificate();
        let number = ours.serial_number;
        let digits = |bytes: &[u8]| Vec::from_iter(bytes.iter().copied().skip_while(|b| *b == 0));
        assert_eq!(digits(&number), digits(theirs.serial_number().as_bytes()));
        let times = [theirs.validity().not_before, theirs.validity().not_after];
        assert_eq!(ours.validity, times.map(|time| time.to_unix_duration()));
        // The library sorts the attributes of a name.
        let subject = theirs.subject().to_der().expect("it was DER");
        let [one, other] = [ours.subject, subject].map(|mut bytes| {
            bytes.sort_unstable();
            bytes
        });
        assert_eq!(one, other);
    }
    verify_chain(&chain).then_some(())
}

/// Gives a certificate with Ed25519 the fixed key and its signature, so that a changed one still reaches the checks of its chain.
fn sign_again(der: &mut [u8]) -> Option<()> {
    let key_at = memchr::memmem::find(der, BEFORE_KEY)? + BEFORE_KEY.len();
    der.get_mut(key_at..key_at + 32)?
        .copy_from_slice(KEY.public_key().as_ref());
    let mut reader = SliceReader::new(der).ok()?;
    Header::decode(&mut reader).ok()?;
    let signature = KEY.sign(reader.tlv_bytes().ok()?);
    let (before, place) = der.split_last_chunk_mut::<64>()?;
    before
        .ends_with(BEFORE_SIGNATURE)
        .then(|| place.copy_from_slice(signature.as_ref()))
}
