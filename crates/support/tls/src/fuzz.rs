//! Fuzz targets as plain functions of a seed, for the readers of PEM, certificates, keys and revocation lists.
//!
//! Each target damages valid input as the seed says, and reads it. A panic is a failure, and the same seed reproduces it.
#[doc(hidden)]
pub mod parsers;

use std::path::Path;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_go_std::pem::{self, Block};
use quorate_random::SplitMix64;

use crate::authorities::Authorities;
use crate::certificate::{Certificate, Usage};
use crate::files::Files;
use crate::host_name::verify_host;
use crate::identity::Identity;
use crate::path_search::Chain;
use crate::revocations::Revocations;

/// A certificate with its key, its authority, and a revocation list.
const SAMPLES: [&str; 3] = [
    include_str!("../tests/data/v1.pem"),
    include_str!("../tests/data/ca.pem"),
    include_str!("../tests/data/crl.pem"),
];

/// Reads a damaged file as certificate, key, authorities and revocation list. Verifies its certificates with the right authority.
///
/// # Panics
///
/// If a reader panics, or if a certificate with a damaged body or signature is trusted.
pub fn files(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let path = Path::new("file");
    let mut blocks = pem::read(SAMPLES.concat().as_bytes())
        .expect("the samples are PEM")
        .blocks;
    let originals = blocks.clone();
    let damaged = random.index(blocks.len());
    damage(&mut random, &mut blocks[damaged].der);
    let mut bytes: Vec<u8> = blocks.iter().flat_map(to_pem).collect();
    match random.below(4) {
        0 => damage(&mut random, &mut bytes),
        1 => bytes.clone_from(&blocks[damaged].der),
        _ => {}
    }
    let files = Files::with_contents(path, bytes);
    drop(Identity::new(&files, path, path));
    drop(Authorities::new(&files, path));
    drop(Revocations::new(&files, path));

    let Ok(leaf) = Certificate::parse(&blocks[damaged].der) else {
        return;
    };
    drop(verify_host(&leaf, "localhost"));
    let trusted = Files::with_contents(path, SAMPLES[1].into());
    let authorities = Authorities::new(&trusted, path).expect("the sample is an authority");
    let verified = authorities.verify(&Chain {
        leaf: &leaf,
        intermediates: std::slice::from_ref(&leaf),
        usage: Usage::Client,
        now: leaf.validity().0 + Duration::from_secs(1),
    });
    let is_original = originals.iter().any(|block| block.der == leaf.der);
    assert!(
        is_original || verified.is_err(),
        "a damaged certificate is trusted"
    );
}

fn damage(random: &mut SplitMix64, bytes: &mut Vec<u8>) {
    for _ in 0..=random.below(3) {
        if bytes.is_empty() {
            return;
        }
        let at = random.index(bytes.len());
        match random.below(8) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.byte()),
            2 => bytes[at] = random.byte(),
            _ => bytes[at] ^= 1 << random.below(8),
        }
    }
}

fn to_pem(block: &Block) -> Vec<u8> {
    let label = &block.label;
    let base64 = STANDARD.encode(&block.der);
    format!("-----BEGIN {label}-----\n{base64}\n-----END {label}-----\n").into_bytes()
}

#[cfg(test)]
mod tests {
    #[test]
    fn damaged_files_cause_no_panic_and_no_trust() {
        (0..2_000).for_each(super::files);
    }
}
