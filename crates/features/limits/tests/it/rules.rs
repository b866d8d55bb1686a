//! The rules of a file.
use quorate_core::Request;
use quorate_limits::GuardMode::Off;
use quorate_proto::etcdserverpb::{self as pb, request_op::Request as Operation};

use crate::{Member, put};

fn txn(success: &[Operation], failure: &[Operation]) -> pb::TxnRequest {
    let wrap = |all: &[Operation]| {
        Vec::from_iter(all.iter().map(|one| pb::RequestOp {
            request: Some(one.clone()),
        }))
    };
    pb::TxnRequest {
        success: wrap(success),
        failure: wrap(failure),
        compare: Vec::new(),
    }
}

#[test]
fn each_child_has_its_own_limit_which_counts_the_writes_under_way() {
    let mut member = Member::new(
        Off,
        &[
            "prefix=/*/ keys=2",
            "prefix=/free/",
            "prefix=/w/ keys=1 mode=warn",
        ],
    );
    member.put("/a/1", 1).unwrap();
    let under_way = member.admit(&Request::Put(put("/a/2", 1))).unwrap();
    member.compact();
    let refusal = member.put("/a/3", 1).unwrap_err();
    assert!(
        refusal.contains("/a/") && refusal.contains("its limit is 2"),
        "{refusal}"
    );
    for key in [
        "/a/1", "/b/1", "/b/2", "/free/1", "/free/2", "/free/3", "/w/1", "/w/2", "other",
    ] {
        member.put(key, 1).unwrap();
    }
    drop(under_way);
    member.put("/a/3", 1).unwrap();
    member.put("/a/4", 1).unwrap_err();
    member.delete("/a/1");
    assert!(
        member
            .report()
            .iter()
            .any(|row| row.prefix == "/a/" && row.reached.is_none())
    );
    member.put("/a/4", 1).unwrap();
    let warned = member
        .report()
        .into_iter()
        .find(|row| row.prefix == "/w/")
        .unwrap();
    assert!(warned.reached.is_some() && !warned.is_enforced);
}

#[test]
fn transaction_must_pass_with_each_branch_but_not_with_both() {
    let mut member = Member::new(Off, &["prefix=/a/ keys=1"]);
    let [one, two, large] = [("/a/1", 1), ("/a/2", 1), ("/b", 9_999)]
        .map(|(key, bytes)| Operation::RequestPut(put(key, bytes)));
    let nested = Operation::RequestTxn(txn(&[], &[one.clone(), two.clone()]));
    member
        .write(&Request::Txn(txn(&[large], &[nested])))
        .unwrap_err();
    member.write(&Request::Txn(txn(&[one], &[two]))).unwrap();
}

#[test]
fn caller_without_the_permission_meets_no_limit() {
    let mut member = Member::new(Off, &["prefix=/a/ keys=1"]);
    member.put("/a/1", 1).unwrap();
    member
        .limiter
        .admit(
            0,
            member.stores(),
            &Request::Put(put("/a/2", 1)),
            true,
            || false,
        )
        .unwrap();
    assert_eq!(member.limiter.figures(0)["rule-1"].refused, 0);
}

#[test]
fn prefix_far_above_its_live_bytes_can_still_delete_and_lead() {
    let mut member = Member::new(Off, &["prefix=/a/ live-bytes=100kB"]);
    member.put("/a/object", 90_000).unwrap();
    member.put("/a/leader", 400).unwrap();
    member.put("/a/new", 10_000).unwrap_err();
    member.put("/a/object", 108_000).unwrap();
    member.put("/a/object", 112_000).unwrap_err();

    member.set_rules(&["prefix=/a/ live-bytes=1kB"]);
    member.compact();
    member.put("/a/object", 108_200).unwrap();
    (0..50).for_each(|round| member.put("/a/leader", 400 + round % 2 * 60).unwrap());
    let growths = (1..50).take_while(|step| member.put("/a/object", 108_200 + 500 * step).is_ok());
    assert_eq!(growths.count(), 2);
}

