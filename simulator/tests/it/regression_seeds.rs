//! Seeds that reproduced bugs of the product, of the checks or of the simulator. Each runs long enough to reach its case.
use quorate_simulator::plan::{FaultKind, ShrinkOptions};
use quorate_simulator::{ARCHIVE_SEEDS_FROM, MISTAKE_SEEDS_FROM, RunResult, Trace, run_seed};

/// Returns options without the questions before a first start, which would lead the seeds away from their cases.
fn unasked() -> ShrinkOptions {
    ShrinkOptions {
        is_unasked: true,
        ..ShrinkOptions::default()
    }
}

fn assert_clean(seed: u64, seconds: u64) {
    assert_clean_without(seed, seconds, None);
}

fn assert_clean_without(seed: u64, seconds: u64, fault: Option<FaultKind>) {
    let length_ms = seconds * 1_000;
    let options = ShrinkOptions {
        length_ms: Some(length_ms),
        // These faults would lead the seeds away from their cases.
        without: [FaultKind::EmptyDisk, FaultKind::OldCopy]
            .into_iter()
            .chain(fault)
            .collect(),
        ..unasked()
    };
    let report = run_seed(seed, &options, Trace::Off);
    assert_eq!(
        report.ended,
        RunResult::Clean,
        "cargo xtask sim --seed {seed} --length-ms {length_ms} --unasked --without empty-disk,old-copy; also without {fault:?}"
    );
    assert!(report.committed > 30, "seed {seed} does something");
}

/// Election timeouts must come from the seed. `core` has a test of the cause.
#[test]
fn seed_231_election_timeouts_come_from_seed() {
    assert_clean(231, 60);
}

/// A proposal that nobody waits for must not be kept for the next leader.
#[test]
fn seed_424_expired_proposal_is_not_kept_for_next_leader() {
    assert_clean(424, 60);
}

/// A member that forwards a proposal of a removed member must not be told that it was removed itself.
#[test]
fn seed_376_member_forwarding_for_removed_member_keeps_running() {
    assert_clean(376, 60);
}

/// A member that is removed before it has received any message must learn of it. It knows nobody to contact.
#[test]
fn seed_1001497_new_member_learns_of_its_removal() {
    assert_clean(1_001_497, 30);
}

/// The simulator must leave a quorum when one voter is damaged while a healthy one is removed.
#[test]
fn seeds_478_513_and_1000173_keep_quorum_despite_damage_and_removal() {
    assert_clean(478, 20);
    assert_clean(513, 15);
    assert_clean(1_000_173, 30);
}

/// The same with members that do not know of a removal, and with pending membership changes.
#[test]
fn seeds_767_1000570_1001325_and_1001484_keep_quorum() {
    assert_clean(767, 30);
    assert_clean(1_000_570, 30);
    assert_clean(1_001_325, 30);
    assert_clean(1_001_484, 30);
}

/// Compactions with one row per step must still finish in time after the faults.
#[test]
fn seeds_384_741_and_1131_finish_compactions_in_time() {
    assert_clean(384, 30);
    assert_clean(741, 30);
    assert_clean(1_131, 30);
}

/// The check must accept a progress notification before the response that creates a watcher. It must also accept a lease without
/// an end, which a leader reports before it has applied the first entry of its term.
#[test]
fn seeds_1000103_and_1000105_accept_early_progress_and_unlimited_lease() {
    // With its cuts there is hardly ever a quorum.
    assert_clean_without(1_000_103, 60, Some(FaultKind::Cut));
    assert_clean(1_000_105, 30);
}

/// A removed member that starts again must contact others, which tell it.
#[test]
fn seeds_1508_and_1000017_restarted_member_learns_of_its_removal() {
    assert_clean(1_508, 60);
    assert_clean(1_000_017, 60);
}

/// The check must compare a revocation with the lease that it was meant for, not with a newer one that has the same id.
#[test]
fn seeds_1000176_and_1000313_compare_revocation_with_intended_lease() {
    assert_clean(1_000_176, 20);
    assert_clean(1_000_313, 20);
}

/// A member that gets the first copy of a proposal with a snapshot responds after the second copy.
#[test]
fn seed_1000315_response_follows_second_copy_of_proposal() {
    assert_clean(1_000_315, 20);
}

/// If a revision deletes a key twice, a compaction drops the first event. The check must not confuse it with the second, which
/// must be delivered.
#[test]
fn seed_1020072_two_deletions_in_compacted_revision_are_distinguished() {
    assert_clean(1_020_072, 30);
}

