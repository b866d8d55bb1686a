//! Record of the writes that exist, checked after every restart.

use std::collections::BTreeMap;

use crate::failure::{Failure, Outcome};
use crate::history::{Changes, RevisionLog, State, apply, describe};

/// Words in the failure for an acknowledged write that is missing.
pub(crate) const LOST: &str = "but lost";

/// State of the server at the last check, and the number of checked writes.
#[derive(Debug)]
pub(crate) struct VerifiedWrites {
    pub(crate) state: State,
    /// Revision at the last check.
    pub(crate) revision: i64,
    /// Number of acknowledged writes, which were all found.
    pub(crate) acknowledged: u64,
    /// Number of writes without a response that were executed.
    pub(crate) unanswered_kept: u64,
    /// Number of writes without a response that were not executed.
    pub(crate) unanswered_lost: u64,
}

/// Results of the writers after the server was killed.
#[derive(Debug, Default)]
pub(crate) struct WriterResults {
    /// Changes of the acknowledged writes, by the revision in the response.
    pub(crate) acknowledged: BTreeMap<i64, Changes>,
    /// Last write of each writer that got no response, by the index of the writer.
    pub(crate) unanswered: BTreeMap<usize, Changes>,
}

impl VerifiedWrites {
    /// Creates the record of an empty store.
    pub(crate) fn new() -> VerifiedWrites {
        VerifiedWrites {
            state: State::new(),
            revision: 1,
            acknowledged: 0,
            unanswered_kept: 0,
            unanswered_lost: 0,
        }
    }

    /// Checks the history from the last check up to `revision`. Returns the writers whose write was executed although it got no
    /// response.
    ///
    /// # Errors
    /// A revision is missing, or does not match a whole write of a writer. Or an acknowledged write is missing.
    pub(crate) fn verify(
        &mut self,
        log: &RevisionLog,
        revision: i64,
        mut results: WriterResults,
    ) -> Outcome<Vec<usize>> {
        let mut kept = Vec::new();
        for (at, changes) in log.iter() {
            let expected = self.revision + 1;
            if *at != expected {
                return Err(Failure::new(format!(
                    "revision {expected} is missing, the next is {at}"
                )));
            }
            match results.acknowledged.remove(at) {
                Some(acknowledged) => self.check_acknowledged(*at, &acknowledged, changes)?,
                None => kept.push(take_unanswered(*at, changes, &mut results)?),
            }
            apply(&mut self.state, changes);
            self.revision = *at;
        }
        if self.revision != revision {
            return Err(Failure::new(format!(
                "the history ends at {}, the revision is {revision}",
                self.revision
            )));
        }
        if let Some((at, changes)) = results.acknowledged.first_key_value() {
            let text = describe(changes);
            return Err(Failure::new(format!(
                "acknowledged at {at} {LOST}, the revision is {revision}: {text}"
            )));
        }
        self.unanswered_kept += count(kept.len());
        self.unanswered_lost += count(results.unanswered.len());
        Ok(kept)
    }

    fn check_acknowledged(
        &mut self,
        at: i64,
        acknowledged: &Changes,
        changes: &Changes,
    ) -> Outcome {
        self.acknowledged += 1;
        if acknowledged == changes {
            return Ok(());
        }
        let want = describe(acknowledged);
        let got = describe(changes);
        Err(Failure::new(format!(
            "revision {at} was acknowledged as {want} and is {got}"
        )))
    }
}

/// Finds the writer whose write without a response made these changes.
fn take_unanswered(at: i64, changes: &Changes, results: &mut WriterResults) -> Outcome<usize> {
    let found = results.unanswered.iter().find(|(_, c)| *c == changes);
    let Some(writer) = found.map(|(writer, _)| *writer) else {
        let text = describe(changes);
        return Err(Failure::new(format!(
            "revision {at} is no write that was asked for, or a part of one: {text}"
        )));
    };
    results.unanswered.remove(&writer);
    Ok(writer)
}

fn count(len: usize) -> u64 {
    u64::try_from(len).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::mvccpb::{Event, KeyValue};

    use super::*;
    use crate::history::StoredValue;

    fn changes(keys: &[&'static str]) -> Changes {
        let held = |value: &'static str| StoredValue {
            value: Bytes::from(value),
            lease: 0,
        };
        keys.iter()
            .map(|key| (Bytes::from(*key), Some(held(key))))
            .collect()
    }

    /// Creates a log in which each revision puts the given keys.
    fn log(revisions: &[(i64, &[&'static str])]) -> RevisionLog {
        let mut log = RevisionLog::default();
        for (revision, keys) in revisions {
            let event = |key: &&'static str| Event {
                kv: Some(KeyValue {
                    key: Bytes::from(*key),
                    value: Bytes::from(*key),
                    mod_revision: *revision,
                    ..KeyValue::default()
                }),
                ..Event::default()
            };
            log.add(keys.iter().map(event).collect()).unwrap();
        }
        log
    }

    fn writer_results() -> WriterResults {
        WriterResults {
            acknowledged: BTreeMap::from([(2, changes(&["a"])), (3, changes(&["b", "c"]))]),
            unanswered: BTreeMap::from([(0, changes(&["d", "e"])), (5, changes(&["f"]))]),
        }
    }

    fn verify(revisions: &[(i64, &[&'static str])], revision: i64) -> Outcome<Vec<usize>> {
        VerifiedWrites::new().verify(&log(revisions), revision, writer_results())
    }

    fn failure(revisions: &[(i64, &[&'static str])], revision: i64) -> String {
        verify(revisions, revision).unwrap_err().to_string()
    }

    #[test]
    fn acknowledged_writes_must_exist_and_unanswered_ones_may_exist() {
        assert_eq!(verify(&[(2, &["a"]), (3, &["b", "c"])], 3), Ok(vec![]));
        let mut writes = VerifiedWrites::new();
        let history: &[(i64, &[&'static str])] =
            &[(2, &["a"]), (3, &["b", "c"]), (4, &["f"]), (5, &["d", "e"])];
        assert_eq!(
            writes.verify(&log(history), 5, writer_results()),
            Ok(vec![5, 0])
        );
        assert_eq!((writes.state.len(), writes.revision), (6, 5));
        assert_eq!(
            (
                writes.acknowledged,
                writes.unanswered_kept,
                writes.unanswered_lost
            ),
            (2, 2, 0)
        );
    }

    #[test]
    fn lost_partial_and_repeated_writes_are_detected() {
        assert!(failure(&[(2, &["a"])], 2).starts_with("acknowledged at 3 but lost"));
        assert!(failure(&[(3, &["b", "c"])], 3).starts_with("revision 2 is missing"));
        assert!(
            failure(&[(2, &["a"]), (3, &["b"])], 3).starts_with("revision 3 was acknowledged as")
        );
        let half: &[(i64, &[&'static str])] = &[(2, &["a"]), (3, &["b", "c"]), (4, &["d"])];
        assert!(failure(half, 4).starts_with("revision 4 is no write that was asked for"));
        let twice: &[(i64, &[&'static str])] =
            &[(2, &["a"]), (3, &["b", "c"]), (4, &["f"]), (5, &["f"])];
        assert!(failure(twice, 5).starts_with("revision 5 is no write that was asked for"));
        assert!(failure(&[(2, &["a"]), (3, &["b", "c"])], 4).starts_with("the history ends at 3"));
    }
}
