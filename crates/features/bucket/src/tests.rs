//! Tests of the stores. They need no network but loopback.
#![expect(
    clippy::disallowed_methods,
    reason = "tests run servers, and move directories"
)]
use std::io::{Read as _, Write as _};
use std::sync::Arc;
use std::time::Duration;

use quorate_archive::{Store, StoreError};

use crate::s3::patience::Limits;
use crate::s3::{Patience, S3};
use crate::{Settings, Usage};

mod buckets;
mod contract;
mod directory;
mod hiccups;
mod mock;
mod strange_responses;

const KEYS: [(&str, &str); 2] = [
    ("AWS_ACCESS_KEY_ID", "tester"),
    ("AWS_SECRET_ACCESS_KEY", "secret-of-the-test"),
];
/// Size of an object that is uploaded in two parts.
const LARGE_BYTES: usize = (17 << 20) + 1;
/// Limits with one attempt, which a busy machine does not reach.
const ONCE: Limits = Limits {
    silence: Duration::from_secs(60),
    window: Duration::from_secs(60),
    repetitions_max: 0,
};
const NO_REPETITION: Patience = Patience {
    first: ONCE,
    later: ONCE,
};

fn settings(endpoint: &str) -> Settings {
    assert!(!endpoint.is_empty(), "the default is Amazon's server");
    Settings {
        url: "s3://bucket/p".to_owned(),
        endpoint: endpoint.to_owned(),
        ..Settings::default()
    }
}

fn lookup<'a>(variables: &'a [(&str, &str)]) -> impl Fn(&str) -> Option<String> + 'a {
    |name| Some(variables.iter().find(|(key, _)| *key == name)?.1.to_owned())
}

/// Opens the prefix `p` of the bucket `bucket`.
fn open_with(settings: &Settings, variables: &[(&str, &str)], patience: Patience) -> S3 {
    S3::new(
        settings,
        "bucket",
        "p",
        &lookup(variables),
        patience,
        Arc::<Usage>::default(),
    )
    .unwrap()
}

fn open(endpoint: &str, patience: Patience) -> S3 {
    open_with(&settings(endpoint), &KEYS, patience)
}

fn content(len: usize) -> Vec<u8> {
    let mut bytes = Vec::from_iter(0..251).repeat(len / 251 + 1);
    bytes.truncate(len);
    bytes
}

fn put(store: &dyn Store, name: &str, bytes: &[u8]) -> Result<(), StoreError> {
    let mut upload = store.create(name, bytes.len() as u64)?;
    upload.write_all(bytes)?;
    upload.finish()
}

fn read(store: &dyn Store, name: &str) -> Result<Vec<u8>, StoreError> {
    let mut bytes = Vec::new();
    store.open(name)?.read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Returns the sorted names and sizes of a listing, as `NAME:SIZE` with spaces between them.
fn list(store: &dyn Store, dir: &str, after: &str) -> Result<String, StoreError> {
    let mut names = Vec::new();
    store.list(dir, after, &mut |name, size| {
        names.push(format!("{name}:{size}"))
    })?;
    names.sort();
    Ok(names.join(" "))
}

/// Checks that a call has failed, and not as if an object did not exist.
#[track_caller]
fn assert_fails<T>(result: Result<T, StoreError>, cause: &str) {
    match result.err() {
        Some(StoreError::Failed(text)) => assert!(text.contains(cause), "{cause} in {text}"),
        other => panic!("expected a failure with {cause}, found {other:?}"),
    }
}

/// Checks that a call of each kind fails, with the object `t/log/a`.
#[track_caller]
fn assert_all_fail(store: &dyn Store, cause: &str) {
    let names = ["t/log/a".to_owned()];
    assert_fails(list(store, "t/log", ""), cause);
    assert_fails(store.dirs(""), cause);
    assert_fails(read(store, &names[0]), cause);
    assert_fails(store.read_all(&names).remove(0), cause);
    assert_fails(put(store, &names[0], b"new"), cause);
    assert_fails(store.delete(&names), cause);
}
