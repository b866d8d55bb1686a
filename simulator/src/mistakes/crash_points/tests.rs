//! Scripts that reach every plan of a start. Each runs again with a power loss at each write of its starts.
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::MemberChange;
use quorate_disk::{Disk, SimDisk, replace_atomic};
use quorate_etcd_data::{Directories, to_etcd};
use quorate_node::start::{FirstState, LastFailure, plans};
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_shadow::Promotion;

use crate::Trace;
use crate::mistakes::host::{Host, Process};
use crate::mistakes::operator::damage_database;
use crate::mistakes::{CheckResult, Run};
use crate::node::DATA_DIR;

type Script = fn(&mut Run) -> CheckResult;

const SCRIPTS: [(&str, Script); 11] = [
    ("bootstrap", |_| Ok(())),
    ("full disk", |run| {
        run.fail(3, LastFailure::FullDisk, "the disk is full")
    }),
    ("repair", |run| {
        damage_database(&stop(run, 3).machine.disk);
        Ok(())
    }),
    ("no source", give_up_repair),
    ("rejoin", rejoin),
    ("join", |run| replace(run, true)),
    ("enrol", |run| replace(run, false)),
    ("survivor", survive),
    ("take-over", take_over),
    ("restore", restore),
    ("shadow", shadow),
];

#[test]
fn scripts_reach_every_plan() {
    let reached = Vec::from_iter(
        SCRIPTS
            .iter()
            .flat_map(|script| play(script, None).crash_points.plans),
    );
    let missed = plans().filter(|plan| {
        !reached
            .iter()
            .any(|other| discriminant(other) == discriminant(plan))
    });
    assert_eq!(Vec::from_iter(missed), []);
}

#[test]
fn starts_survive_a_crash_at_some_writes() {
    crash_at_every(13);
}

#[test]
fn starts_survive_a_crash_at_each_write() {
    crash_at_every(test_size::pick(97, 1));
}

fn crash_at_every(stride: usize) {
    let mut done = Vec::new();
    for script in &SCRIPTS {
        for (step, kind) in play(script, None)
            .crash_points
            .steps
            .into_iter()
            .enumerate()
        {
            if !done.contains(&kind) {
                for operation in kind.2.iter().rev().step_by(stride) {
                    play(script, Some((step, *operation)));
                }
                done.push(kind);
            }
        }
    }
    println!(
        "{} steps have {} crash points",
        done.len(),
        done.iter().map(|kind| kind.2.len()).sum::<usize>()
    );
}

/// Runs a script on three members with some writes. They must end as one cluster that has all those writes.
fn play((name, script): &(&str, Script), crash: Option<(usize, u64)>) -> Run {
    let mut run = Run::new(0, Trace::Tail(Default::default(), 25));
    run.has_handshakes = true;
    run.is_upgraded = false;
    run.is_scripted = true;
    run.crash_points.is_enabled = true;
    run.crash_points.crash = crash;
    run.hosts.retain(|number, _| *number <= 3);
    for host in run.hosts.values_mut() {
        host.settings.initial = vec![1, 2, 3];
        host.settings.rejoins = true;
        host.settings.follows = false;
        host.room_percent = None;
    }
    let mut steps = || {
        (0..10).try_for_each(|_| run.converge())?;
        run.wait(60)?;
        let before = keys(&run, 1);
        run.take_backup(1);
        run.mistakes = 1;
        script(&mut run)?;
        // The operator may follow printed advice, but replaces no member.
        let begun_ms = run.now_ms;
        run.converge()?;
        run.wait(3)?;
        CheckResult::Ok(
            run.now_ms < begun_ms + 30_000
                && run
                    .numbers()
                    .iter()
                    .all(|number| keys(&run, *number).is_superset(&before)),
        )
    };
    let result = steps();
    assert!(
        matches!(result, Ok(true)),
        "{name}, crash {crash:?}: {result:?}\n{}",
        run.trace.lines().join("\n")
    );
    run
}

