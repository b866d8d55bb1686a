//! The checks that the module lists.
use quorate_shadow::{Action, Call, Promotion, Purpose, State};

use super::driver::Work;
use super::{CheckResult, Run};
use crate::check::Violation;

/// Least time between two snapshots of a copy that has not become complete in between, in milliseconds.
const COPY_PAUSE_MS: u64 = 5_000;
const HISTORY: &str = "history";

fn check(holds: bool, name: &'static str, details: impl FnOnce() -> String) -> CheckResult {
    holds
        .then_some(())
        .ok_or_else(|| Violation::new(name, details()))
}

impl Run {
    /// Remembers the state that the copy has now.
    pub(super) fn note_copy(&mut self) {
        self.copy_states
            .insert(self.copy.revision(), self.copy.contents());
    }

    /// Returns true if the source has misled the shadow.
    fn is_misled(&self) -> bool {
        self.has_dropped || self.source.restores > 0
    }

    fn is_of_source(&self, revision: i64) -> bool {
        let contents = self.copy_states.get(&revision);
        contents.is_some_and(|contents| self.source.states.contains(&(revision, *contents)))
    }

    pub(super) fn check_copy(&self) -> CheckResult {
        let revision = self.copy.revision();
        check(
            self.is_misled() || self.is_of_source(revision),
            "the copy is exact",
            || format!("at revision {revision}"),
        )?;
        let copied = self.follower.record().auth.revision;
        let needed = self.source.auth_revisions.get(&revision);
        check(
            self.is_misled() || self.was_forced || needed.is_none_or(|&needed| copied >= needed),
            "no write overtakes a revocation",
            || format!("revision {revision} needs auth revision {needed:?}, not {copied}"),
        )
    }

    pub(super) fn check_progress(&mut self) -> CheckResult {
        let reached = self.follower.progress().reached;
        let revision = self.copy.revision();
        let Some(read) = self.read.take_if(|read| reached > read.sent) else {
            return Ok(());
        };
        self.coverage.hit("shadow served a read");
        check(
            revision >= read.revision || self.source.restores > read.restores,
            "reads are current",
            || {
                format!(
                    "a read from revision {} is served at {revision}",
                    read.revision
                )
            },
        )
    }

    pub(super) fn check_action(&mut self, action: &Action) -> CheckResult {
        let is_costly = |work: &Work| matches!(work, Work::Fetch(at, _) | Work::Judge(at, ..) | Work::Call(at, Call::Hash) if *at == self.connection);
        let overlaps = matches!(action, Action::Download(_) | Action::Call(Call::Hash))
            && self.work.values().any(is_costly);
        check(!overlaps, "costly reads take turns", || {
            format!("{action:?}")
        })?;
        match action {
            Action::Store(record) => {
                let compared = record.compared;
                let is_new = compared.count > self.stored.compared.count;
                check(
                    !is_new || self.is_of_source(compared.revision),
                    "equal hashes are right",
                    || format!("{compared:?}"),
                )?;
                check(
                    record.halt.is_none() || self.is_misled(),
                    "it stops only for a reason",
                    || format!("{:?}", record.halt),
                )?;
                if record.attempts == 0 {
                    self.fetched_ms = None;
                }
                Ok(())
            }
            Action::Write(_) | Action::Download(_) if self.stored.halt.is_some() => {
                check(false, "a stopped shadow keeps its data", || {
                    format!("{action:?}")
                })
            }
            Action::Download(Purpose::Data) => {
                let last_ms = self.fetched_ms.replace(self.now_ms);
                let is_paced = last_ms.is_none_or(|ms| self.now_ms >= ms + COPY_PAUSE_MS);
                check(is_paced, "snapshots are paced", || {
                    format!("the last was at {last_ms:?}")
                })
            }
            _ => Ok(()),
        }
    }

    pub(super) fn check_promotion(&mut self, promotion: Promotion) -> CheckResult {
        self.is_promoted = true;
        if promotion.needs_bump {
            self.coverage.hit("shadow was promoted by force");
            return Ok(());
        }
        self.coverage.hit("shadow was promoted as planned");
        let revision = self.copy.revision();
        let is_whole =
            revision == promotion.revision && self.log.is_empty() && self.is_of_source(revision);
        // The copy may lack the last compaction.
        let is_equal = self.written_ms >= self.promotion_ms
            || self.difference().is_none_or(|part| part == HISTORY)
                && self.copy.leases() == self.source.store.leases();
        check(
            is_whole && is_equal,
            "a planned promotion loses nothing",
            || format!("{promotion:?}: {:?}", self.difference()),
        )
    }

    /// Returns a part in which the copy differs from the source now.
    fn difference(&self) -> Option<&'static str> {
        let copy = &self.copy;
        let source = &self.source.store;
        let hash = |store: &super::Store| store.reader().hash_kv(0).ok().map(|hash| hash.hash);
        if (copy.revision(), copy.contents()) != (source.revision(), source.contents()) {
            Some("keys")
        } else if !copy.leases().keys().eq(source.leases().keys()) {
            Some("leases")
        // A restored source may have come to the same auth revision by other changes.
        } else if copy.accounts() != source.accounts() && self.source.restores == 0 {
            Some("accounts")
        } else {
            (hash(copy) != hash(source)).then_some(HISTORY)
        }
    }

    /// Fails unless the shadow has stopped, or is equal to its source and has compared that since a time.
    pub(super) fn check_settled(&self, since_ms: u64) -> CheckResult {
        let state = self.follower.state();
        let compared = self.stored.compared;
        let is_compared = state == State::Following
            && compared.unix_ms > since_ms
            && compared.revision == self.source.store.revision();
        let is_settled = self.is_promoted
            || state == State::Stopped
            || is_compared && self.difference().is_none();
        check(is_settled, "it follows again", || {
            format!(
                "{state:?} ({}), {compared:?}, differs in {:?}",
                self.follower.reason(),
                self.difference()
            )
        })
    }
}
