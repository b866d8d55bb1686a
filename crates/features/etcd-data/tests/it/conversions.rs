//! Tests of the results of conversions, and of the directories that are rejected.
use std::path::Path;

use quorate_backend::Table;
use quorate_core::{ClusterMember, has_new_history, mark_new_history};
use quorate_disk::{Disk as _, OpenMode};
use quorate_etcd_data::{
    Error, Format, NewCluster, StartAction, drop_etcd_files, inspect, kept_files, take_over,
    to_etcd,
};
use quorate_snap::ImageHash;
use quorate_wal::{Batch, Entry, Wal};

use crate::recorded::{Member, archive, dirs, options};

const RECORDED: [&str; 8] = [
    "killed-3.4",
    "killed-3.5",
    "killed-3.6",
    "killed-3.7",
    "restored-3.4",
    "restored-3.7",
    "downgraded-3.6",
    "no-keys-3.4",
];

/// Returns the error of a take-over, which must be that of an inspection too, and must change nothing.
fn rejection(member: &Member) -> Error {
    let before = member.tree("");
    let error = member.take_over().unwrap_err();
    let predicted = inspect(&member.shared(), &dirs())
        .unwrap()
        .start
        .unwrap_err();
    assert_eq!(
        std::mem::discriminant(&error),
        std::mem::discriminant(&predicted)
    );
    assert!(member.tree("") == before, "{error}");
    error
}

fn path_ending(member: &Member, dir: &str, suffix: &str) -> std::path::PathBuf {
    let name = member
        .tree(dir)
        .into_keys()
        .rfind(|name| name.ends_with(suffix));
    Path::new(dir).join(name.unwrap())
}

#[test]
fn member_keeps_the_ids_and_the_members_that_etcd_reports() {
    for name in RECORDED {
        let member = Member::recorded(name);
        let expected = String::from_utf8(archive(name).remove("expected").unwrap()).unwrap();
        let old_files = member.files("");
        let old_tree = member.tree("");
        let before = inspect(&member.shared(), &dirs()).unwrap();
        assert!(
            matches!(before.start, Ok(StartAction::TakeOver { .. })),
            "{name}: {before:?}"
        );
        assert!(member.tree("") == old_tree);

        let state = member.take_over().unwrap().unwrap().state;
        assert!(expected.contains(&format!("\"ClusterID\" : {}\n", state.identity.cluster_id)));
        assert!(expected.contains(&format!("\"MemberID\" : {}\n", state.identity.member_id)));
        let ids: Vec<u64> = state.members.iter().map(|member| member.id).collect();
        let applied_ids = [state.identity.member_id].repeat(usize::from(state.applied_index > 0));
        assert_eq!(ids, applied_ids, "{name}");
        if name.starts_with("killed") {
            assert!(
                state.applied_index < state.last_index,
                "{name} has no entry to apply"
            );
            assert_eq!(state.members[0].name, "default");
            let rows = member.content().rows;
            let removed = rows.iter().filter(|row| row.0 == Table::MembersRemoved);
            assert_eq!(removed.count(), 2, "{name}");
        }
        let is_new_history = has_new_history(&member.disk, Path::new("/data")).unwrap();
        assert_eq!(is_new_history, name.starts_with("restored"), "{name}");
        assert!(member.files("etcd.1") == old_files);

        let new_tree = member.tree("");
        let after = inspect(&member.shared(), &dirs()).unwrap();
        assert_eq!(after.start.unwrap(), StartAction::Restart);
        assert_eq!(
            (&before.state, &after.state),
            (&Some(state.clone()), &Some(state))
        );
        assert!(member.take_over().unwrap().is_none() && member.tree("") == new_tree);
    }
}

#[test]
fn way_back_and_second_take_over_give_the_same_member() {
    for name in RECORDED {
        let member = Member::recorded(name);
        let state = member.take_over().unwrap().unwrap().state;
        let content = member.content();
        let quorate_files = member.files("");
        assert_eq!(to_etcd(&member.shared(), &dirs()).unwrap(), state);
        assert!(member.files("quorate.2") == quorate_files);
        let again = to_etcd(&member.shared(), &dirs());
        assert!(matches!(again, Err(Error::NoMember { .. })));
        assert_eq!(member.take_over().unwrap().unwrap().state, state, "{name}");
        assert_eq!(member.content(), content, "{name}");

        let dropped = drop_etcd_files(&member.disk, &dirs()).unwrap();
        let names: Vec<_> = dropped
            .iter()
            .map(|files| files.path.file_name().unwrap())
            .collect();
        assert_eq!(names, ["etcd.1", "etcd.3", "etcd.1", "etcd.3"]);
        let kept = kept_files(&member.disk, &dirs()).unwrap();
        assert!(kept.len() == 2 && kept.iter().all(|files| files.format == Format::Quorate));
        assert_eq!(member.content(), content);
    }
}