/// The check must compare a checkpoint with the lease that it was meant for, not with a newer one that has the same id.
#[test]
fn seed_1020374_compares_checkpoint_with_intended_lease() {
    assert_clean(1_020_374, 5);
}

/// A leader whose database cannot be read must stop, even if only the snapshot for the other member needs the data.
#[test]
fn seed_1033504_leader_stops_if_snapshot_data_is_unreadable() {
    assert_clean(1_033_504, 15);
}

/// A leader uses the checkpoint from before its term, even after it has made its own.
#[test]
fn seeds_1021244_and_1022122_leader_uses_checkpoint_before_its_term() {
    assert_clean(1_021_244, 8);
    assert_clean(1_022_122, 30);
}

/// A leader must not count the ticks that it makes up for after a pause as time awake. Otherwise it renews leases alone in the
/// term of another leader.
#[test]
fn seed_1001002_resumed_leader_confirms_leadership_before_renewals() {
    assert_clean(1_001_002, 30);
}

/// An empty entry in place of a membership change must not promote the lessor again, or renewed leases expire early. The operator
/// must remove a member that never starts because it got the address of another one that had moved to another port.
#[test]
fn seed_1060866_promotes_lessor_once_and_removes_unstarted_member() {
    assert_clean(1_060_866, 30);
}

/// The check must wait until a member has dropped the watchers of a closed stream.
#[test]
fn seed_1300450_waits_until_watchers_of_closed_stream_are_dropped() {
    assert_clean(1_300_450, 15);
}

/// The revisions of a restored backup without any revision are counted from 0, though an empty store is at revision 1.
#[test]
fn seed_1302402_restored_store_without_revisions_starts_at_zero() {
    assert_clean(1_302_402, 15);
}

/// After a failed read, a database returns no data until a flush stops its member. The check must wait for that.
#[test]
fn seed_1060241_waits_until_unreadable_member_stops() {
    assert_clean(1_060_241, 30);
}

/// The check must wait until a member has dropped the watchers of recently closed streams.
#[test]
fn seed_1062349_waits_until_watchers_of_recent_streams_are_dropped() {
    assert_clean(1_062_349, 10);
}

/// A power loss may interrupt a write of a stopping member. The check must expect the write to be partly done.
#[test]
fn seed_1063211_stopping_member_loses_power_during_write() {
    assert_clean(1_063_211, 30);
}

/// Proposals whose callers are gone must not be counted as pending.
#[test]
fn seed_1063909_abandoned_proposals_are_not_pending() {
    assert_clean(1_063_909, 8);
}

/// A failed attempt to create a database on a full disk must leave no file.
#[test]
fn seed_208_failed_database_creation_leaves_no_file() {
    assert_clean(208, 5);
}

/// Two power losses during removals may leave additional snapshot files until the next one is saved.
#[test]
fn seed_601967_old_snapshot_files_may_stay_until_next_save() {
    assert_clean(601_967, 30);
}

/// A paused member may lose power while a client reads from it. It must stop when the faults end, since its database can no
/// longer be read.
#[test]
fn seed_1700685_paused_member_without_power_stops_when_faults_end() {
    assert_clean(1_700_685, 8);
}

/// A member may be started with an older version while the downgrade is being canceled. It must stop, and the newer version is
/// started again.
#[test]
fn seed_1700345_newer_version_restarts_after_cancelled_downgrade() {
    assert_clean(1_700_345, 10);
}

/// A member that is removed before it has joined knows nobody who could tell it. The operator must stop it.
#[test]
fn seed_1002041_operator_stops_member_removed_before_it_joined() {
    assert_clean(1_002_041, 15);
}

/// The check must not confuse the end of a lease with that of the next one with the same id.
#[test]
fn seed_1002177_ends_of_leases_with_same_id_are_distinguished() {
    assert_clean(1_002_177, 15);
}

/// A downgrade request that fails to cancel is not rejected, as in etcd.
#[test]
fn seed_1002079_failed_downgrade_cancellation_is_not_rejected() {
    assert_clean(1_002_079, 15);
}

/// A snapshot that disagrees with the log replaces the whole log.
#[test]
fn seed_23237_snapshot_that_disagrees_with_log_replaces_whole_log() {
    assert_clean(23_237, 15);
}

/// A renewal must not be confirmed while an earlier checkpoint is in progress. Otherwise the next leader revokes the lease early.
#[test]
fn seed_1061975_renewal_waits_for_earlier_lease_checkpoint() {
    assert_clean(1_061_975, 15);
}

/// Segments that a deposed leader filled with entries that were overwritten may stay.
#[test]
fn seeds_214_and_1000065_segments_with_overwritten_entries_may_stay() {
    // The run is long because little is written in the first minute.
    assert_clean(214, 120);
    assert_clean(1_000_065, 10);
}

