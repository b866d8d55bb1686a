//! Tests of `rollback --from-snapshot`.

use std::fs;

use quorate_integration_tests::{Binary, ServerSetup};

use super::{run_json, undo};
use crate::archive::Site;
use crate::launch::quorate;

/// Saves `a.db`, which has the revisions 3 to 5, from a member that is then stopped.
fn save(binary: &Binary) -> Site {
    let site = Site::in_directory();
    let member = ServerSetup::new(binary).unwrap();
    let _server = member.start().unwrap();
    for line in [
        "put /app/a 1",
        "put /app/b 2",
        "put /app/a 3",
        "put /other 4",
        "compaction 3",
        "snapshot save a.db",
    ] {
        site.ctl(&member.endpoint(), line).unwrap();
    }
    site
}

fn brings_a_prefix_back(from: &Binary, into: &Binary) {
    let site = save(from);
    let member = ServerSetup::new(into).unwrap();
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line);
    let all = || ctl("get --prefix /").unwrap().replace('\n', " ");
    ctl("put /app/c new").unwrap();
    ctl("put /other new").unwrap();

    let line = format!("rollback /app/ --yes --from-snapshot {}", site.path("a.db"));
    let (code, report) = run_json(&member, &line);
    assert_eq!((code, &report["revision"]), (0, &5.into()), "{report}");
    assert_eq!(all(), "/app/a 3 /app/b 2 /other new ");
    undo(&report);
    assert_eq!(all(), "/app/c new /other new ");

    let text = ctl("rollback /app/ --yes --from-snapshot a.db --to-revision 3").unwrap();
    let heading = "a.db is at revision 5, with history since revision 3\nRollback to revision 3, from the snapshot:";
    assert!(text.starts_with(heading), "{text}");
    assert_eq!(all(), "/app/a 1 /app/b 2 /other new ");
}

#[test]
fn a_prefix_comes_back_from_a_snapshot_of_another_cluster() {
    let quorate = quorate();
    brings_a_prefix_back(&quorate, &quorate);
}

#[test]
#[ignore = "needs a real etcd"]
fn a_prefix_comes_back_from_a_snapshot_of_etcd_and_into_etcd() {
    let quorate = quorate();
    let etcd = Binary::etcd().unwrap();
    brings_a_prefix_back(&etcd, &quorate);
    brings_a_prefix_back(&quorate, &etcd);
}

#[test]
fn damaged_files_and_contradicting_flags_are_refused() {
    let quorate = quorate();
    let site = save(&quorate);
    let member = ServerSetup::new(&quorate).unwrap();
    let _server = member.start().unwrap();
    let ctl = |line: &str| site.ctl(&member.endpoint(), line);
    ctl("put /app/c new").unwrap();
    let mut bytes = fs::read(site.path("a.db")).unwrap();
    fs::write(site.path("bare.db"), &bytes[..bytes.len() - 32]).unwrap();
    let key = bytes.windows(6).position(|key| key == b"/app/b").unwrap();
    bytes[key + 5] = b'x';
    fs::write(site.path("changed.db"), bytes).unwrap();
    for (flags, error) in [
        ("changed.db", "its sha256 does not match"),
        ("bare.db", "has no integrity hash"),
        ("missing.db", "no such file"),
        (".", "not a regular file"),
        ("a.db --to-revision 2", "only 3 to 5"),
        ("a.db --to-revision 6", "only 3 to 5"),
        ("a.db --to-time 1m~ago", "or --to-time, not both"),
        ("a.db --until-revision 5", "or --until-revision, not both"),
        ("a.db --timeline 1", "or --timeline, not both"),
        ("a.db --backup-url file:///a", "or --backup-url, not both"),
    ] {
        let text = ctl(&format!("rollback /app/ --yes --from-snapshot {flags}")).unwrap_err();
        assert!(text.contains(error), "{flags}: {text}");
    }
    assert_eq!(ctl("get --prefix /").unwrap(), "/app/c\nnew\n");
}
