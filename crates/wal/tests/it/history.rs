//! Random histories, checked against the model.

use crate::harness::{Model, Script, create, entry, open, options, sim_disk};
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::{ProptestConfig, Strategy, any, prop_assert, prop_assert_eq, proptest};
use quorate_disk::CrashPolicy;
use quorate_wal::{Batch, Error, HardState, SnapshotMark};

/// Parts of a batch that obey no rule. Each has a term, and an index relative to the end of the log.
#[derive(Debug, Clone)]
struct WildBatch {
    mark: Option<(u64, i64)>,
    /// The first entry, and the number of entries.
    entries: ((u64, i64), u64),
    commit: Option<(u64, i64)>,
}

fn wild_batch() -> impl Strategy<Value = WildBatch> {
    let position = || (1..4_u64, -4..3_i64);
    let entries = (position(), 0..5_u64);
    (
        weighted(0.3, position()),
        entries,
        weighted(0.4, position()),
    )
        .prop_map(|(mark, entries, commit)| WildBatch {
            mark,
            entries,
            commit,
        })
}

impl WildBatch {
    fn after(&self, log: &Model) -> Batch {
        let at = |offset| log.last_index().saturating_add_signed(offset);
        let ((term, offset), count) = self.entries;
        let entry = |number| entry(term, at(offset) + number, vec![7; 500]);
        Batch {
            ticket: 0,
            entries: (0..count).map(entry).collect(),
            hard_state: self.commit.map(|(term, offset)| HardState {
                term: (log.hard_state.term + term).saturating_sub(2),
                vote: 0,
                commit: at(offset),
            }),
            snapshot: self.mark.map(|(term, offset)| SnapshotMark {
                index: at(offset).max(1),
                term,
            }),
            must_sync: true,
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: test_size::pick(50, 300), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn random_operations_match_log_model(
        seed in any::<u64>(),
        steps in 1_u64..60,
        segment_kib in 4_u64..40,
        data_len_max in 0_u64..6000,
    ) {
        let script = Script::draw(seed, steps, segment_kib << 10, data_len_max);
        let disk = sim_disk(seed);
        let (progress, result) = script.run(&disk);
        result.unwrap();
        let (_, recovered) = open(&disk, &script.options).unwrap();
        prop_assert_eq!(&Model::from_recovered(recovered), &script.states[progress.tried]);
    }

    #[test]
    fn log_opens_with_all_that_it_has_accepted_of_any_batches(batches in vec(wild_batch(), 1..40)) {
        let disk = sim_disk(1);
        let options = options(4 << 10);
        let mut wal = create(&disk, &options).unwrap();
        let mut model = Model::default();
        for batch in batches {
            let batch = batch.after(&model);
            match wal.append(std::slice::from_ref(&batch)) {
                Ok(_) => model.apply(&batch),
                Err(error) => prop_assert!(matches!(error, Error::OutOfOrder { .. }), "{}", error),
            }
            wal.release_to(u64::MAX).unwrap();
            prop_assert!(model.hard_state.commit <= model.last_index());
        }
        let (_, recovered) = open(&disk.crash(&CrashPolicy::KeepNone), &options).unwrap();
        prop_assert_eq!(Model::from_recovered(recovered), model);
    }

    #[test]
    fn random_log_survives_power_loss_at_any_operation(
        seed in any::<u64>(),
        steps in 1_u64..40,
        stop in 0_u64..400,
        data_len_max in 0_u64..3000,
    ) {
        let script = Script::draw(seed, steps, 8 << 10, data_len_max);
        let disk = sim_disk(seed);
        disk.power_off_at(stop);
        let (progress, _) = script.run(&disk);
        let left = disk.crash(&CrashPolicy::Seeded(seed));
        if let Ok((_, recovered)) = open(&left, &script.options) {
            script.check(progress, &Model::from_recovered(recovered));
        } else {
            prop_assert_eq!(progress.created, false);
        }
    }
}
