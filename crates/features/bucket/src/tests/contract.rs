//! The contract of `Store`, which each store keeps.
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Instant;
use std::{env, fs, thread};

use quorate_archive::MemoryStore;

use super::mock::Mock;
use super::*;
use crate::directory::Directory;

/// A running server. Dropping it ends the process.
struct Minio(Child);

impl Drop for Minio {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn check_contract(store: &dyn Store) {
    check_empty(store);
    check_objects(store);
    check_listings(store);
    check_deletions(store);
}

fn check_empty(store: &dyn Store) {
    assert!(store.dirs("").unwrap().is_empty());
    assert_eq!(list(store, "t/log", "").unwrap(), "");
    assert!(matches!(read(store, "t/log/a"), Err(StoreError::NotFound)));
    store.delete(&[]).unwrap();
    store.delete(&["t/log/a".to_owned()]).unwrap();
}

/// An object appears whole or not at all, and replaces another.
fn check_objects(store: &dyn Store) {
    let name = "t/bases/a";
    let mut before = None;
    for len in [100, 0, LARGE_BYTES] {
        let bytes = content(len);
        let mut upload = store.create(name, len as u64).unwrap();
        upload.write_all(&bytes).unwrap();
        assert!(read(store, name).ok() == before);
        drop(upload);
        assert!(read(store, name).ok() == before);
        put(store, name, &bytes).unwrap();
        assert!(read(store, name).unwrap() == bytes);
        assert_eq!(list(store, "t/bases", "").unwrap(), format!("a:{len}"));
        before = Some(bytes);
    }
}

fn check_listings(store: &dyn Store) {
    for (len, name) in ["a", "b +&=", "c", "d", "e", "f", "g"].iter().enumerate() {
        put(store, &format!("t/log/{name}"), &content(len)).unwrap();
    }
    for name in ["t/log2/a", "t2/log/a", "u/log/a", "v/log/a", "w/log/a"] {
        put(store, name, b"other").unwrap();
    }
    for (after, expected) in [
        ("", "a:0 b +&=:1 c:2 d:3 e:4 f:5 g:6"),
        ("a", "b +&=:1 c:2 d:3 e:4 f:5 g:6"),
        ("dd", "e:4 f:5 g:6"),
        ("g", ""),
    ] {
        assert_eq!(list(store, "t/log", after).unwrap(), expected);
    }
    let page = store.page("t/log", "a", 2).unwrap();
    assert_eq!(page.objects, [("b +&=".to_owned(), 1), ("c".to_owned(), 2)]);
    assert_eq!(page.next_after.as_deref(), Some("c"));
    assert_eq!(store.page("t/log", "e", 2).unwrap().next_after, None);
    let mut dirs = store.dirs("").unwrap();
    dirs.sort();
    assert_eq!(dirs, ["t", "t2", "u", "v", "w"]);
    assert!(store.dirs("t").unwrap().contains(&"log2".to_owned()));
    assert!(store.dirs("t/log").unwrap().is_empty());
    let names = ["t/log/d", "t/log/none", "t/log/b +&="].map(str::to_owned);
    match &store.read_all(&names)[..] {
        [Ok(d), Err(StoreError::NotFound), Ok(b)] => assert!(*d == content(3) && *b == content(1)),
        other => panic!("{other:?}"),
    }
}

fn check_deletions(store: &dyn Store) {
    let names = ["t/log/b +&=", "t/log/none", "t/log/c", "t/log/g"].map(str::to_owned);
    store.delete(&names).unwrap();
    assert_eq!(list(store, "t/log", "").unwrap(), "a:0 d:3 e:4 f:5");
    assert!(matches!(read(store, "t/log/c"), Err(StoreError::NotFound)));
    assert_eq!(read(store, "t/log2/a").unwrap(), b"other");
}

#[test]
fn memory_keeps_the_contract() {
    check_contract(&MemoryStore::new(1));
}

#[test]
fn a_directory_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    check_contract(&Directory::new(dir.path().join("new/root"), Arc::default()));
}

#[test]
fn a_bucket_with_object_lock_keeps_the_contract() {
    let mock = Mock::start();
    check_contract(&open(&mock.url, NO_REPETITION));
    assert!(mock.state().bucket.uploads.is_empty());
}

#[test]
fn a_virtual_hosted_bucket_with_kms_and_old_listings_keeps_the_contract() {
    let mock = Mock::start();
    let settings = Settings {
        proxy: mock.url.clone(),
        virtual_hosted: true,
        kms_key: "alias/backup".to_owned(),
        ..settings("http://localhost:1")
    };
    let mut state = mock.state();
    state.bucket.is_old = true;
    state.bucket.is_virtual_hosted = true;
    state.bucket.kms_key = "alias/backup";
    drop(state);
    check_contract(&open_with(&settings, &KEYS, NO_REPETITION));
}

#[test]
#[ignore = "needs MinIO"]
fn minio_keeps_the_contract() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("data/bucket")).unwrap();
    let address = TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap();
    let mut command = Command::new(env::var_os("QUORATE_MINIO").expect("QUORATE_MINIO is set"));
    command.args(["server", "data", "--address", &address.to_string()]);
    command
        .current_dir(&dir)
        .env_clear()
        .env("HOME", dir.path());
    command.envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    command.envs([
        ("MINIO_ROOT_USER", KEYS[0].1),
        ("MINIO_ROOT_PASSWORD", KEYS[1].1),
    ]);
    let _minio = Minio(
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    let store = open(&format!("http://{address}"), Patience::READER);
    let began = Instant::now();
    while let Err(error) = store.dirs("") {
        assert!(began.elapsed() < Duration::from_secs(60), "{error}");
        thread::sleep(Duration::from_millis(100));
    }
    check_contract(&store);
}
