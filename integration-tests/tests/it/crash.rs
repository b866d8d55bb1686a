//! Tests that kill the server at random times.

use quorate_integration_tests::{Binary, CrashOptions, crash_loop};

use crate::launch::quorate;

#[test]
fn acknowledged_writes_survive_thirty_kills() {
    let options = CrashOptions::new(quorate(), 30, 1);
    let report = crash_loop(&options).unwrap();
    assert_eq!(report.loops, 30);
    assert!(
        report.acknowledged > 30,
        "hardly anything was written: {report:?}"
    );
}

/// Checks the crash loop itself with a real etcd.
#[test]
#[ignore = "needs a real etcd"]
fn crash_loop_passes_with_real_etcd() {
    let etcd = Binary::etcd().unwrap();
    let report = crash_loop(&CrashOptions::new(etcd, 8, 2)).unwrap();
    println!("{report:?}");
    assert!(report.acknowledged > 8);
}
