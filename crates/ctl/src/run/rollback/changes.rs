//! The difference between the selected keys as they were and as they are.

use std::collections::BTreeMap;

use quorate_client::RetryPolicy;
use quorate_kubernetes::{Identity, Registry, Written, is_terminating};
use quorate_proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use quorate_proto::mvccpb::KeyValue;
use serde::Serialize;

use super::Earlier;
use super::change_file::{Change, ChangeReader, ChangeWriter};
use super::last_versions::LastVersions;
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
    /// Keys that stay as they are, because they were changed after `--until-revision`.
    pub(super) superseded: u64,
}

/// All changes, in the order of their keys.
pub(super) struct Changes<File = ChangeReader> {
    pub(super) counts: Counts,
    /// True if the selection has a key in any of the compared states.
    pub(super) has_keys: bool,
    /// The objects of Kubernetes, whose order matters, with their positions in `object_file`.
    pub(super) objects: Vec<Written>,
    pub(super) positions: Vec<u64>,
    pub(super) object_file: File,
    pub(super) other_file: File,
}

/// The versions of one key.
struct Versions {
    old: Option<KeyValue>,
    /// The version to undo: that at `--until-revision`, or else the current one.
    undone: Option<KeyValue>,
    now: Option<KeyValue>,
}

impl Changes {
    /// Compares the `old` state with the state `now`, and stores the writes that restore `old`. Lists them in `report`:
    /// all of them in a dry run, and otherwise the first `LISTED_MAX` of each kind. A key whose old lease no longer
    /// exists is skipped.
    ///
    /// With `until`, a key is only rolled back if it changed between `old` and `until`, and has not changed since.
    pub(super) async fn between<'a>(
        ctx: &'a Connected,
        earlier: &mut Earlier<'a>,
        now: &mut Pages<'a>,
        report: &mut Report,
    ) -> Outcome<Self> {
        let lists_all = ctx.flags.bool("dry-run");
        let target = earlier.old.revision();
        let registry = registry(&ctx.flags);
        let mut needs = Needs::new(ctx, registry.clone());
        let mut changes = Changes::new();
        let mut young_keys = 0;
        // Whether each lease still exists. ID 0 stands for no lease, which never prevents a write.
        let mut leases = BTreeMap::from([(0, true)]);
        while let Some(key) = first_key(earlier, now).await? {
            changes.has_keys = true;
            let versions = Versions::take(&key, earlier, now)?;
            let is_left_out = earlier.only_deleted && !versions.was_deleted(target);
            if is_left_out || !versions.has_changed() {
                continue;
            }
            let counts = &mut changes.counts;
            // A key that changed again after `until` keeps its newer value.
            if contents(&versions.undone) != contents(&versions.now) {
                counts.superseded += 1;
                if lists_all {
                    report.list_kept(&key);
                }
                continue;
            }
            let is_replacement = versions.is_another_object(&versions.now, target);
            let (verb, count) = match &versions.old {
                None => ("delete", &mut counts.deleted),
                Some(kv) if !has_lease(ctx, &mut leases, kv.lease).await? => {
                    ("skip", &mut counts.skipped)
                }
                Some(kv) if !needs.admit(kv, versions.now.is_none()).await? => continue,
                Some(_) if is_replacement => ("replace", &mut counts.changed),
                Some(_) if versions.now.is_some() => ("change", &mut counts.changed),
                Some(_) => ("create", &mut counts.created),
            };
            *count += 1;
            if lists_all || *count <= LISTED_MAX {
                report.list_change(verb, &key);
            } else if *count == LISTED_MAX + 1 {
                report
                    .text
                    .line(&format!("{verb:6} ... (--dry-run lists all)"));
            } else if count.is_multiple_of(1_000) {
                show_progress(&format!("comparing: {} changes", counts.total()));
            }
            if verb != "skip" {
                let is_young = |old: &KeyValue| {
                    earlier.last_versions.is_some() && old.create_revision > target
                };
                young_keys += u64::from(versions.old.as_ref().is_some_and(is_young));
                changes.add(&registry, key, versions, is_replacement)?;
            }
        }
        show_progress("");
        report.warnings = needs.into_warnings().await;
        if young_keys > 0 {
            report.warnings.push(format!(
                "{young_keys} of these keys were created after revision {target}; if they were deleted on purpose, select fewer keys"
            ));
        }
        changes.finish()
    }
}

