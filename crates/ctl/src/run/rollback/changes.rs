//! The difference between the selected keys as they were and as they are.

use std::collections::BTreeMap;

use quorate_client::RetryPolicy;
use quorate_insight::selection::Selection;
use quorate_kubernetes::{Registry, Written, is_terminating};
use quorate_proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use quorate_proto::mvccpb::KeyValue;
use serde::Serialize;

use super::change_file::{Change, ChangeFile};
use super::earlier::{Earlier, Verdict};
use super::needs::Needs;
use super::pages::Pages;
use super::report::Report;
use crate::failure::Outcome;
use crate::run::invocation::Connected;
use crate::run::selection::registry;
use crate::terminal::show_progress;

/// Number of keys of each kind that are listed, except in a dry run.
const LISTED_MAX: u64 = 20;

/// Numbers of keys, by what happens to them.
#[derive(Clone, Copy, Default, Serialize)]
pub(super) struct Counts {
    pub(super) created: u64,
    pub(super) changed: u64,
    pub(super) deleted: u64,
    /// Keys that stay as they are, because their lease has ended.
    pub(super) skipped: u64,
    /// Keys that stay as they are, because they were changed after the changes that are undone.
    pub(super) superseded: u64,
}

/// The effect of a rollback on a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Create,
    Change,
    /// It is deleted, and then created with its old value.
    Replace,
    Delete,
    /// It stays as it is, because its lease has ended.
    Skip,
}

/// All changes, in the order of their keys.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) counts: Counts,
    /// True if the selection has a key in any of the compared states.
    pub(super) has_keys: bool,
    /// The keys of each namespace or definition that is being deleted, and becomes intact again.
    pub(super) stopped: Vec<Selection>,
    /// Warnings about what does not come back, or may be unwanted.
    pub(super) warnings: Vec<String>,
    /// The objects of Kubernetes, whose order matters, with their positions in `object_file`.
    pub(super) objects: Vec<Written>,
    pub(super) positions: Vec<u64>,
    pub(super) object_file: ChangeFile,
    pub(super) other_file: ChangeFile,
}

impl Changes {
    /// Compares the `earlier` states with the state `now`, and stores the writes that restore the keys. Lists them in `report`:
    /// all of them in a dry run, and otherwise the first `LISTED_MAX` of each kind. A key whose old lease no longer
    /// exists is skipped.
    pub(super) async fn between<'a>(
        ctx: &'a Connected,
        earlier: &mut Earlier<'a>,
        now: &mut Pages<'a>,
        report: &mut Report,
    ) -> Outcome<Self> {
        let lists_all = ctx.flags.bool("dry-run");
        let registry = registry(&ctx.flags);
        let mut needs = Needs::new(ctx, registry.clone());
        let mut changes = Changes::default();
        let mut young_keys = 0;
        // Whether each lease still exists. ID 0 stands for no lease, which never prevents a write.
        let mut leases = BTreeMap::from([(0, true)]);
        while let Some(key) = earlier.next_key(now).await? {
            changes.has_keys = true;
            let now = now.take(&key);
            let counts = &mut changes.counts;
            let old = match earlier.judge(&key, now.as_ref())? {
                Verdict::Unchanged => continue,
                Verdict::Superseded => {
                    counts.superseded += 1;
                    if lists_all {
                        report.list_kept(&key);
                    }
                    continue;
                }
                Verdict::Abandoned => {
                    report.warn_of_loss(&key);
                    continue;
                }
                Verdict::Restore(old) => old,
            };
            let action = match (&old, &now) {
                (None, _) => Action::Delete,
                (Some(old), _) if !has_lease(ctx, &mut leases, old.lease).await? => Action::Skip,
                (Some(old), _) if !needs.admit(old, now.is_none()).await? => continue,
                (Some(old), Some(now)) if earlier.is_another_object(old, now) => Action::Replace,
                (Some(_), Some(_)) => Action::Change,
                (Some(_), None) => Action::Create,
            };
            let verb = action.verb();
            let count = counts.add(action);
            if lists_all || count <= LISTED_MAX {
                report.list_change(verb, &key);
            } else if count == LISTED_MAX + 1 {
                report
                    .text
                    .line(&format!("{verb:6} ... (--dry-run lists all)"));
            } else if count.is_multiple_of(1_000) {
                show_progress(&format!("comparing: {} changes", counts.total()));
            }
            if action != Action::Skip {
                young_keys += u64::from(old.as_ref().is_some_and(|old| earlier.is_young(old)));
                changes.add(&registry, key, old, now, action)?;
            }
        }
        show_progress("");
        changes.warnings = needs.into_warnings().await;
        if young_keys > 0 {
            changes.warnings.push(format!(
                "{young_keys} of these keys were created after revision {}; if they were deleted on purpose, select fewer keys",
                earlier.old.revision()
            ));
        }
        Ok(changes)
    }

    fn add(
        &mut self,
        registry: &Registry,
        key: bytes::Bytes,
        old: Option<KeyValue>,
        now: Option<KeyValue>,
        action: Action,
    ) -> Outcome {
        let container = registry
            .parse(&key)
            .and_then(|object| object.as_container());
        if now.as_ref().is_some_and(|kv| is_terminating(&kv.value)) {
            let keys = container.map(|container| Selection::Container(registry.clone(), container));
            self.stopped.extend(keys);
        }
        let either = old.as_ref().or(now.as_ref());
        let object = either.and_then(|kv| Written::of(registry, &key, &kv.value, now.is_none()));
        let change = Change {
            key,
            old,
            seen_revision: now.map_or(0, |kv| kv.mod_revision),
            is_replacement: action == Action::Replace,
        };
        let Some(object) = object else {
            return self.other_file.append(&change).map(drop);
        };
        self.objects.push(object);
        self.positions.push(self.object_file.append(&change)?);
        Ok(())
    }
}

impl Action {
    fn verb(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Change => "change",
            Self::Replace => "replace",
            Self::Delete => "delete",
            Self::Skip => "skip",
        }
    }
}

impl Counts {
    /// Counts a key, and returns the new number of its kind.
    fn add(&mut self, action: Action) -> u64 {
        let count = match action {
            Action::Create => &mut self.created,
            Action::Change | Action::Replace => &mut self.changed,
            Action::Delete => &mut self.deleted,
            Action::Skip => &mut self.skipped,
        };
        *count += 1;
        *count
    }

    /// Returns the number of keys that are written.
    pub(super) fn total(self) -> u64 {
        self.created + self.changed + self.deleted
    }
}

/// Returns true if a lease still exists, which the server shows by a TTL that is not negative. `known` caches the
/// results.
async fn has_lease(ctx: &Connected, known: &mut BTreeMap<i64, bool>, id: i64) -> Outcome<bool> {
    if let Some(exists) = known.get(&id) {
        return Ok(*exists);
    }
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let lease: LeaseTimeToLiveResponse = ctx
        .call(
            "Lease/LeaseTimeToLive",
            request,
            ctx.deadline(),
            RetryPolicy::Repeatable,
        )
        .await?;
    Ok(*known.entry(id).or_insert(lease.ttl >= 0))
}
