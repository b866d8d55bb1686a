//! Power cuts under real file systems.

use std::sync::atomic::AtomicBool;

use quorate_integration_tests::cluster::{FileSystem, PowerOptions, PowerReport, cut_power};
use quorate_integration_tests::skip;

use crate::launch::quorate;
use crate::machine::lock_machine;

/// Returns the options of one member, or `None` if this machine cannot cut the power of the file system.
fn one_member(file_system: FileSystem, cuts: u64) -> Option<PowerOptions> {
    if let Err(failure) = file_system.check_requirements() {
        skip(&format!("the power cuts: {failure}")).unwrap();
        return None;
    }
    Some(PowerOptions {
        binary: quorate(),
        cuts,
        file_system,
        members: 1,
        has_wal_volume: false,
        args: vec!["ETCD_MEMORY_LIMIT=64MiB".to_owned()],
        is_control: false,
        seed: 1,
        keep_in: None,
    })
}

fn run(options: &PowerOptions) -> PowerReport {
    cut_power(options, &AtomicBool::new(false)).unwrap()
}

#[track_caller]
fn assert_clean(report: &PowerReport, cuts: u64) {
    assert_eq!(report.failure, None);
    assert_eq!(report.cuts, cuts);
    assert!(report.acknowledged > 0, "{report:?}");
}

#[test]
fn acknowledged_writes_survive_power_cuts_on_xfs() {
    let _machine_lock = lock_machine();
    let Some(options) = one_member(FileSystem::Xfs, 4) else {
        return;
    };
    assert_clean(&run(&options), 4);
}

#[test]
fn three_members_with_wal_volumes_survive_a_power_cut_of_all() {
    let _machine_lock = lock_machine();
    let Some(mut options) = one_member(FileSystem::Ext4Ordered, 3) else {
        return;
    };
    options.members = 3;
    options.has_wal_volume = true;
    let report = run(&options);
    assert_clean(&report, 3);
    let kinds = report.kinds;
    assert!(
        kinds.contains_key("victims: all members at once"),
        "{kinds:?}"
    );
}

/// Proves that the disk loses unflushed data, and that the checks notice it.
#[test]
fn power_cut_loses_acknowledged_writes_without_fsync() {
    let _machine_lock = lock_machine();
    let Some(mut options) = one_member(FileSystem::Ext4Ordered, 3) else {
        return;
    };
    options.is_control = true;
    // A cut may also leave files with which the member does not start.
    let is_lost = (1..=5).any(|seed| {
        options.seed = seed;
        let report = run(&options);
        println!("{report:?}");
        report.has_lost_writes()
    });
    assert!(is_lost);
}
