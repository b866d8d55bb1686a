//! Upgrades under load: of the data of each release, and one member at a time from the last release and back. `cargo xtask upgrade`
//! builds the releases and runs them.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::thread;

use quorate_integration_tests::polling::eventually;
use quorate_integration_tests::{Binary, Failure, try_ctl};

use crate::launch::quorate;
use crate::machine::lock_machine;
use crate::unusual_clusters::{Difference, Members};

/// Parts of the log lines with which a member raises an alarm or stops.
const VERDICTS: [&str; 3] = [
    "hold different states",
    "holds another state",
    "told to stop",
];

pub(crate) fn released() -> Binary {
    Binary::released().unwrap()
}

/// Puts keys through one member until `running` is closed, and returns those that were acknowledged.
fn write_keys(endpoint: &str, running: &Receiver<()>) -> Vec<String> {
    let keys = (0..).map(|n| format!("load/{endpoint}/{n}"));
    let keys = keys.take_while(|_| running.try_recv() == Err(TryRecvError::Empty));
    keys.filter(|key| try_ctl(endpoint, None, &format!("put {key} x")).is_ok())
        .collect()
}

/// Runs `steps` while clients write through all members. Afterwards each member must have all acknowledged keys.
fn under_load(members: &mut Members, steps: impl FnOnce(&mut Members)) {
    let endpoints: Vec<_> = members
        .setups
        .iter()
        .map(|setup| setup.endpoint())
        .collect();
    let acknowledged: Vec<String> = thread::scope(|scope| {
        let start_writer = |endpoint: String| {
            let (sender, running) = channel();
            (sender, scope.spawn(move || write_keys(&endpoint, &running)))
        };
        let (senders, writers): (Vec<_>, Vec<_>) = endpoints.into_iter().map(start_writer).unzip();
        steps(members);
        drop(senders);
        writers
            .into_iter()
            .flat_map(|writer| writer.join().unwrap())
            .collect()
    });
    assert!(acknowledged.len() > 20, "hardly anything was written");
    for n in 0..3 {
        let stored = members.ctl(n, "get load/ --prefix --keys-only");
        let stored: BTreeSet<_> = stored.lines().collect();
        assert!(acknowledged.iter().all(|key| stored.contains(&key[..])));
    }
}

/// Restarts one member after the other with a program. The cluster must stay healthy after each step.
fn roll(members: &mut Members, program: &Binary) {
    let before = VERDICTS.map(|text| members.count_logged(text));
    for n in 0..3 {
        members.restart(n, program);
        members.assert_healthy();
    }
    assert_eq!(VERDICTS.map(|text| members.count_logged(text)), before);
}

#[test]
#[ignore = "needs a release: cargo xtask upgrade"]
fn stored_data_opens() {
    let _machine_lock = lock_machine();
    let mut members = Members::start([&released(); 3], Difference::None);
    under_load(&mut members, |members| {
        members.assert_healthy();
        members.restart_all(&quorate());
        members.assert_healthy();
    });
}

#[test]
#[ignore = "needs the last release: cargo xtask upgrade"]
fn upgrade_and_way_back_raise_no_alarm() {
    let _machine_lock = lock_machine();
    let mut members = Members::start([&released(); 3], Difference::None);
    under_load(&mut members, |members| {
        roll(members, &quorate());
        assert_eq!(
            members.count_logged("compared states"),
            0,
            "the digests are equal"
        );
        roll(members, &released());
    });
}

#[test]
#[ignore = "needs the last release: cargo xtask upgrade"]
fn cluster_founded_by_both_releases_goes_back_without_alarm() {
    let _machine_lock = lock_machine();
    let mut members = Members::start([&quorate(), &quorate(), &released()], Difference::Names);
    under_load(&mut members, |members| roll(members, &released()));
}

#[test]
#[ignore = "needs release 0.1.0: cargo xtask upgrade"]
fn upgrade_ends_a_false_alarm_for_good() {
    let _machine_lock = lock_machine();
    for difference in [Difference::Names, Difference::MaxLearners] {
        let mut members = Members::start([&released(); 3], difference);
        if difference == Difference::MaxLearners {
            members.add_learners();
        }
        let wait_for_alarm = |members: &Members, is_wanted| {
            eventually("a change of the alarm", || {
                match members.ctl(0, "alarm list") {
                    list if list.contains("CORRUPT") == is_wanted => Ok(()),
                    list => Err(Failure::new(format!("{difference:?}: {list}"))),
                }
            });
        };
        wait_for_alarm(&members, true);
        under_load(&mut members, |members| {
            members.restart_all(&quorate());
            wait_for_alarm(members, false);
            members.assert_healthy();
        });
    }
}
