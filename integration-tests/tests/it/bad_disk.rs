//! Tests of invalid data directories. The server must either refuse to start with a clear message and change nothing, or have all
//! acknowledged data.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_integration_tests::inspect::files_below;
use quorate_integration_tests::requests::range_request;
use quorate_integration_tests::{Client, Random, ServerSetup};
use quorate_proto::etcdserverpb::{PutResponse, RangeResponse};

use crate::assertions::assert_no_panic;
use crate::launch::{new_member, start_member};

pub(crate) mod damage;
mod database_names;
mod layouts;
mod lost_paths;
mod lost_streams;
mod mounts;
mod smb;

/// Returns all files below `dir` with their contents, except for the reserve and links.
fn read_files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for path in files_below(dir).unwrap() {
        if !path.ends_with("reserve") && !path.is_symlink() {
            found.insert(path.clone(), fs::read(&path).unwrap());
        }
    }
    found
}

fn restore(dir: &Path, kept: &BTreeMap<PathBuf, Vec<u8>>) {
    fs::remove_dir_all(dir).unwrap();
    for (path, bytes) in kept {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
        if path.ends_with("db") {
            std::os::unix::fs::symlink("db", path.with_file_name("quorate.db")).unwrap();
        }
    }
}

async fn put(client: &Client, n: usize, len: usize) -> Result<PutResponse, tonic::Status> {
    let value = format!("{n:08}").into_bytes().repeat(len.div_ceil(8));
    client.put(format!("k{n:05}"), value).await
}

/// Returns the number of keys, and checks their values.
async fn count(setup: &ServerSetup, len: usize) -> usize {
    try_count(setup, len).await.unwrap()
}

/// Works like [`count`], but returns the error of a read.
async fn try_count(setup: &ServerSetup, len: usize) -> Result<usize, tonic::Status> {
    let client = Client::connect(&setup.endpoint()).await.unwrap();
    let mut count = 0;
    loop {
        let request = range_request(format!("k{count:05}"));
        let answer: RangeResponse = client.call("KV/Range", request).await?;
        let Some(kv) = answer.kvs.first() else {
            return Ok(count);
        };
        assert_eq!(
            kv.value,
            format!("{count:08}").into_bytes().repeat(len.div_ceil(8)),
            "k{count:05}"
        );
        count += 1;
    }
}

/// Checks that the server refuses to start, with one of these texts in its message.
fn assert_refused(setup: &ServerSetup, words: &[&str]) {
    let (status, log) = setup.start_refused().unwrap();
    assert!(
        !status.success() && status.code().is_some(),
        "ended with {status}: {log}"
    );
    assert_no_panic(&log);
    assert!(
        words.iter().any(|word| log.contains(word)),
        "none of {words:?} in: {log}"
    );
}

