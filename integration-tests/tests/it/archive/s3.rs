//! Tests with a real S3 server. `QUORATE_MINIO` is the path of MinIO's server.

use std::net::TcpStream;
use std::process::{Command, Stdio};
use std::{env, fs};

use quorate_integration_tests::{Authority, KillOnDrop, free_port};

use super::outages::put_mebibytes;
use super::{Site, restore_before_deletion, wait_for};
use crate::assertions::assert_has;
use crate::launch::{quorate, start_member};

const SECRET: &str = "secret-of-the-test";

/// Starts a server on loopback with the bucket `bucket`.
fn start_minio(has_tls: bool) -> (KillOnDrop, Site) {
    let mut site = Site::in_directory();
    let address = format!("127.0.0.1:{}", free_port());
    for dir in ["data/bucket", "certs"] {
        fs::create_dir_all(site.path(dir)).unwrap();
    }
    if has_tls {
        let authority = Authority::create(site.dir.path()).unwrap();
        let files = authority.issue("minio").unwrap().own;
        fs::copy(files.cert, site.path("certs/public.crt")).unwrap();
        fs::copy(files.key, site.path("certs/private.key")).unwrap();
        site.set("ETCD_BACKUP_CA_FILE", authority.file().to_str().unwrap());
    }
    let mut command = Command::new(env::var_os("QUORATE_MINIO").expect("QUORATE_MINIO is set"));
    command.args([
        "server",
        &site.path("data"),
        "--address",
        &address,
        "--certs-dir",
        &site.path("certs"),
    ]);
    command
        .env_clear()
        .env("HOME", site.dir.path())
        .envs([("MINIO_UPDATE", "off"), ("MINIO_BROWSER", "off")]);
    command.envs([
        ("MINIO_ROOT_USER", "tester"),
        ("MINIO_ROOT_PASSWORD", SECRET),
    ]);
    let minio = KillOnDrop(
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap(),
    );
    site.url = "s3://bucket/some/prefix".to_owned();
    site.set(
        "ETCD_BACKUP_ENDPOINT",
        &format!("http{}://{address}", if has_tls { "s" } else { "" }),
    );
    site.set("AWS_ACCESS_KEY_ID", "tester");
    site.set("AWS_SECRET_ACCESS_KEY", SECRET);
    wait_for("Ok", || format!("{:?}", TcpStream::connect(&address)));
    wait_for("no archive found at", || site.backup("status").unwrap_err());
    (minio, site)
}

#[test]
#[ignore = "needs MinIO"]
fn an_encrypted_archive_is_restored_over_tls() {
    let (_minio, mut site) = start_minio(true);
    fs::write(site.path("keys"), "ab".repeat(32)).unwrap();
    site.set("ETCD_BACKUP_KEY_FILE", &site.path("keys"));
    restore_before_deletion(&site, &quorate());
    site.set("ETCD_BACKUP_CA_FILE", "");
    assert_has(&site.backup("status").unwrap_err(), &["unknown authority"]);
}

#[test]
#[ignore = "needs MinIO"]
fn wrong_settings_are_logged_with_their_cause_while_the_member_serves() {
    let (_minio, mut site) = start_minio(false);
    for (url, secret, cause) in [
        ("s3://other", SECRET, "NoSuchBucket"),
        ("s3://bucket", "a-wrong-secret", "SignatureDoesNotMatch"),
        ("s3://bucket", "", "no credentials found"),
    ] {
        url.clone_into(&mut site.url);
        site.set("AWS_SECRET_ACCESS_KEY", secret);
        let member = site.member(&[]);
        let _server = member.start().unwrap();
        wait_for(cause, || member.log());
        site.ctl(&member.endpoint(), "put a b").unwrap();
        assert!(secret.is_empty() || !member.log().contains(secret));
    }
}

#[test]
#[ignore = "needs MinIO"]
fn old_objects_expire_and_a_timeline_is_deleted() {
    let (_minio, site) = start_minio(false);
    let member = site.member(&["--backup-retention=1s"]);
    let mut server = member.start().unwrap();
    wait_for("deleted expired objects", || {
        site.ctl(&member.endpoint(), "put a b").unwrap();
        member.log()
    });
    server.terminate().unwrap();
    site.backup("verify").unwrap();
    assert!(site.backup("restore out.db --to-revision 1").is_err());
    let timeline = site
        .backup("status")
        .unwrap()
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned();
    site.backup(&format!("delete --timeline {timeline} --yes"))
        .unwrap();
    assert_has(&site.backup("list").unwrap_err(), &["no archive found at"]);
}

#[test]
#[ignore = "needs MinIO"]
fn a_large_base_is_uploaded_in_parts() {
    let (_minio, site) = start_minio(false);
    let (plain, mut server) = start_member(&[]);
    put_mebibytes(&plain.endpoint(), 40);
    let hash = site.ctl(&plain.endpoint(), "endpoint hashkv").unwrap();
    server.terminate().unwrap();
    let member = site.member(&[]).with_data_dir(&plain.data_dir());
    let _server = member.start().unwrap();
    site.wait_archived(41);
    let verified = site.backup("verify").unwrap();
    let hash = hash.split(", ").nth(1).unwrap();
    assert!(verified.contains(hash), "{hash} in {verified}");
    // MinIO keeps each part in a file.
    let found = Command::new("find")
        .args([&site.path("data/bucket"), "-name", "part.3"])
        .output();
    assert!(!found.unwrap().stdout.is_empty());
}
