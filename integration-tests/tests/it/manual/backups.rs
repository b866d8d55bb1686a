//! The pages on snapshots, the continuous backup and undo.

use super::page::blocks;
use super::site::{Site, free_url};
use crate::assertions::assert_has;
use crate::machine::share_machine;

#[test]
fn snapshots_are_taken_scheduled_and_checked() {
    let _turn = share_machine();
    let [save, scheduled, status, restore, list] =
        blocks(include_str!("../../../../docs/operate/backups.md"));
    let mut site = Site::start(3);
    site.run(&save);
    site.set("BACKUP_DIR", "backups");
    site.sh("mkdir backups; touch -d '8 days ago' backups/old.db; touch -d '6 days ago' backups/recent.db");
    site.run(&scheduled);
    site.sh("test ! -e backups/old.db; test -e backups/recent.db; test -s backups/*Z.db");
    assert_has(&site.run(&status), &["TOTAL KEYS"]);
    site.set("TEST_CLIENT_URL", &free_url());
    site.set("TEST_PEER_URL", &free_url());
    let mut restored = site.spawn("quorate", &restore, "restored.log");
    restored.wait_ready().unwrap();
    assert_has(&site.run(&list), &["/app/config"]);
}

#[test]
fn continuous_backup_is_enabled_checked_and_encrypted() {
    let _turn = share_machine();
    let [enable, status, verify, make_key, encrypt] = blocks(include_str!(
        "../../../../docs/operate/continuous-backup.md"
    ));
    let mut site = Site::start(1);
    site.serve_all(&enable);
    site.wait_for("newest entry: revision 2", &status);
    site.run(&verify);
    site.run(&make_key);
    assert!(site.try_run(&make_key).is_err(), "the key was overwritten");
    site.serve_all(&encrypt);
    site.set("ETCD_BACKUP_KEY_FILE", "backup.keys");
    let status = "quoratectl backup status --url $BACKUP_URL".into();
    site.wait_for("needs key", &status);
}

#[test]
fn changes_are_undone() {
    let _turn = share_machine();
    let [find, preview, roll_back, from_snapshot] =
        blocks(include_str!("../../../../docs/operate/undo.md"));
    let mut site = Site::start(1);
    site.sh("quoratectl put /app/a 1; quoratectl put /app/b 1; quoratectl snapshot save backup.db");
    let read = "quoratectl get --prefix /app/";
    let before = site.sh(read);
    site.note_time();
    site.sh("quoratectl del /app/a; quoratectl put /app/b 2; quoratectl put /app/c 2");
    assert_has(&site.run(&find), &["deleted /app/a", "created /app/c"]);
    assert_has(&site.run(&preview), &["to revision 4"]);
    assert_ne!(site.sh(read), before);
    site.set("REVISION", "4");
    site.run(&roll_back);
    assert_eq!(site.sh(read), before);
    site.sh("quoratectl del /app/a");
    site.run(&from_snapshot);
    assert_eq!(site.sh(read), before);
}