#[test]
fn leftovers_of_etcd_are_moved_and_files_of_the_operator_stay() {
    let member = Member::recorded("killed-3.7");
    let leftovers = ["db.tmp.123", "tmp456", "0000000000ffffff.snap.db"];
    let copies = [
        "backup.snap",
        "before-upgrade.snap.db",
        "db.bak",
        "quorate.db.bak",
        "tmp-backup",
    ];
    let subdirectories = ["/wal/tmp", "/wal/tmp1"].map(Path::new);
    for dir in subdirectories {
        member.disk.create_dir_all(dir).unwrap();
    }
    for name in leftovers.iter().chain(&copies) {
        let path = Path::new("/data/member/snap").join(name);
        member.disk.poke(&path, b"partial".to_vec()).unwrap();
    }
    member.take_over().unwrap().unwrap();
    let names: Vec<_> = member
        .files("")
        .into_keys()
        .filter(|n| !n.ends_with(".wal") && n != "quorate.db")
        .collect();
    assert_eq!(names, copies);
    for dir in subdirectories {
        assert!(member.disk.exists(dir).unwrap());
    }
}

#[test]
fn damaged_files_are_rejected_with_their_name() {
    for (dir, suffix, offset) in [
        ("/wal", ".wal", 100),
        ("/data/member/snap", ".snap", 100),
        ("/data/member/snap", "db", 0),
    ] {
        let member = Member::recorded("killed-3.5");
        let path = path_ending(&member, dir, suffix);
        let mut bytes = member.disk.peek(&path).unwrap();
        match offset {
            0 => bytes.truncate(10_000),
            _ => bytes[offset] ^= 1,
        }
        member.disk.poke(&path, bytes).unwrap();
        let text = rejection(&member).to_string();
        assert!(
            text.starts_with(path.to_str().unwrap()) && text.contains("byte"),
            "{text}"
        );
    }
}

#[test]
fn database_of_another_cluster_is_rejected() {
    let member = Member::recorded("restored-3.7");
    let other = archive("killed-3.7").remove("member/snap/db").unwrap();
    member
        .disk
        .poke(&dirs().database(Format::Etcd), other)
        .unwrap();
    assert!(matches!(rejection(&member), Error::ForeignDatabase { .. }));
}

#[test]
fn running_members_are_not_converted() {
    let member = Member::recorded("killed-3.7");
    let lock = |path: &Path| {
        let file = member.disk.open(path, OpenMode::Read).unwrap();
        assert!(file.try_lock().unwrap());
        file
    };
    let etcd = lock(&dirs().database(Format::Etcd));
    assert!(matches!(rejection(&member), Error::InUse(_)));
    drop(etcd);
    member.take_over().unwrap();
    let _quorate = lock(Path::new("/data/member/lock"));
    assert!(matches!(
        to_etcd(&member.shared(), &dirs()),
        Err(Error::InUse(_))
    ));
    assert_eq!(drop_etcd_files(&member.disk, &dirs()).unwrap().len(), 2);
}

#[test]
fn missing_space_is_reported_before_anything_is_written_and_the_reported_space_suffices() {
    let member = Member::recorded("killed-3.7");
    member.disk.set_capacity(Some(1 << 20));
    assert!(
        member
            .disk
            .free_space(Path::new("/"))
            .unwrap()
            .unwrap()
            .bytes
            > 0
    );
    member.disk.start_trace();
    let Error::NoSpace {
        needed_bytes,
        free_bytes,
        ..
    } = rejection(&member)
    else {
        panic!("another error");
    };
    let writes =
        |operation: &quorate_disk::Operation| operation.path.ends_with("staging/quorate.db");
    assert!(!member.disk.take_trace().iter().any(writes));
    member
        .disk
        .set_capacity(Some((1 << 20) + needed_bytes - free_bytes));
    member.take_over().unwrap().unwrap();
    let before = member.tree("");
    assert!(matches!(
        to_etcd(&member.shared(), &dirs()),
        Err(Error::NoSpace { .. })
    ));
    assert!(member.tree("") == before);
}

#[test]
fn keys_of_the_v2_api_are_dropped_only_on_request() {
    let member = Member::recorded("v2-keys-3.5");
    assert!(matches!(rejection(&member), Error::V2Keys { count: 5 }));
    let mut options = options();
    options.drop_v2_keys = true;
    let taken = take_over(&member.shared(), &dirs(), &options, &mut |_| {}, &|_, _| {
        Ok(())
    });
    assert_eq!(taken.unwrap().unwrap().v2_keys, 5);
}

