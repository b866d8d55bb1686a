use std::collections::BTreeSet;
use std::sync::Arc;

use quorate_disk::{CrashPolicy, SimDisk, replace_atomic};

use super::*;
use crate::config::{Loaded, MemoryBudgets, load};
use crate::data_dir::bootstrap::Start;
use crate::data_dir::options::bootstrap_options;

fn data_dir(disk: &SimDisk) -> DataDir {
    let Loaded::Start { config, .. } = load(["quorate", "--data-dir=/data"].map(Into::into), [])
    else {
        panic!("bad flags");
    };
    let options = bootstrap_options(
        &config,
        &MemoryBudgets::new(64 << 20, 1 << 20),
        Start::Restart,
    );
    DataDir::new(Arc::new(disk.clone()), options)
}

/// Returns the facts of a copy whose history has one branch.
fn facts(branch: u64) -> Facts {
    let text = format!(r#"{{"branches":[{{"id":{branch},"first":5,"last":6}}],"index":6}}"#);
    let copy = crate::data_dir::DataCopy {
        whole: serde_json::from_str(&text).ok(),
        ..Default::default()
    };
    Facts {
        copy: Some(copy),
        ..Facts::default()
    }
}

/// Gives the member a log and a database that consist of a text.
fn fill(disk: &SimDisk, text: &str) {
    for path in ["/data/member/wal/0-0.wal", "/data/member/snap/quorate.db"].map(Path::new) {
        create_dir_durable(disk, path.parent().unwrap()).unwrap();
        replace_atomic(disk, path, format!("{text}:").as_bytes()).unwrap();
    }
}

/// Returns the texts of all logs and databases below a directory, each with its name there.
fn copies(disk: &SimDisk, dir: &str) -> BTreeSet<String> {
    let describe = |name: std::ffi::OsString| {
        let path = Path::new(dir).join(&name);
        let text = disk
            .peek(&path)
            .or_else(|_| disk.peek(&path.join("0-0.wal")));
        let text = String::from_utf8(text.ok()?).ok()?;
        text.ends_with(':')
            .then(|| format!("{text}{}", name.display()))
    };
    let names = disk.list(Path::new(dir)).unwrap();
    names.into_iter().filter_map(describe).collect()
}

#[test]
fn only_evidence_of_the_same_history_makes_way_by_its_removal() {
    let disk = SimDisk::new(1);
    for (text, branch, old_files) in [
        ("a", 1, OldFiles::Kept),
        ("b", 1, OldFiles::Evidence),
        ("c", 1, OldFiles::Evidence),
        ("d", 2, OldFiles::Evidence),
    ] {
        fill(&disk, text);
        data_dir(&disk)
            .set_aside(&facts(branch), old_files)
            .unwrap();
    }
    for (dir, name) in [
        ("/data/member", REPLACED_FILE),
        ("/data/member/wal", REPLACED_DIR),
    ] {
        let expected = [
            format!("a:{name}.1"),
            format!("c:{name}.2"),
            format!("d:{name}"),
        ];
        assert_eq!(copies(&disk, dir), expected.into());
    }
}

#[test]
fn full_disk_costs_only_evidence() {
    for (old_files, count) in [(OldFiles::Kept, 1), (OldFiles::Evidence, 0)] {
        let disk = SimDisk::new(1);
        fill(&disk, &"a".repeat(100_000));
        disk.set_capacity(Some(300_000));
        data_dir(&disk).move_database(&facts(1), old_files).unwrap();
        let is_database = |text: &&String| text.ends_with(REPLACED_FILE);
        assert_eq!(
            copies(&disk, "/data/member")
                .iter()
                .filter(is_database)
                .count(),
            count
        );
    }
}

#[test]
fn kept_files_outlast_a_power_loss_at_any_step() {
    for operations in 0.. {
        let disk = SimDisk::new(operations);
        fill(&disk, "a");
        data_dir(&disk)
            .set_aside(&facts(1), OldFiles::Kept)
            .unwrap();
        fill(&disk, "c");
        disk.power_off_at(disk.operations() + operations);
        if data_dir(&disk).set_aside(&facts(1), OldFiles::Kept).is_ok() {
            return assert!(operations > 20);
        }
        let disk = disk.crash(&CrashPolicy::Seeded(operations));
        let interrupted = Facts {
            note: notes::read(&disk, Path::new("/data"), notes::REJOIN),
            ..Facts::default()
        };
        data_dir(&disk)
            .set_aside(&interrupted, OldFiles::Kept)
            .unwrap();
        fill(&disk, "d");
        data_dir(&disk)
            .set_aside(&facts(1), OldFiles::Evidence)
            .unwrap();
        for dir in ["/data/member", "/data/member/wal"] {
            let texts = String::from_iter(copies(&disk, dir).iter().map(|text| &text[..1]));
            assert_eq!(texts, "acd", "{dir} after {operations}");
        }
    }
}

#[test]
fn copy_over_an_interrupted_move_overwrites_no_moved_file() {
    let disk = SimDisk::new(1);
    let interrupted = Facts {
        note: Some(Note {
            is_replaced: true,
            ..Note::default()
        }),
        ..Facts::default()
    };
    for text in ["a", "b"] {
        fill(&disk, text);
        data_dir(&disk)
            .set_aside(&interrupted, OldFiles::Kept)
            .unwrap();
    }
    for dir in ["/data/member", "/data/member/wal"] {
        let texts = String::from_iter(copies(&disk, dir).iter().map(|text| &text[..1]));
        assert_eq!(texts, "ab", "{dir}");
    }
}
