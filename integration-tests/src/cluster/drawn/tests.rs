//! Canaries of the checks that a sound server never fails, and whose faults can be planted from outside.

use std::fs::OpenOptions;
use std::io::Write as _;
use std::os::unix::fs::symlink;

use rustix::process::Signal;

use super::site::Site;
use super::{Programs, Settings, health, procedures};
use crate::binary::Binary;

#[test]
fn checks_find_a_client_that_lies_too_much_memory_a_panic_and_a_crash() {
    let dir = tempfile::tempdir().unwrap();
    let server = dir.path().join("server");
    let real = Binary::quorate().unwrap();
    symlink(real.path(), &server).unwrap();
    // Each of its commands succeeds, and does nothing.
    symlink("/bin/true", dir.path().join("quoratectl")).unwrap();
    let programs = Programs {
        tested: Binary::at(&server).unwrap(),
        others: [None, None],
        has_proxies: false,
    };
    let mut settings = Settings::everything(&programs);
    settings.has_tls = false;
    settings.has_auth = false;
    let mut site = Site::start(&settings, 1, Default::default()).unwrap();

    procedures::undo(&mut site).unwrap();
    site.stop(&[0]).unwrap();
    health::check_doctor(&mut site).unwrap();
    site.cluster.member_mut(1).signal(Signal::ABORT).unwrap();
    let has_crashed = |site: &Site| site.cluster.member(1).crash.is_some();
    site.wait_until("the member ends", has_crashed).unwrap();
    site.settings.memory_limit_mib = Some(1);
    let log = OpenOptions::new()
        .append(true)
        .open(site.cluster.member(0).log_path());
    writeln!(log.unwrap(), r#"{{"level":"panic","msg":"planted"}}"#).unwrap();
    health::check_logs(&mut site);

    let checks = Vec::from_iter(site.findings.iter().map(|finding| finding.check));
    assert_eq!(
        checks,
        [
            "undo", "doctor", "panic", "memory", "panic", "memory", "memory"
        ]
    );
}
