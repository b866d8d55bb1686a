//! Canaries: each check of a drawn run must find a fault that is planted for it.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::symlink;

use super::site::Site;
use super::{Programs, Settings, health, procedures};
use crate::binary::Binary;

#[test]
fn checks_find_a_client_that_lies_too_much_memory_and_a_panic() {
    let dir = tempfile::tempdir().unwrap();
    let server = dir.path().join("server");
    let real = Binary::quorate().unwrap();
    symlink(real.path(), &server).unwrap();
    // Each of its commands succeeds, and does nothing.
    symlink("/bin/true", dir.path().join("quoratectl")).unwrap();
    let programs = Programs {
        tested: Binary::at(&server).unwrap(),
        others: Vec::new(),
        has_proxies: false,
    };
    let mut settings = Settings::everything(&programs);
    (settings.has_tls, settings.has_auth) = (false, false);
    let mut site = Site::start(&settings, 1).unwrap();

    procedures::undo(&mut site).unwrap();
    site.stop(&[0]).unwrap();
    health::check_doctor(&mut site).unwrap();
    site.settings.memory_limit_mib = Some(1);
    let log = OpenOptions::new()
        .append(true)
        .open(site.cluster.member(0).log_path());
    writeln!(log.unwrap(), "thread 'main' panicked at a place").unwrap();
    health::check_logs(&mut site);

    let mut checks = Vec::from_iter(site.findings.iter().map(|finding| finding.check));
    checks.dedup();
    assert_eq!(checks, ["undo", "doctor", "panic", "memory"]);
}