/// A checkpoint for an earlier lease with the same id may set more time than the current lease was granted.
#[test]
fn seed_1000690_checkpoint_may_exceed_ttl_of_current_lease() {
    assert_clean(1_000_690, 30);
}

/// A member that stops while it starts must not report more applied than committed entries.
#[test]
fn seeds_2102294_2102377_and_2102388_applied_never_exceeds_committed() {
    assert_clean(2_102_294, 10);
    assert_clean(2_102_377, 10);
    assert_clean(2_102_388, 10);
}

/// A client may give up before a compaction finishes that waits for many others.
#[test]
fn seed_3101177_compaction_outlasts_client_timeout() {
    assert_clean(3_101_177, 40);
}

/// The image of a snapshot must not be installed if it was stored with a wrong bit.
#[test]
fn seed_3209350_image_with_flipped_bit_is_not_installed() {
    assert_clean(3_209_350, 30);
}

/// The same, found by a backup.
#[test]
fn seed_3316376_image_with_flipped_bit_is_not_installed() {
    assert_clean(3_316_376, 30);
}

/// A second, shorter pause must not end the first one.
#[test]
fn seed_3212910_shorter_second_pause_does_not_end_first() {
    assert_clean(3_212_910, 40);
}

/// In a cluster with the CORRUPT alarm no lease is revoked. The check must not expect a response to the renewal of an expired
/// lease.
#[test]
fn seed_3316421_late_renewal_may_get_no_response_in_corrupt_cluster() {
    assert_clean(3_316_421, 40);
}

/// Clients may use all the space that raft has for uncommitted entries, which delays the revocation of an expired lease. The
/// check must not expect a response to its renewal. Seed 3716737 did the same while the log was seconds ahead of the applied
/// entries.
#[test]
fn seed_3704808_uncommitted_entries_delay_lease_revocation() {
    assert_clean(3_704_808, 40);
}

/// A leader that limits the expiries per second may need long to revoke many leases.
#[test]
fn seed_3716889_limited_expiry_rate_delays_revocations() {
    assert_clean(3_716_889, 60);
}

/// If raft rejects a membership change, the members must not all propose their changes again, or these fill the log. Seed 6003723
/// only takes long.
#[test]
fn seed_6005446_rejected_membership_changes_do_not_fill_log() {
    assert_clean(6_005_446, 10);
    assert_clean(6_003_723, 10);
}

/// The state of a member cannot be corrupted before it has applied an entry, so the check must not wait for it to be found.
#[test]
fn seed_8006862_member_without_applied_entries_cannot_diverge() {
    assert_clean(8_006_862, 10);
}

/// A member of two may reject the other one after it applied its removal, and then lose power. It must still know that the
/// removal is committed, since nobody else can vote for it.
#[test]
fn seed_1003447_member_remembers_committed_removal_after_crash() {
    assert_clean(1_003_447, 10);
}

/// A segment that contains only votes may stay after the log was released.
#[test]
fn seed_1006522_segment_with_only_votes_may_stay() {
    assert_clean(1_006_522, 30);
}

/// A ReadIndex request of a follower may arrive twice. After a pause, the leader must not use old confirmations for newer
/// requests.
#[test]
fn seed_10002462_old_read_index_confirmations_are_not_reused() {
    assert_clean(10_002_462, 30);
}

/// A sole voter may wait for its disk before it applies a removal. Its reads must not be older than those of a learner.
#[test]
fn seed_10003480_voter_reads_are_not_older_than_learner_reads() {
    assert_clean(10_003_480, 10);
}

/// Clients may leave more entries in a cluster with slow disks than it applies within the time limit of a write.
#[test]
fn seed_10004716_large_apply_backlog_delays_writes() {
    assert_clean(10_004_716, 10);
}

/// A snapshot may arrive twice. If its image cannot be read the second time, the first copy must stay.
#[test]
fn seed_10001117_first_image_stays_if_second_copy_is_unreadable() {
    assert_clean(10_001_117, 30);
}

/// A store that was restored with raised revisions can only be read at its newest one.
#[test]
fn seed_4852_bumped_store_is_readable_only_at_newest_revision() {
    assert_clean(4_852, 3);
}

/// The image of a snapshot must be removed if its name cannot be made durable.
#[test]
fn seed_20020998_image_without_durable_name_is_removed() {
    assert_clean(20_020_998, 30);
}

/// A member that is far behind does not know newer members. The operator must not consider them removed.
#[test]
fn seed_21001542_member_unknown_to_lagging_member_is_not_removed() {
    assert_clean(21_001_542, 30);
}

