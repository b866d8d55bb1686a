//! Seeds that reach the case of a fixed bug. Each test fails if its seed no longer does, and says how to find another one.
use quorate_simulator::plan::ShrinkOptions;
use quorate_simulator::{RunResult, Trace, run_seed};

/// Length of the first phase. The worlds of the archive and of mistakes have their own.
const LENGTH_MS: u64 = 5_000;

/// Asserts that a seed passes all checks, and hits a coverage name.
#[track_caller]
fn assert_reaches(seed: u64, name: &str) {
    let options = ShrinkOptions {
        length_ms: Some(LENGTH_MS),
        ..ShrinkOptions::default()
    };
    let report = run_seed(seed, &options, Trace::Off);
    let command = format!("cargo xtask sim --length-ms {LENGTH_MS}");
    assert_eq!(report.ended, RunResult::Clean, "{command} --seed {seed}");
    assert!(
        report.coverage.count(name) > 0,
        "seed {seed} no longer reaches its case; find another one: {command} --first {seed} --until {name:?}"
    );
}

#[test]
fn member_without_writes_is_not_repaired_from_another_history() {
    assert_reaches(
        4_000_000_009_114,
        "member without writes saw a source of another history",
    );
}

/// Two writers store segments with the same entries and different times. `verify` must read both.
#[test]
fn damaged_twin_of_a_replayed_segment_is_named() {
    assert_reaches(2_000_001_210_147, "twin of a replayed segment was damaged");
}

#[test]
fn base_of_a_writer_without_a_log_is_no_fork() {
    assert_reaches(
        2_000_001_200_289,
        "base without a position lay beside a longer history",
    );
}

#[test]
fn timeline_of_two_writers_is_replaced_as_a_whole() {
    assert_reaches(
        2_000_000_005_167,
        "timeline was covered beyond its newest base's segments",
    );
}

/// The path to the time leads from the segments of one writer to those of another, and misses the late mark of the jump.
#[test]
fn time_before_a_mark_from_a_wrong_clock_is_refused() {
    assert_reaches(
        2_000_001_211_506,
        "time before a jump on another path was refused",
    );
}

/// Its lineage summary agrees with that of its source, and only its WAL has an acknowledged write.
#[test]
fn diverged_member_keeps_a_copy_of_its_wal() {
    assert_reaches(4_000_000_002_873, "member was repaired after a mistake");
}

/// The restored members have lost their history files before the empty one starts.
#[test]
fn empty_member_of_a_cluster_without_origin_is_repaired() {
    assert_reaches(4_000_000_015_804, "member was repaired after a mistake");
}

/// Lost segments cut that base off, so a restore would take it for a fork.
#[test]
fn timeline_with_a_late_base_from_a_wrong_clock_is_left() {
    assert_reaches(2_000_000_901_722, "base from a wrong clock had no position");
}

/// A segment between the two bases is lost, so a restore would take them for the branches of a fork.
#[test]
fn timeline_with_a_base_from_a_slow_clock_is_left() {
    assert_reaches(2_000_001_113_884, "base was dated before an earlier one");
}

#[test]
fn segment_around_the_newest_base_does_not_hide_it() {
    assert_reaches(2_000_001_200_464, "segment led around the newest base");
}

/// One path begins at a base without a position, so it does not contain the end of the other one.
#[test]
fn path_that_joins_another_is_no_fork() {
    assert_reaches(2_000_001_201_090, "path with a position joined one without");
}

#[test]
fn timeline_that_grows_after_it_was_settled_is_covered_again() {
    assert_reaches(
        2_000_000_001_455,
        "first base of a timeline came after it was covered",
    );
}

#[test]
fn timelines_with_the_same_end_are_restored() {
    assert_reaches(2_000_001_210_012, "later timeline had the same end");
}

#[test]
fn several_bases_at_one_position_are_restored() {
    assert_reaches(2_000_001_210_003, "two bases had one position");
}

/// Only one of the two was read back, and the other one has another size.
#[test]
fn note_of_one_base_does_not_condemn_its_twin() {
    assert_reaches(2_000_000_905_922, "two bases had one index and time");
}

/// The histories cannot be compared. As the leader, the member with the shorter log would add an entry at each of its failed starts.
#[test]
fn member_behind_a_voter_of_unknown_history_is_not_elected() {
    assert_reaches(4_000_000_970_596, "member rejoined after a mistake");
}

/// A lost note makes three timelines replace each other in a circle. One of them has an older history before a gap.
#[test]
fn history_before_a_gap_is_never_the_newest() {
    assert_reaches(2_000_001_214_053, "no timeline was the newest");
}

/// Two writers reach the same position, and one has not marked its entries.
#[test]
fn time_is_dated_by_the_writer_that_has_marked_the_entries() {
    assert_reaches(2_000_001_210_092, "twin of a segment had no marks");
}

/// The segment with a writer's earlier marks is lost, and the one in its place has none.
#[test]
fn mark_of_one_writer_does_not_date_the_entries_of_another() {
    assert_reaches(2_000_001_211_619, "time of two writers was refused");
}

/// One member exits after each start, because its history cannot be compared. An empty one waits for the quorum that needs it.
#[test]
fn advice_of_a_member_that_keeps_exiting_is_a_way_out() {
    assert_reaches(4_000_842_600_251, "member was replaced on its own advice");
    // Here nobody leads whenever the operator looks.
    assert_reaches(4_000_107_009_439, "member was replaced on its own advice");
}

/// In each seed, a database does not open during a start, and no other member helps in time.
#[test]
fn member_that_waits_for_help_tries_its_own_files_again() {
    for seed in [3_000_731_000_381, 3_000_842_603_363] {
        let report = run_seed(seed, &ShrinkOptions::default(), Trace::Off);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
        assert!(report.coverage.count("own files were tried again") > 0);
    }
}

/// A snapshot replaces the stores while a resumed compaction waits for their first flush.
#[test]
fn compaction_of_replaced_stores_ends() {
    let report = run_seed(3_000_914_003_542, &ShrinkOptions::default(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
    assert!(report.coverage.count("compaction ended") > 0);
}

/// The first member of a grown cluster has `--rejoin`, loses its disk, and meets the others only later.
#[test]
fn member_that_lists_only_itself_creates_no_second_cluster() {
    let report = run_seed(3_000_915_000_128, &ShrinkOptions::default(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
    assert_eq!(report.coverage.count("second cluster was created"), 0);
}