/// Returns the encoded keys of a member, with their values and revisions.
fn keys(run: &Run, number: u64) -> BTreeSet<Bytes> {
    let all = RangeRequest {
        key: "\0".into(),
        range_end: "\0".into(),
        ..RangeRequest::default()
    };
    let reader = run.hosts[&number].member().unwrap().stores().kv.reader();
    BTreeSet::from_iter(reader.range(&all).unwrap().kvs)
}

fn stop(run: &mut Run, number: u64) -> &mut Host {
    let host = run.host(number);
    host.end(None, 0);
    host
}

fn wipe(run: &mut Run, number: u64) -> &mut Host {
    stop(run, number);
    run.swap_volume(number, SimDisk::new(number));
    run.host(number)
}

fn give_up_repair(run: &mut Run) -> CheckResult {
    damage_database(&stop(run, 3).machine.disk);
    run.isolated.insert(3);
    run.wait(30)?;
    run.isolated.clear();
    Ok(())
}

fn rejoin(run: &mut Run) -> CheckResult {
    run.fail(3, LastFailure::OtherHistory, "it has met another history")
}

/// Removes a member. The operator adds its successor, or that adds itself.
fn replace(run: &mut Run, is_added: bool) -> CheckResult {
    let id = run.hosts[&3].machine.member_id;
    stop(run, 3).settings.rejoins = false;
    run.wait(30)?;
    run.fail(3, LastFailure::Removed, "it is removed")?;
    run.wait(4)?;
    wipe(run, 3).process = Process::Down { until_ms: u64::MAX };
    run.wait(80)?;
    assert!(run.change(1, MemberChange::Remove { id })?.is_some());
    assert!(!is_added || run.add_learner(1, 3)?.is_some());
    let settings = &mut stop(run, 3).settings;
    settings.joins = is_added;
    settings.rejoins = !is_added;
    settings.follows = !is_added;
    Ok(())
}

/// Lets the first member go on alone while the others accept a write, which they then have to set aside.
fn survive(run: &mut Run) -> CheckResult {
    stop(run, 1).settings.survivor = Some("m1".to_owned());
    run.isolated.insert(1);
    run.wait(80)?;
    assert!(run.write(1)? && run.write(2)?);
    for number in [2, 3] {
        stop(run, number).process = Process::Down { until_ms: u64::MAX };
    }
    run.isolated.clear();
    stop(run, 2);
    run.wait(10)?;
    run.hosts.remove(&3);
    Ok(())
}

fn take_over(run: &mut Run) -> CheckResult {
    let disk: Arc<dyn Disk> = Arc::new(stop(run, 3).machine.disk.clone());
    to_etcd(&disk, &Directories::new(Path::new(DATA_DIR), None)).unwrap();
    Ok(())
}

fn restore(run: &mut Run) -> CheckResult {
    for number in run.numbers() {
        wipe(run, number).settings.first_state = FirstState::Archive;
    }
    run.host(1).process = Process::Down {
        until_ms: run.now_ms + 500,
    };
    Ok(())
}

/// Copies the backup into a shadow, and promotes that by force.
fn shadow(run: &mut Run) -> CheckResult {
    run.hosts.retain(|number, _| *number == 1);
    let settings = &mut wipe(run, 1).settings;
    settings.initial = vec![1];
    settings.shadows = true;
    run.wait(90)?;
    let host = stop(run, 1);
    let mut record = host.data_dir().read(false).unwrap().shadow.record.unwrap();
    let revision = record.origin.revision;
    record.promotion = Some(Promotion {
        revision,
        needs_bump: true,
    });
    replace_atomic(
        &host.machine.disk,
        &Path::new(DATA_DIR).join("member/shadow.json"),
        &serde_json::to_vec(&record).unwrap(),
    )
    .unwrap();
    run.converge()?;
    let raised = run.hosts[&1]
        .member()
        .unwrap()
        .stores()
        .kv
        .current_revision()
        - revision;
    assert_eq!(raised / 1_000_000_000, 1, "the revision is raised once");
    Ok(())
}