/// A leader with very little space for uncommitted entries may drop revocations. It must repeat them.
#[test]
fn seed_21014427_dropped_lease_revocation_is_repeated() {
    assert_clean(21_014_427, 30);
}

/// A request that is rejected for lack of space must be answered within its original time limit, even if it waits for the alarm.
#[test]
fn seed_22013530_request_rejected_for_space_is_answered_in_time() {
    assert_clean(22_013_530, 15);
}

/// The cluster may return to its usual version in the same batch as a membership change. A member of the older version must then
/// stop.
#[test]
fn seed_2976683_member_too_old_for_cluster_stops() {
    assert_clean(2_976_683, 5);
}

/// A leader that revokes two leases per tick may have more than a hundred to revoke.
#[test]
fn seed_71000207_revocation_of_many_expired_leases_takes_long() {
    assert_clean(71_000_207, 30);
}

/// The only initial member leads at once after it has lost its data. It must not follow its former cluster while its log is slow.
#[test]
fn seed_5798_only_initial_member_without_data_follows_nobody() {
    let options = ShrinkOptions {
        length_ms: Some(5_000),
        ..unasked()
    };
    let report = run_seed(5_798, &options, Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
    let losses = "initial member started again without its data";
    assert!(report.coverage.count(losses) > 0);
}

/// A leader whose machine stood still must not take a newer member list for a loss of its own data.
#[test]
fn seed_77100983_replaced_leader_keeps_running() {
    let report = run_seed(77_100_983, &unasked(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
}

/// A member that starts with an empty disk must not take a late vote for its former process as leave to follow the sender.
#[test]
fn seed_32516_member_without_data_gets_a_late_vote() {
    let report = run_seed(32_516, &unasked(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
}

/// A member leaves a damaged previous value out of a watch event.
#[test]
fn seed_912008610_watcher_meets_a_damaged_previous_value() {
    let report = run_seed(912_008_610, &unasked(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
    assert!(report.coverage.count("read was damaged") > 0);
}

/// A leader that is cut off renews leases until raft notices that, also after a pause of less than a tick.
#[test]
fn seed_912016664_short_pause_of_a_leader_that_is_cut_off() {
    let report = run_seed(912_016_664, &unasked(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
}

/// Two writers store segments with the same entries and different times. `verify` must read both.
#[test]
fn seed_2000000000826_twin_of_a_replayed_segment_is_damaged() {
    let report = run_seed(2_000_000_000_826, &unasked(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
}

/// The sole initial member founds its cluster again. A member that rejoins must not take that for its own.
#[test]
fn seed_3000000063112_applicant_asks_a_second_cluster() {
    let report = run_seed(3_000_000_063_112, &ShrinkOptions::default(), Trace::Off);
    assert_eq!(report.ended, RunResult::Clean);
}

/// A member whose first start on an empty disk fails must not be repaired: it has forgotten its votes.
#[test]
fn seed_1006060_new_log_gets_no_repair() {
    let options = ShrinkOptions::default();
    assert_eq!(
        run_seed(1_006_060, &options, Trace::Off).ended,
        RunResult::Clean
    );
}

/// Checks seeds of a world that has no options, by their distance from its first one.
fn assert_all_clean(first: u64, distances: &[u64]) {
    for seed in distances.iter().map(|distance| first + distance) {
        let report = run_seed(seed, &ShrinkOptions::default(), Trace::Off);
        assert_eq!(report.ended, RunResult::Clean, "seed {seed}");
    }
}

#[test]
fn member_whose_log_fits_no_state_of_the_cluster_rejoins() {
    assert_all_clean(MISTAKE_SEEDS_FROM, &[7_180, 9_114]);
}

#[test]
fn base_of_a_writer_without_a_log_is_no_fork() {
    assert_all_clean(ARCHIVE_SEEDS_FROM, &[586, 2_077]);
}

#[test]
fn timeline_of_two_writers_is_replaced_as_a_whole() {
    assert_all_clean(ARCHIVE_SEEDS_FROM, &[5_167, 5_839, 6_474]);
}

#[test]
fn time_before_a_mark_from_a_wrong_clock_is_refused() {
    assert_all_clean(ARCHIVE_SEEDS_FROM, &[3_874]);
}

#[test]
fn idle_writer_reports_the_end_once_its_first_check_succeeds() {
    assert_all_clean(ARCHIVE_SEEDS_FROM, &[2_142]);
}

#[test]
fn member_without_writes_is_not_repaired_from_another_history() {
    assert_all_clean(MISTAKE_SEEDS_FROM, &[14_520]);
}
