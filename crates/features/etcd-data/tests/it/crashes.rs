//! Tests of a crash or an error at every operation of a conversion.
use std::path::Path;

use quorate_disk::{CrashPolicy, FailureEffect, Fault, OperationKind, SimDisk};
use quorate_etcd_data::{Error, Format, defragment_etcd, drop_etcd_files, inspect, to_etcd};

use crate::recorded::{Member, dirs};

const JOURNAL: &str = "ffffffffffffffff-ffffffffffffffff.wal";

/// Returns the numbers of the operations of a run that may change the disk, and the number after the last one.
fn changing_operations(start: &SimDisk, run: impl Fn(&Member)) -> Vec<u64> {
    use OperationKind::{Exists, Len, Lock, Map, Read, ReadDir};
    let member = Member { disk: start.kill() };
    member.disk.start_trace();
    run(&member);
    let trace = member.disk.take_trace().into_iter();
    let changing =
        trace.filter(|op| !matches!(op.kind, Exists | Len | Lock | Map | Read | ReadDir));
    let numbers = changing.map(|operation| operation.index);
    numbers.chain([member.disk.operations()]).collect()
}

/// Cuts the power before each operation of a run that may change the disk, and checks each kind of result.
fn crash_everywhere(start: &SimDisk, run: impl Fn(&Member), check: impl Fn(&Member, u64)) {
    for at in test_size::sample(11, changing_operations(start, &run)) {
        let member = Member { disk: start.kill() };
        member.disk.power_off_at(at);
        run(&member);
        for policy in [
            CrashPolicy::KeepNone,
            CrashPolicy::KeepAll,
            CrashPolicy::Seeded(at),
        ] {
            let disk = member.disk.crash(&policy);
            check(&Member { disk }, at);
        }
    }
}

fn run_take_over(member: &Member) {
    let _ = member.take_over();
}

#[test]
fn crash_at_any_operation_of_a_take_over_leaves_etcd_or_a_committed_conversion() {
    let etcd = Member::recorded("killed-3.5");
    let converted = Member::recorded("killed-3.5");
    converted.take_over().unwrap();
    let old_files = etcd.files("");
    let expected = converted.content();
    crash_everywhere(&etcd.disk, run_take_over, |member, at| {
        let mut files = member.files("");
        files.remove(&format!("{JOURNAL}.tmp"));
        if !files.contains_key(JOURNAL) && files != old_files {
            assert_eq!(member.content(), expected, "operation {at}");
        }
        member.take_over().unwrap();
        assert_eq!(member.content(), expected, "operation {at}");
        let mut kept = member.files("etcd.1");
        kept.remove(&format!("{JOURNAL}.tmp"));
        assert!(kept == old_files, "operation {at}");
        assert!(member.tree("").keys().all(|path| !path.contains("staging")));
    });
}

#[test]
fn crash_at_any_operation_of_the_way_back_loses_nothing() {
    let quorate = Member::recorded("killed-3.7");
    quorate.take_over().unwrap();
    let expected = quorate.content();
    let run = |member: &Member| drop(to_etcd(&member.shared(), &dirs()));
    crash_everywhere(&quorate.disk, run, |member, at| {
        // Either command may come next.
        if at % 2 == 0 {
            let result = to_etcd(&member.shared(), &dirs());
            assert!(
                matches!(result, Ok(_) | Err(Error::NoMember { .. })),
                "{result:?}"
            );
            let format = inspect(&member.shared(), &dirs()).unwrap().format;
            assert_eq!(format, Some(Format::Etcd));
        }
        member.take_over().unwrap();
        assert_eq!(member.content(), expected, "operation {at}");
    });
}

/// Returns the disks after a process was killed at each operation of a committed conversion.
fn interrupted(etcd: &Member) -> Vec<Member> {
    let numbers = changing_operations(&etcd.disk, run_take_over).into_iter();
    let killed = numbers.map(|at| {
        let member = Member {
            disk: etcd.disk.kill(),
        };
        member.disk.power_off_at(at);
        run_take_over(&member);
        Member {
            disk: member.disk.kill(),
        }
    });
    let committed: Vec<_> = killed
        .filter(|m| m.files("").contains_key(JOURNAL))
        .collect();
    assert!(committed.len() > 10);
    test_size::sample(7, committed).collect()
}

