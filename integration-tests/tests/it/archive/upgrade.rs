//! Tests of an archive that an earlier release has begun. `cargo xtask upgrade` builds that release and runs them.

use std::fs;

use quorate_integration_tests::{Binary, ServerSetup};

use super::{FAST, Site};
use crate::launch::quorate;
use crate::upgrade::released;

/// Returns true if the archive notes that a base was read back.
fn has_verified_base(site: &Site) -> bool {
    let mut notes = fs::read_dir(site.files("bases")[0].parent().unwrap()).unwrap();
    notes.any(|note| note.unwrap().path().extension() == Some("verified".as_ref()))
}

#[test]
#[ignore = "needs a release: cargo xtask upgrade"]
fn stored_archive_is_continued() {
    continue_archive(&[released(), quorate(), quorate(), quorate()]);
}

#[test]
#[ignore = "needs the last release: cargo xtask upgrade"]
fn archive_is_continued_on_the_way_back() {
    continue_archive(&[released(), quorate(), released(), quorate()]);
}

/// Lets each program in turn write one key to the same directory and archive. Then restores three moments.
fn continue_archive(programs: &[Binary; 4]) {
    let site = Site::in_directory();
    let current = quorate();
    let url = format!("--backup-url={}", site.url);
    let data_dir = site.dir.path().join("data");
    let mut is_first_base_verified = None;
    for (revision, binary) in (2..).zip(programs) {
        let setup = ServerSetup::new(binary).unwrap().with_data_dir(&data_dir);
        let member = setup.with_args(&[&url, FAST]);
        let mut server = member.start().unwrap();
        site.wait_archived(revision - 1);
        site.ctl(&member.endpoint(), &format!("put /{revision} x"))
            .unwrap();
        site.wait_archived(revision);
        server.terminate().unwrap();
        is_first_base_verified.get_or_insert_with(|| has_verified_base(&site));
    }
    // Releases before 0.1.3 do not read their base back, so the first upgrade stores another one.
    let bases = if is_first_base_verified == Some(true) {
        1
    } else {
        2
    };
    assert_eq!(site.files("bases").len(), bases);
    site.backup("verify").unwrap();
    for (moment, count) in [("--to-revision 2", 1), ("--to-revision 4", 3), ("", 4)] {
        let (restored, _server) = site.start_restored(&current, moment);
        let keys = site.keys(&restored.endpoint());
        assert_eq!(keys.as_array().unwrap().len(), count, "{moment}");
    }
}