#[tokio::test]
async fn second_process_on_same_data_directory_waits_until_first_exits() {
    let (site, mut first) = start_member(&[]);
    let client = Client::connect(&site.endpoint()).await.unwrap();
    put(&client, 0, 100).await.unwrap();
    let twin = site.with_same_data().unwrap();
    let mut second = twin.spawn().unwrap();
    while !twin
        .log()
        .contains("the data directory is in use by another process")
    {
        assert!(second.poll().unwrap().is_none(), "{}", twin.log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    put(&client, 1, 100).await.unwrap();
    first.kill().unwrap();
    second.wait_ready().unwrap();
    assert_eq!(count(&twin, 100).await, 2);
}

#[test]
fn data_directory_with_etcd_files_is_rejected_unchanged() {
    let site = new_member(&[]);
    let member = site.data_dir().join("member");
    fs::create_dir_all(member.join("snap")).unwrap();
    fs::create_dir_all(member.join("wal")).unwrap();
    // The server recognizes files of etcd by two meta pages with the magic number of bbolt, and by the name of the log.
    let mut page = vec![0; 4_096];
    page[16..20].copy_from_slice(&0xed0c_daed_u32.to_le_bytes());
    fs::write(member.join("snap/db"), page.repeat(4)).unwrap();
    fs::write(
        member.join("wal/0000000000000000-0000000000000000.wal"),
        vec![0; 65_536],
    )
    .unwrap();
    let before = read_files(&site.data_dir());
    assert_refused(&site, &["etcd"]);
    assert_eq!(
        read_files(&site.data_dir()),
        before,
        "files of etcd were touched"
    );
}

#[test]
fn unwritable_data_directory_is_rejected() {
    let words = ["cannot", "denied", "directory", "Read-only"];
    let site = new_member(&[]);
    fs::write(site.data_dir(), "a file").unwrap();
    assert_refused(&site, &words);
    assert_eq!(fs::read_to_string(site.data_dir()).unwrap(), "a file");
    assert_refused(
        &new_member(&[]).with_data_dir(Path::new("/dev/null/data")),
        &words,
    );
    // Nobody can create a directory here, not even root.
    assert_refused(
        &new_member(&[]).with_data_dir(Path::new("/proc/quorate")),
        &words,
    );
}

/// Flips a bit at random positions. The server must report the damage or have all data.
#[tokio::test]
async fn flipped_bit_in_data_file_is_detected_or_harmless() {
    const KEYS: usize = 40;
    const LEN: usize = 3_000;
    const FLIPS: u64 = 6;
    let (site, mut server) = start_member(&[]);
    let client = Client::connect(&site.endpoint()).await.unwrap();
    for n in 0..KEYS {
        put(&client, n, LEN).await.unwrap();
    }
    server.terminate().unwrap();
    let whole = read_files(&site.data_dir());
    let mut random = Random::new(7);
    let mut refused = 0;
    for (path, bytes) in &whole {
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |at| at + 1);
        for _ in 0..FLIPS.min(u64::try_from(used).unwrap()) {
            let at = usize::try_from(random.below(u64::try_from(used).unwrap())).unwrap();
            let mut damaged = bytes.clone();
            damaged[at] ^= 1 << random.below(8);
            fs::write(path, damaged).unwrap();
            refused += u32::from(
                !start_and_check(
                    &site,
                    KEYS,
                    LEN,
                    &format!("byte {at} of {}", path.display()),
                )
                .await,
            );
            restore(&site.data_dir(), &whole);
        }
    }
    assert!(refused > 0, "no damage was noticed at all");
}

/// Removes, empties or truncates each file. The server must refuse to start or have all data.
#[tokio::test]
async fn missing_or_truncated_data_file_is_detected_or_harmless() {
    const KEYS: usize = 40;
    const LEN: usize = 3_000;
    let (site, mut server) = start_member(&[]);
    let client = Client::connect(&site.endpoint()).await.unwrap();
    for n in 0..KEYS {
        put(&client, n, LEN).await.unwrap();
    }
    server.terminate().unwrap();
    let whole = read_files(&site.data_dir());
    for (path, bytes) in &whole {
        let used = bytes
            .iter()
            .rposition(|byte| *byte != 0)
            .map_or(0, |at| at + 1);
        for keep in [None, Some(0), Some(used / 2), Some(used.saturating_sub(1))] {
            match keep {
                None => fs::remove_file(path).unwrap(),
                Some(len) => fs::write(path, &bytes[..len]).unwrap(),
            }
            start_and_check(
                &site,
                KEYS,
                LEN,
                &format!("{} cut to {keep:?}", path.display()),
            )
            .await;
            restore(&site.data_dir(), &whole);
        }
    }
}

/// Bytes after the end of the log look like a write that was interrupted by a crash. They must be truncated, with a log message.
#[tokio::test]
async fn torn_wal_tail_is_truncated_and_logged() {
    const LEN: usize = 100;
    let (site, mut server) = start_member(&[]);
    assert!(!server.log_since_start().contains("repaired WAL"));
    let client = Client::connect(&site.endpoint()).await.unwrap();
    put(&client, 0, LEN).await.unwrap();
    server.kill().unwrap();
    let is_log = |path: &Path| path.extension().is_some_and(|end| end == "wal");
    let mut logs = read_files(&site.data_dir());
    logs.retain(|path, _| is_log(path));
    let (path, mut bytes) = logs.pop_last().unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end + 100] = 1;
    fs::write(&path, bytes).unwrap();
    let server = site.start().unwrap();
    assert_eq!(count(&site, LEN).await, 1);
    let log = server.log_since_start();
    let line = log.lines().find(|line| line.contains("repaired WAL"));
    let line = line.unwrap_or_else(|| panic!("nothing is said: {log}"));
    for part in ["warn", &*path.to_string_lossy(), "offset", "bytes"] {
        assert!(line.contains(part), "{part}: {line}");
    }
}

/// Starts the server with damaged files. Returns true if all data exists, and false if its start or a read reports the damage.
async fn start_and_check(setup: &ServerSetup, keys: usize, len: usize, damage: &str) -> bool {
    let mut server = setup.spawn().unwrap();
    if server.wait_ready().is_err() {
        let log = server.log_since_start();
        let ended = server.poll().unwrap();
        assert!(
            ended.is_some_and(|status| status.code().is_some_and(|code| code != 0)),
            "{damage}: ended {ended:?}: {log}"
        );
        assert!(
            quorate_integration_tests::find_panic(&log).is_none(),
            "{damage}: {log}"
        );
        return false;
    }
    let counted = try_count(setup, len).await;
    match &counted {
        Ok(count) => assert_eq!(*count, keys, "{damage}: keys are lost without a word"),
        // A start reads no large values, so the first read of one finds its damage.
        Err(status) => assert!(
            status.message().contains("is corrupt at byte"),
            "{damage}: {status}"
        ),
    }
    server.kill().unwrap();
    counted.is_ok()
}

/// Without space the server must stop acknowledging writes. After a restart with space, all acknowledged writes must exist.
#[tokio::test]
#[cfg_attr(not(feature = "optimized"), ignore = "needs the profile ci")]
async fn full_disk_loses_no_acknowledged_write() {
    const LEN: usize = 1_000_000;
    const PUTS_MAX: usize = 300;
    const LIMIT_BYTES: u64 = 96 << 20;
    let site = new_member(&[]).with_file_limit(Some(LIMIT_BYTES));
    let mut server = site.start().unwrap();
    let client = Client::connect(&site.endpoint()).await.unwrap();
    let mut acknowledged = 0;
    while acknowledged < PUTS_MAX && put(&client, acknowledged, LEN).await.is_ok() {
        acknowledged += 1;
    }
    assert!(
        acknowledged < PUTS_MAX,
        "the limit of the files is not felt"
    );
    let log = site.log();
    assert_no_panic(&log);
    if server.poll().unwrap().is_none() {
        server.kill().unwrap();
    }
    let site = site.with_file_limit(None);
    let _server = site.start().unwrap();
    let there = count(&site, LEN).await;
    assert!(
        there >= acknowledged,
        "{acknowledged} puts were acknowledged and {there} are there"
    );
}
