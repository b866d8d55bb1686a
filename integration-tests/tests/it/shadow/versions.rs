//! The backup of a shadow restores into the etcd that it came from.

use std::path::Path;

use quorate_integration_tests::polling::wait_for;
use quorate_integration_tests::{Binary, Ctl, ServerSetup};

use super::following::get;
use super::{Pair, json, run, wait_archived};
use crate::launch::quorate;

fn wait_for_cluster_version(setup: &ServerSetup, minor: u32) {
    wait_for(&format!(r#""etcdcluster":"3.{minor}.0""#), || {
        get(setup, "/version").1
    });
}

/// Restores a snapshot with the `etcdutl` of a release.
fn restore(etcd: &Binary, file: &Path) -> ServerSetup {
    let setup = ServerSetup::new(etcd).unwrap();
    let etcdutl = etcd.path().with_file_name("etcdutl");
    Ctl::of(&etcdutl).restore(file, &setup.data_dir()).ok();
    setup
}

#[test]
fn shadow_and_its_archive_follow_the_version_of_the_source_until_a_promotion() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/archive", dir.path().display());
    let file = dir.path().join("out.db");
    let pair = Pair::with_archive(&quorate(), &url);
    run(&pair.source, "downgrade enable 3.6");
    wait_for_cluster_version(&pair.shadow, 6);
    run(&pair.source, "put /k 1");
    wait_archived(&pair.shadow, &url, pair.revision());
    for (flags, version) in [
        ("", "3.6.0"),
        (" --target-version 3.5", ""),
        (" --target-version 3.7", "3.7.0"),
    ] {
        run(
            &pair.shadow,
            &format!("backup restore --url {url} {}{flags}", file.display()),
        );
        assert_eq!(
            json(&pair.shadow, &format!("snapshot status {}", file.display()))["version"],
            version
        );
    }
    run(&pair.shadow, "shadow promote");
    wait_for_cluster_version(&pair.shadow, 7);
}

#[test]
#[ignore = "needs a real etcd and etcdutl of each release"]
fn backup_restores_into_each_etcd_which_then_upgrades() {
    let releases = [
        Binary::etcd_3_5,
        Binary::etcd_3_6,
        Binary::etcd,
        Binary::etcd_3_8,
    ]
    .map(|find| find().unwrap());
    for (minor, [etcd, next]) in (5..).zip(releases.array_windows()) {
        let dir = tempfile::tempdir().unwrap();
        let url = format!("file://{}/archive", dir.path().display());
        let file = dir.path().join("out.db");
        let pair = Pair::with_archive(etcd, &url);
        for line in ["snapshot save", &format!("backup restore --url {url}")] {
            run(&pair.shadow, &format!("{line} {}", file.display()));
            let restored = restore(etcd, &file);
            let upgraded = ServerSetup::new(next)
                .unwrap()
                .with_data_dir(&restored.data_dir());
            for (minor, setup) in (minor..).zip([&restored, &upgraded]) {
                let mut server = setup.start().unwrap();
                wait_for_cluster_version(setup, minor);
                assert_eq!(run(setup, "get /old/b"), "/old/b\n3\n");
                server.terminate().unwrap();
            }
        }
    }
}