impl Changes<ChangeWriter> {
    fn new() -> Self {
        Self {
            counts: Counts::default(),
            has_keys: false,
            objects: Vec::new(),
            positions: Vec::new(),
            object_file: ChangeWriter::new(),
            other_file: ChangeWriter::new(),
        }
    }

    fn add(
        &mut self,
        registry: &Registry,
        key: bytes::Bytes,
        versions: Versions,
        is_replacement: bool,
    ) -> Outcome {
        let Versions { old, now, .. } = versions;
        let either = old.as_ref().or(now.as_ref());
        let object = either.and_then(|kv| Written::of(registry, &key, &kv.value, now.is_none()));
        let change = Change {
            key,
            old,
            seen_revision: now.map_or(0, |kv| kv.mod_revision),
            is_replacement,
        };
        let Some(object) = object else {
            return self.other_file.append(&change).map(drop);
        };
        self.objects.push(object);
        self.positions.push(self.object_file.append(&change)?);
        Ok(())
    }

    fn finish(self) -> Outcome<Changes> {
        Ok(Changes {
            counts: self.counts,
            has_keys: self.has_keys,
            objects: self.objects,
            positions: self.positions,
            object_file: self.object_file.finish()?,
            other_file: self.other_file.finish()?,
        })
    }
}

impl Versions {
    /// Takes a key from each state. Fails if an earlier one comes from a shadow's archive, and the current key cannot descend from it.
    fn take<'a>(
        key: &bytes::Bytes,
        earlier: &mut Earlier<'a>,
        now: &mut Pages<'a>,
    ) -> Outcome<Self> {
        let now = now.take(key);
        let mut old = earlier.old.take_checked(key, now.as_ref())?;
        if let Some(last_versions) = &mut earlier.last_versions {
            old = last_versions.take(key)?.or(old);
        }
        let undone = match &mut earlier.until {
            Some(until) => until.take_checked(key, now.as_ref())?,
            None => now.clone(),
        };
        Ok(Self { old, undone, now })
    }

    /// Returns false if there is nothing to undo, because the key is as it was, either now or at `--until-revision`.
    fn has_changed(&self) -> bool {
        let old = contents(&self.old);
        old != contents(&self.now) && old != contents(&self.undone)
    }

    /// Returns true if the version to undo shows that the old one, which is from `old_revision`, has been deleted or is being deleted.
    fn was_deleted(&self, old_revision: i64) -> bool {
        let is_gone = self
            .undone
            .as_ref()
            .is_none_or(|kv| is_terminating(&kv.value));
        self.old.is_some() && (is_gone || self.is_another_object(&self.undone, old_revision))
    }

    /// Returns true if a `later` version exists, and only has the name of the old one: the key has been deleted and created again.
    fn is_another_object(&self, later: &Option<KeyValue>, old_revision: i64) -> bool {
        let (Some(old), Some(later)) = (&self.old, later) else {
            return false;
        };
        match (Identity::of(&old.value), Identity::of(&later.value)) {
            (Some(old), Some(later)) => old.uid != later.uid,
            _ => later.create_revision > old_revision.max(old.mod_revision),
        }
    }
}

impl Counts {
    /// Returns the number of keys that are written.
    pub(super) fn total(self) -> u64 {
        self.created + self.changed + self.deleted
    }
}

/// Returns the smallest key that any of the states has left.
async fn first_key<'a>(
    earlier: &mut Earlier<'a>,
    now: &mut Pages<'a>,
) -> Outcome<Option<bytes::Bytes>> {
    let mut keys = Vec::from_iter(earlier.last_versions.as_ref().and_then(LastVersions::peek));
    let states = [Some(&mut earlier.old), earlier.until.as_mut(), Some(now)];
    for state in states.into_iter().flatten() {
        keys.extend(state.peek().await?);
    }
    Ok(keys.into_iter().min())
}

/// Returns the value and the lease of a key that exists.
fn contents(kv: &Option<KeyValue>) -> Option<(&[u8], i64)> {
    kv.as_ref().map(|kv| (&kv.value[..], kv.lease))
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