#[test]
fn database_without_a_log_becomes_a_new_cluster_only_if_it_is_a_backup_or_on_request() {
    for (is_backup, is_forced) in [(false, false), (true, false), (false, true)] {
        let member = Member::recorded("killed-3.7");
        let mut options = options();
        options.new_cluster = Some(NewCluster {
            member: ClusterMember {
                id: 7,
                ..ClusterMember::default()
            },
            is_forced,
        });
        let run = || {
            take_over(&member.shared(), &dirs(), &options, &mut |_| {}, &|_, _| {
                Ok(())
            })
        };
        member
            .disk
            .remove_file(&path_ending(&member, "/wal", ".wal"))
            .unwrap();
        assert!(matches!(run(), Err(Error::LogMissing { .. })));
        member
            .disk
            .remove_file(&path_ending(&member, "/data/member/snap", ".snap"))
            .unwrap();
        if is_backup {
            let mut bytes = member.files("").remove("db").unwrap();
            bytes.extend(ImageHash::of(&bytes));
            member
                .disk
                .poke(&dirs().database(Format::Etcd), bytes)
                .unwrap();
            let start = inspect(&member.shared(), &dirs()).unwrap().start;
            assert_eq!(start.unwrap(), StartAction::RestoreBackup);
        } else if !is_forced {
            assert!(matches!(run(), Err(Error::LogMissing { .. })));
            continue;
        }
        let taken = run().unwrap().unwrap();
        assert!(taken.is_new_cluster && taken.state.revision > 30);
        let content = member.content();
        assert_eq!((content.identity.member_id, content.applied), (7, (1, 1)));
        let members = content
            .rows
            .iter()
            .filter(|row| row.0.name().starts_with("members"));
        assert_eq!(members.map(|row| &row.1[..]).collect::<Vec<_>>(), [b"7"]);
    }
}

#[test]
fn backup_copied_into_a_directory_of_quorate_is_not_ignored() {
    let member = Member::recorded("killed-3.7");
    let database = member.files("").remove("db").unwrap();
    member.take_over().unwrap();
    member
        .disk
        .poke(&dirs().database(Format::Etcd), database)
        .unwrap();
    assert!(matches!(rejection(&member), Error::BothFormats { .. }));
}

#[test]
fn way_back_to_3_7_needs_the_entries_of_older_versions_applied() {
    let member = Member::recorded("no-keys-3.4");
    let state = member.take_over().unwrap().unwrap().state;
    let (mut wal, _) = Wal::open(member.shared(), Path::new("/wal"), options().wal).unwrap();
    let new_version = Entry {
        term: state.hard_state.term,
        index: state.last_index + 1,
        kind: 0,
        data: b"\xa2\x51\x07\x0a\x053.7.0"[..].into(),
    };
    let batch = Batch {
        entries: vec![new_version],
        ..Batch::default()
    };
    let _synced = wal.append(&[batch]).unwrap();
    drop(wal);
    let result = to_etcd(&member.shared(), &dirs());
    assert!(
        matches!(result, Err(Error::StartFirst { .. })),
        "{result:?}"
    );
}

#[test]
fn files_of_etcd_are_not_dropped_without_the_database_that_replaced_them() {
    let member = Member::recorded("killed-3.7");
    member.take_over().unwrap();
    let [lost, stray] = [Format::Quorate, Format::Etcd].map(|format| dirs().database(format));
    member.disk.remove_file(&lost).unwrap();
    member.disk.poke(&stray, vec![0; 4096]).unwrap();
    let before = member.tree("");
    let dropped = drop_etcd_files(&member.disk, &dirs());
    assert!(matches!(dropped, Err(Error::NoMember { .. })));
    assert!(member.tree("") == before);
}

#[test]
fn marker_of_a_new_history_from_an_earlier_attempt_is_removed() {
    let member = Member::recorded("killed-3.7");
    let data_dir = Path::new("/data");
    mark_new_history(&member.disk, data_dir).unwrap();
    member.take_over().unwrap();
    assert!(!has_new_history(&member.disk, data_dir).unwrap());
}

#[test]
fn files_of_an_interrupted_copy_do_not_take_the_space_of_the_next_one() {
    let member = Member::recorded("killed-3.7");
    let fill_disk = || {
        let staging = Path::new("/data/member/snap/staging");
        member.disk.create_dir_all(staging).unwrap();
        member.disk.set_capacity(Some(70 << 20));
        let free = member.disk.free_space(staging).unwrap().unwrap().bytes;
        let bytes = vec![0; usize::try_from(free).unwrap() - 4096];
        member.disk.poke(&staging.join("db"), bytes).unwrap();
        member.disk.sync_dir(staging).unwrap();
    };
    fill_disk();
    member.take_over().unwrap().unwrap();
    fill_disk();
    to_etcd(&member.shared(), &dirs()).unwrap();
}