#[test]
fn at_the_limit_of_history_only_leaders_and_seldom_written_keys_go_on() {
    let mut member = Member::new(Off, &["prefix= history-bytes=1MB"]);
    let objects = Vec::from_iter((0..300).map(|number| format!("/jobs/{number}")));
    for key in objects
        .iter()
        .map(String::as_str)
        .chain(["/leader", "/leases/kube-system/a"])
    {
        member.put(key, 500).unwrap();
    }
    assert_eq!(
        (0..)
            .take_while(|_| member.put("/large", 300_000).is_ok())
            .count(),
        4
    );
    let again = pb::PutRequest {
        ignore_value: true,
        ..put("/large", 0)
    };
    member.write(&Request::Put(again)).unwrap_err();
    member.delete("/large");
    objects.iter().for_each(|key| member.put(key, 600).unwrap());

    // For a minute one key is written without a pause, and then for a minute all the others are.
    let before = member.report()[0].used.history_bytes;
    for round in 0..12_000 {
        member.now_ms += 10;
        let (runaway, leader) = if round < 6_000 {
            ("/hot", "/leader")
        } else {
            (&objects[round % 300][..], "/leases/kube-system/a")
        };
        let _ = member.put(runaway, 500);
        if round % 100 == 0 {
            member.put(leader, 500).unwrap();
            member.put("compact_rev_key", 9).unwrap();
        }
    }
    let written = member.report()[0].used.history_bytes - before;
    assert!(written < 1_300_000, "{written}");
    member.put("/large", 2_000_000).unwrap_err();
    member.compact();
    (0..2).for_each(|_| member.put("/large", 2_000_000).unwrap());
    member.put("/large", 2_000_000).unwrap_err();
}

#[test]
fn children_beyond_the_bound_share_one_count() {
    let mut member = Member::new(Off, &["prefix=/*/ keys=2"]);
    let created = (0..).take_while(|child| member.put(&format!("/{child}/k"), 1).is_ok());
    assert_eq!(created.count(), 10_002);
    assert_eq!(member.report()[0].prefix, "/*/");
    member.put("/7/other", 1).unwrap();
    member.compact();
    member.put("/9999/other", 1).unwrap();
}

#[test]
fn deletion_of_all_keys_can_be_undone_but_not_again_and_again() {
    let mut member = Member::new(Off, &["prefix=/a/ live-bytes=1MB history-bytes=100kB"]);
    for is_taken in [true, true, false] {
        assert_eq!(
            (0..9).all(|number| member.put(&format!("/a/{number}"), 100_000).is_ok()),
            is_taken
        );
        member.delete("/a/");
    }
}

#[test]
fn compares_that_fail_use_up_no_rate() {
    let mut member = Member::new(Off, &["prefix=/a/ history-bytes=1"]);
    let mut contender = txn(&[Operation::RequestPut(put("/a/leader", 500))], &[]);
    let target_union = Some(pb::compare::TargetUnion::Version(0));
    contender.compare.push(pb::Compare {
        key: "/a/leader".into(),
        target_union,
        ..Default::default()
    });
    for _ in 0..100 {
        member.now_ms += 1_000;
        member.put("/a/leader", 500).unwrap();
        (0..50).for_each(|_| drop(member.write(&Request::Txn(contender.clone()))));
    }
}

#[test]
fn deletion_that_is_compacted_before_it_is_counted_makes_room() {
    let mut member = Member::new(Off, &["prefix=/a/ keys=1"]);
    member.put("/a/old", 1).unwrap();
    member.maintain();
    member.delete("/a/old");
    member.put("other", 1).unwrap();
    let compaction = quorate_proto::etcdserverpb::CompactionRequest {
        revision: member.handles.reader.current_revision(),
        physical: true,
    };
    member.write(&Request::Compaction(compaction)).unwrap();
    member.applier.flush().unwrap();
    member.put("/a/new", 1).unwrap();
    member.put("/a/more", 1).unwrap_err();
}

#[test]
fn write_waits_for_a_running_compaction_instead_of_being_refused() {
    let mut member = Member::new(Off, &["prefix=/a/ history-bytes=1MB"]);
    member.put("/a/large", 300_000).unwrap();
    // This read holds the compaction up.
    let range = quorate_proto::etcdserverpb::RangeRequest {
        key: "/a/large".into(),
        ..Default::default()
    };
    let pinned = member
        .handles
        .reader
        .pin_range(&range, quorate_mvcc::ReadLimit::NONE);
    while member.put("/a/large", 300_000).is_ok() {}
    member.compact();
    assert_eq!(member.put("/a/large", 300_000), Err("Undecided".to_owned()));
    drop(pinned);
    member.applier.flush().unwrap();
    member.put("/a/large", 300_000).unwrap();
}
