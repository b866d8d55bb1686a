use super::*;
use crate::simulated_etcd::SimulatedEtcd;

fn read(etcd: &SimulatedEtcd) -> Result<Log, Error> {
    Log::read(&etcd.disk, &etcd.dirs)
}

/// Returns the index of the snapshot and the terms of the entries after it.
fn terms(etcd: &SimulatedEtcd) -> (u64, Vec<u64>) {
    etcd.flush();
    let log = read(etcd).unwrap();
    let terms = log.entries.iter().map(|entry| entry.term).collect();
    (log.snapshot.index, terms)
}

fn corruption(etcd: &SimulatedEtcd) -> (PathBuf, u64) {
    match read(etcd) {
        Err(Error::Corrupt { path, offset, .. }) => (path, offset),
        other => panic!("{other:?}"),
    }
}

#[test]
fn overwritten_entries_do_not_return_after_a_snapshot_before_them() {
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=10, 1);
    etcd.cut(11);
    etcd.append(5..=7, 2);
    etcd.commit(7, 2);
    assert_eq!(terms(&etcd), (0, vec![1, 1, 1, 1, 2, 2, 2]));
    etcd.snapshot(7, 2);
    assert_eq!(terms(&etcd), (7, vec![]));
}

#[test]
fn received_snapshot_replaces_a_contradicting_log_but_not_entries_written_after_it() {
    for later in [0, 2] {
        let mut etcd = SimulatedEtcd::new();
        etcd.append(1..=10, 1);
        etcd.snapshot(7, 2);
        etcd.append(8..=7 + later, 2);
        etcd.commit(7, 2);
        assert_eq!(terms(&etcd), (7, (0..later).map(|_| 2).collect()));
    }
}

#[test]
fn snapshot_record_counts_only_once_it_is_committed() {
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=3, 1);
    etcd.commit(2, 1);
    etcd.snapshot(5, 1);
    assert_eq!(terms(&etcd), (0, vec![1; 3]));
    etcd.append(4..=6, 1);
    etcd.commit(5, 1);
    assert_eq!(terms(&etcd), (5, vec![1]));
    etcd.snapshot(4, 1);
    assert_eq!(terms(&etcd), (5, vec![1]));
}

#[test]
fn every_cut_of_the_last_segment_gives_the_whole_records_before_it() {
    let mut etcd = SimulatedEtcd::new();
    let mut ends = vec![etcd.log.output.len()];
    for index in 1..=5 {
        etcd.append(index..=index, 1);
        ends.push(etcd.log.output.len());
    }
    for len in ends[0]..=ends[5] {
        etcd.write(etcd.last_segment(), etcd.log.output[..len].to_vec());
        let log = read(&etcd).unwrap();
        let whole = ends.partition_point(|end| *end <= len) - 1;
        assert_eq!(log.entries.len(), whole);
        let torn = log.torn_write.map(|torn| torn.offset);
        assert_eq!(torn, Some(ends[whole]).filter(|end| *end != len));
    }
}

#[test]
fn damage_is_reported_with_its_segment_and_record() {
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=1, 1);
    let second = etcd.log.output.len();
    etcd.append(2..=2, 1);
    etcd.cut(3);
    etcd.cut(3);
    etcd.flush();
    let [first, middle, last] = etcd.segments.clone().try_into().unwrap();
    let whole = etcd.disk.peek(&first).unwrap();
    let mut flipped = whole.clone();
    flipped[second + 30] ^= 1;
    etcd.write(&first, flipped);
    assert_eq!(corruption(&etcd), (first.clone(), second as u64));
    etcd.write(&first, whole[..second + 9].to_vec());
    assert_eq!(corruption(&etcd), (first.clone(), second as u64));
    etcd.write(&first, whole[..second].to_vec());
    assert_eq!(corruption(&etcd), (middle.clone(), 0));
    etcd.write(&first, whole);
    etcd.disk.remove_file(&middle).unwrap();
    assert_eq!(corruption(&etcd), (last, 0));
}

#[test]
fn purged_segments_are_missed_only_if_no_snapshot_covers_them() {
    let mut etcd = SimulatedEtcd::new();
    etcd.append(1..=4, 1);
    etcd.cut(5);
    etcd.append(5..=6, 1);
    etcd.commit(6, 1);
    etcd.flush();
    etcd.disk.remove_file(&etcd.segments[0]).unwrap();
    let error = read(&etcd).unwrap_err().to_string();
    assert!(error.contains("lacks the entries 1 to 4;"), "{error}");
    etcd.snapshot(4, 1);
    assert_eq!(terms(&etcd), (4, vec![1, 1]));
}
