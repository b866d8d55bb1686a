//! Tests of the continuous backup and of `rollback`, with an archive in a directory.

mod health;
mod outages;
mod rollback;
mod s3;
mod timelines;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::time::UNIX_EPOCH;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, Ctl, Server, ServerSetup, quoratectl};
use tempfile::TempDir;

use crate::assertions::assert_has;
use crate::launch::{new_member, quorate};

pub(crate) use self::outages::put_mebibytes;

const FAST: &str = "--backup-interval=200ms";

/// An archive, and the variables with which members and commands reach it.
struct Site {
    dir: TempDir,
    url: String,
    variables: Vec<(String, String)>,
}

impl Site {
    fn in_directory() -> Self {
        let dir = tempfile::tempdir().unwrap();
        Self {
            url: format!("file://{}/archive", dir.path().display()),
            dir,
            variables: Vec::new(),
        }
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn set(&mut self, name: &str, value: &str) {
        self.variables.retain(|(known, _)| known != name);
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    fn member(&self, args: &[&str]) -> ServerSetup {
        let url = format!("--backup-url={}", self.url);
        let args = [&[url.as_str(), FAST], args].concat();
        new_member(&args).with_variables(&self.variables)
    }

    /// Runs `quoratectl` with the words of `line`, in which `~` stands for a space. Returns its output, or all its text if it fails.
    fn ctl(&self, endpoint: &str, line: &str) -> Result<String, String> {
        let mut ctl = Ctl::at(endpoint);
        ctl.command().envs(self.variables.iter().cloned());
        ctl.command().current_dir(self.dir.path());
        ctl.args(line.split(' ').map(|word| word.replace('~', " ")));
        let output = ctl.env("ETCD_BACKUP_URL", &self.url).run();
        match output.code {
            0 => Ok(output.stdout),
            _ => Err(output.text()),
        }
    }

    fn backup(&self, line: &str) -> Result<String, String> {
        self.ctl("127.0.0.1:1", &format!("backup {line}"))
    }

    fn wait_archived(&self, revision: i64) {
        let newest = format!("newest entry: revision {revision},");
        wait_for(&newest, || {
            self.backup("status").unwrap_or_else(|text| text)
        });
    }

    /// Restores the archive with these flags, and starts a member of `binary` without a backup on it.
    fn start_restored(&self, binary: &Binary, flags: &str) -> (ServerSetup, Server) {
        self.backup(format!("restore out.db {flags}").trim_end())
            .unwrap();
        let setup = ServerSetup::new(binary).unwrap();
        let peer = setup.peer_url();
        let etcdutl = binary.path().with_file_name("etcdutl");
        let program = match etcdutl.exists() {
            true => etcdutl,
            false => quoratectl(),
        };
        Ctl::of(&program)
            .restore(self.path("out.db"), &setup.data_dir())
            .arg("--bump-revision=0")
            .arg(format!("--initial-cluster=default={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .ok();
        let server = setup.start().unwrap();
        (setup, server)
    }

    /// Returns all keys with their revisions and leases.
    fn keys(&self, endpoint: &str) -> serde_json::Value {
        let json = self.ctl(endpoint, "get --prefix / -w json").unwrap();
        serde_json::from_str::<serde_json::Value>(&json).unwrap()["kvs"].take()
    }

    /// Returns the bases or the segments of all timelines, in order.
    fn files(&self, dir: &str) -> Vec<PathBuf> {
        let entries = |dir: PathBuf| {
            fs::read_dir(dir)
                .into_iter()
                .flatten()
                .map(|entry| entry.unwrap().path())
        };
        let timelines = entries(self.path("archive").into()).flat_map(entries);
        let mut files: Vec<_> = timelines
            .flat_map(|timeline| entries(timeline.join(dir)))
            .filter(|file| file.to_string_lossy().contains(".zst"))
            .collect();
        files.sort();
        files
    }
}

/// Writes, deletes and compacts, and checks that `restorer` gets the keys of the moment before the deletion.
fn restore_before_deletion(site: &Site, restorer: &Binary) {
    let member = site.member(&[]);
    let mut server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line).unwrap();
    site.wait_archived(1);
    let lease = ctl("lease grant 600").split(' ').nth(1).unwrap().to_owned();
    for line in [
        "role add early",
        "put /a 1",
        &format!("put /b 2 --lease {lease}"),
        "put /a 3",
    ] {
        ctl(line);
    }
    let before = site.keys(&member.endpoint());
    for line in [
        "role add late",
        "del --prefix /",
        "compaction 5",
        "put /c 4",
    ] {
        ctl(line);
    }
    // A stop archives the last entries.
    server.terminate().unwrap();
    assert_has(&site.backup("verify").unwrap(), &["HashKV at revision 6"]);

    let (restored, _server) = site.start_restored(restorer, "--to-revision 4");
    let ctl = |line: &str| site.ctl(&restored.endpoint(), line);
    assert_eq!(site.keys(&restored.endpoint()), before);
    assert_eq!(ctl("role list").unwrap(), "early\n");
    assert!(ctl("lease list").unwrap().contains(&lease));
    assert_has(
        &ctl("get /a -w json").unwrap(),
        &["\"revision\":1000000006"],
    );
    assert!(ctl("get /a --rev 6").unwrap_err().contains("compacted"));
    assert_has(
        &site.backup("restore x.db --to-revision 7").unwrap_err(),
        &["does not cover"],
    );
}

/// Waits until a whole second has a second without writes on each side, and returns it as a value of `--to-time`.
pub(crate) fn quiet_moment() -> String {
    let now = UNIX_EPOCH.elapsed().unwrap();
    let moment_s = now.as_secs() + 2;
    std::thread::sleep(Duration::from_secs(moment_s + 1).saturating_sub(now));
    format!("@{moment_s}")
}

#[test]
fn a_revision_is_restored_exactly() {
    restore_before_deletion(&Site::in_directory(), &quorate());
}

#[test]
#[ignore = "needs a real etcd"]
fn etcd_restores_a_revision() {
    restore_before_deletion(&Site::in_directory(), &Binary::etcd().unwrap());
}

#[test]
fn stored_samples_of_format_1_are_restored() {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden-archive");
    for name in ["plain", "encrypted"] {
        let mut site = Site::in_directory();
        site.url = format!("file://{}", samples.join(name).display());
        if name == "encrypted" {
            assert_has(
                &site.backup("verify").unwrap_err(),
                &["specify the key file"],
            );
            site.set(
                "ETCD_BACKUP_KEY_FILE",
                samples.join("keys.txt").to_str().unwrap(),
            );
        }
        assert_has(
            &site.backup("verify").unwrap(),
            &["base snapshots matched by the replay: 1"],
        );
        let (restored, _server) = site.start_restored(&quorate(), "");
        assert_eq!(
            site.ctl(&restored.endpoint(), "get --prefix /").unwrap(),
            "/b\n2\n/c\n3\n"
        );
    }
}

#[test]
fn verify_names_objects_that_are_missing_cut_swapped_or_changed() {
    let site = Site::in_directory();
    let member = site.member(&[]);
    let mut server = member.start().unwrap();
    site.wait_archived(1);
    for revision in 2..=4 {
        site.ctl(&member.endpoint(), "put /a b").unwrap();
        site.wait_archived(revision);
    }
    server.terminate().unwrap();
    let segments = site.files("log");
    for file in [&segments[segments.len() - 2], &site.files("bases")[0]] {
        let sound = fs::read(file).unwrap();
        let name = file.file_name().unwrap().to_str().unwrap();
        let mut changed = sound.clone();
        changed[sound.len() - 50] ^= 1;
        let other = fs::read(&segments[segments.len() - 1]).unwrap();
        for (bytes, fault) in [
            (&sound[..sound.len() - 1], "truncated"),
            (&changed, "is "),
            (&other, "swapped"),
        ] {
            fs::write(file, bytes).unwrap();
            let text = site.backup("verify").unwrap_err();
            assert!(text.contains(name) && text.contains(fault), "{text}");
            assert!(site.backup("restore out.db").unwrap_err().contains(name));
        }
        fs::remove_file(file).unwrap();
        assert!(site.backup("verify").unwrap_err().contains("is missing"));
        assert_has(&site.backup("restore out.db").unwrap_err(), &["is missing"]);
        fs::write(file, sound).unwrap();
    }
    assert!(!Path::new(&site.path("out.db")).exists());
}

#[test]
fn a_single_member_starts_from_the_archive_again_and_again() {
    let site = Site::in_directory();
    let member = site.member(&["--backup-restore"]);
    let (_, log) = member.start_refused().unwrap();
    assert!(log.contains("does not exist; mount it"), "{log}");
    fs::create_dir(site.path("archive")).unwrap();
    for (round, revision) in [1, 1_000_000_002, 2_000_000_003].into_iter().enumerate() {
        let mut server = member.start().unwrap();
        assert_eq!(
            site.keys(&member.endpoint()).as_array().map_or(0, Vec::len),
            round
        );
        site.wait_archived(revision);
        site.ctl(&member.endpoint(), &format!("put /{round} x"))
            .unwrap();
        server.terminate().unwrap();
        fs::remove_dir_all(member.data_dir()).unwrap();
    }
    site.backup("verify").unwrap();
    // Without the newest base, an older timeline must not pass for the end of the archive.
    fs::remove_file(site.files("bases").pop().unwrap()).unwrap();
    let (_, log) = member.start_refused().unwrap();
    assert!(log.contains("is missing"), "{log}");
}