#[test]
fn power_loss_while_the_conversion_of_a_killed_process_is_completed_loses_nothing() {
    let etcd = Member::recorded("no-keys-3.4");
    let converted = Member::recorded("no-keys-3.4");
    converted.take_over().unwrap();
    let expected = converted.files("");
    for killed in interrupted(&etcd) {
        crash_everywhere(&killed.disk, run_take_over, |member, at| {
            member.take_over().unwrap();
            assert!(
                member.files("").keys().eq(expected.keys()),
                "operation {at}"
            );
            assert!(member.files("etcd.1")["db"] == etcd.files("")["db"]);
        });
    }
}

#[test]
fn interrupted_conversion_survives_other_commands() {
    let etcd = Member::recorded("killed-3.7");
    let converted = Member::recorded("killed-3.7");
    converted.take_over().unwrap();
    for member in interrupted(&etcd) {
        let dropped = drop_etcd_files(&member.disk, &dirs());
        assert!(matches!(dropped, Err(Error::Converting(_))));
        let default_wal = quorate_etcd_data::Directories::new(Path::new("/data"), None);
        assert!(
            inspect(&member.shared(), &default_wal)
                .unwrap()
                .start
                .is_err()
        );
        // A start of etcd creates its database before it reads the log.
        if !member.files("").contains_key("db") {
            member
                .disk
                .poke(&dirs().database(Format::Etcd), Vec::new())
                .unwrap();
        }
        member.take_over().unwrap();
        assert_eq!(member.content(), converted.content());
        assert!(member.files("etcd.1")["db"] == etcd.files("")["db"]);
        assert!(!member.files("").contains_key("db"));
    }
}

#[test]
fn error_of_any_operation_is_reported_and_the_next_start_succeeds() {
    let etcd = Member::recorded("killed-3.6");
    let converted = Member::recorded("killed-3.6");
    converted.take_over().unwrap();
    let operations = converted.disk.operations();
    let expected = converted.content();
    for at in test_size::sample(17, 0..operations) {
        let member = Member {
            disk: etcd.disk.kill(),
        };
        member.disk.inject(at, Fault::Fail);
        let is_done = member.take_over().is_ok();
        let disk = member.disk.crash(&CrashPolicy::Seeded(at));
        let member = Member { disk };
        if !is_done {
            member.take_over().unwrap();
        }
        assert_eq!(member.content(), expected, "operation {at}");
    }
}

/// Lets each change of a name in a run fail with each effect, also where an open file cannot be replaced. The next start must
/// find the content of the recording.
fn fail_each_change_of_a_name(recording: &str, run: impl Fn(&Member)) {
    use OperationKind::{Remove, Rename, SyncDir};
    let converted = Member::recorded(recording);
    converted.take_over().unwrap();
    let expected = converted.content();
    for replaces_open_files in [true, false] {
        let start = Member::recorded(recording).disk;
        if !replaces_open_files {
            start.refuse_to_replace_open_files();
        }
        let intact = Member { disk: start.kill() };
        intact.disk.start_trace();
        run(&intact);
        let mut changes = intact.disk.take_trace();
        changes.retain(|operation| matches!(operation.kind, Rename | Remove | SyncDir));
        for change in test_size::sample(5, changes) {
            for effect in [FailureEffect::Half, FailureEffect::Whole] {
                let member = Member { disk: start.kill() };
                member.disk.set_failure_effect(effect);
                member.disk.inject(change.index, Fault::Fail);
                run(&member);
                member.take_over().unwrap();
                assert_eq!(member.content(), expected, "{change:?} {effect:?}");
            }
        }
    }
}

#[test]
fn failed_change_of_a_name_in_a_take_over_loses_nothing() {
    fail_each_change_of_a_name("killed-3.6", run_take_over);
}

#[test]
fn failed_change_of_a_name_in_a_defragmentation_loses_nothing() {
    fail_each_change_of_a_name("killed-3.6", |member| {
        let _ = defragment_etcd(&member.disk, &dirs());
    });
}
