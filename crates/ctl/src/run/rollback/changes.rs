//! The difference between a prefix as it was and as it is. It is kept in a temporary file, since it may be large.

use std::collections::BTreeMap;
use std::io::{BufReader, BufWriter, Read as _, Seek as _, Write as _};

use prost::Message;
use quorate_client::RetryPolicy;
use quorate_proto::etcdserverpb::{LeaseTimeToLiveRequest, LeaseTimeToLiveResponse};
use quorate_proto::mvccpb::KeyValue;
use serde::Serialize;
use tempfile::SpooledTempFile;

use super::pages::Pages;
use super::report::Report;
use crate::failure::Outcome;
use crate::run::invocation::Connected;
use crate::spool::{self, failed};
use crate::terminal::show_progress;

/// Number of keys of each kind that are listed, except in a dry run.
const LISTED_MAX: u64 = 20;

/// One key to put back.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Change {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: bytes::Bytes,
    /// The key as it was; `None` to delete it.
    #[prost(message, optional, tag = "2")]
    pub(super) old: Option<KeyValue>,
    /// Revision of its last change when the difference was computed; 0 if it did not exist.
    #[prost(int64, tag = "3")]
    pub(super) seen_revision: i64,
}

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
pub(super) struct Changes {
    pub(super) counts: Counts,
    file: BufReader<SpooledTempFile>,
    unread: u64,
}

impl Changes {
    /// Compares the `old` state with the state `now`, and stores the writes that restore `old`. Lists them in `report`:
    /// all of them in a dry run, and otherwise the first `LISTED_MAX` of each kind. A key whose old lease no longer
    /// exists is skipped.
    ///
    /// With `until`, a key is only rolled back if it changed between `old` and `until`, and has not changed since.
    pub(super) async fn between<'a>(
        ctx: &Connected,
        old: &mut Pages<'a>,
        mut until: Option<&mut Pages<'a>>,
        now: &mut Pages<'a>,
        report: &mut Report,
    ) -> Outcome<Self> {
        let lists_all = ctx.flags.bool("dry-run");
        let mut file = BufWriter::new(spool::new());
        let mut counts = Counts::default();
        // Whether each lease still exists. ID 0 stands for no lease, which never prevents a write.
        let mut leases = BTreeMap::from([(0, true)]);
        while let Some(key) = first_key([Some(old), until.as_deref_mut(), Some(now)]).await? {
            let now_kv = now.take(&key);
            // `take_checked` fails if the old state comes from a shadow's archive, and the current key cannot descend from it.
            let old_kv = old.take_checked(&key, now_kv.as_ref())?;
            // The version to undo is the one at `until`, or else the current one.
            let until_kv;
            let undone_kv = match &mut until {
                Some(until) => {
                    until_kv = until.take_checked(&key, now_kv.as_ref())?;
                    &until_kv
                }
                None => &now_kv,
            };
            // There is nothing to undo if the key is as it was, either now or at `until`.
            if contents(&old_kv) == contents(&now_kv) || contents(&old_kv) == contents(undone_kv) {
                continue;
            }
            // A key that changed again after `until` keeps its newer value.
            if contents(undone_kv) != contents(&now_kv) {
                counts.superseded += 1;
                continue;
            }
            let has_lease_ended = match &old_kv {
                Some(kv) => !has_lease(ctx, &mut leases, kv.lease).await?,
                None => false,
            };
            let (verb, count) = match (&old_kv, &now_kv) {
                _ if has_lease_ended => ("skip", &mut counts.skipped),
                (Some(_), Some(_)) => ("change", &mut counts.changed),
                (Some(_), None) => ("create", &mut counts.created),
                (None, _) => ("delete", &mut counts.deleted),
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
            if has_lease_ended {
                continue;
            }
            let change = Change {
                key,
                old: old_kv,
                seen_revision: now_kv.map_or(0, |kv| kv.mod_revision),
            };
            let bytes = change.encode_to_vec();
            file.write_all(&(bytes.len() as u64).to_le_bytes())
                .map_err(failed)?;
            file.write_all(&bytes).map_err(failed)?;
        }
        show_progress("");
        let mut file = file.into_inner().map_err(|error| failed(error.into()))?;
        file.rewind().map_err(failed)?;
        Ok(Self {
            counts,
            file: BufReader::new(file),
            unread: counts.total(),
        })
    }

    /// Reads the next change from the file, where each follows its length. Returns `None` after the last one.
    pub(super) fn take_next(&mut self) -> Outcome<Option<Change>> {
        let Some(unread) = self.unread.checked_sub(1) else {
            return Ok(None);
        };
        self.unread = unread;
        let mut size = [0; 8];
        let mut bytes = Vec::new();
        self.file.read_exact(&mut size).map_err(failed)?;
        (&mut self.file)
            .take(u64::from_le_bytes(size))
            .read_to_end(&mut bytes)
            .map_err(failed)?;
        Change::decode(&bytes[..])
            .map(Some)
            .map_err(|error| failed(error.into()))
    }
}

impl Counts {
    /// Returns the number of keys that are written.
    pub(super) fn total(self) -> u64 {
        self.created + self.changed + self.deleted
    }
}

/// Returns the smallest key that any of the states has left.
async fn first_key(states: [Option<&mut Pages<'_>>; 3]) -> Outcome<Option<bytes::Bytes>> {
    let mut keys = Vec::new();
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
