//! Tests of a member whose log has a volume of its own.

use std::fs;

use super::site::Site;
use crate::assertions::assert_has;

/// Returns a sole member that has put `real` and is stopped, and its flags.
fn stopped_member() -> (Site, [String; 2]) {
    let mut site = Site::new();
    let flags = [
        format!("--initial-cluster=m0={}", site.peer_url(0)),
        format!("--wal-dir={}", site.shelf("log").display()),
    ];
    site.serve(&[0], &flags.each_ref().map(String::as_str));
    site.put(0, "real");
    site.save_backup(0);
    site.server(0).terminate().unwrap();
    (site, flags)
}

#[test]
fn database_that_returns_to_the_log_of_an_interim_cluster_is_kept_as_it_is() {
    let (mut site, flags) = stopped_member();
    let flags = flags.each_ref().map(String::as_str);
    site.take_volumes(&[0], "real");
    fs::rename(site.shelf("log"), site.shelf("real-log")).unwrap();
    site.serve(&[0], &flags);
    (0..5).for_each(|_| site.put(0, "interim"));
    site.kill(&[0]);
    site.return_volumes(&[0], "real");
    site.start(&[0], &flags);
    assert_has(
        &site.wait_exit(0).1,
        &["has a different lineage than the database"],
    );

    fs::remove_dir_all(site.shelf("log")).unwrap();
    fs::rename(site.shelf("real-log"), site.shelf("log")).unwrap();
    site.serve(&[0], &flags);
    site.expect_key(&[0], "real");
    assert_eq!(site.ctl(0, "get interim"), "exit 0");
}

#[test]
fn old_log_is_not_applied_to_a_restored_database() {
    let (mut site, flags) = stopped_member();
    site.take_volumes(&[0], "old");
    let backup = site.shelf("backup.db");
    let dir = site.data_dir(0);
    let restore = format!(
        "snapshot restore {} --name m0 --data-dir {} {} --initial-advertise-peer-urls {}",
        backup.display(),
        dir.display(),
        flags[0],
        site.peer_url(0)
    );
    site.ctl_ok(0, &restore);
    site.start(&[0], &flags.each_ref().map(String::as_str));
    assert_has(
        &site.wait_exit(0).1,
        &["has a different lineage than the database"],
    );
}
