//! Reads the selected keys at one revision, in order.

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_archive::{Replay, Target};
use quorate_client::{CallError, RetryPolicy};
use quorate_core::quorate_mvcc::{Reader, can_follow};
use quorate_insight::selection::Selection;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse};
use quorate_proto::mvccpb::KeyValue;

use super::old_state;
use super::old_state::other_history;
use super::report::TextOutput;
use crate::cli::invocation::Connected;
use crate::commands::backup::opened::Location;
use crate::failure::{Failure, Outcome};
use crate::range::OPEN_END;
use crate::shared::past::header;

pub(super) const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// Number of keys in one read. With the largest values that is 300 MB.
const PAGE_KEYS_MAX: i64 = 200;

/// Store that has the keys.
pub(super) enum Origin {
    /// The cluster as it is. The first read sets the revision, and so does the first read after that is compacted.
    Current,
    /// The history of the cluster, and the archive that takes over after a compaction.
    History(Option<Box<Location>>),
    /// A replay of the archive.
    Archive {
        replay: Box<Replay>,
        /// True if a shadow of the cluster wrote the timeline, so that it may have another lineage.
        is_of_shadow: bool,
    },
    Snapshot(Reader),
}

pub(super) struct Pages<'a> {
    ctx: &'a Connected,
    origin: Origin,
    selection: Selection,
    /// Request for the next page.
    request: RangeRequest,
    has_more: bool,
    page: VecDeque<KeyValue>,
    /// True once the command has written keys, which an error must then not deny.
    pub(super) follows_writes: bool,
}

impl Origin {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Current | Self::History(_) => "cluster",
            Self::Archive { .. } => "archive",
            Self::Snapshot(_) => "snapshot",
        }
    }

    pub(super) fn description(&self) -> &'static str {
        match self {
            Self::Current | Self::History(_) => "the cluster's history",
            Self::Archive { .. } => "the archive",
            Self::Snapshot(_) => "the snapshot",
        }
    }
}

impl<'a> Pages<'a> {
    pub(super) fn new(
        ctx: &'a Connected,
        origin: Origin,
        selection: &Selection,
        revision: i64,
    ) -> Self {
        Self {
            ctx,
            origin,
            selection: selection.clone(),
            request: request(selection, revision, PAGE_KEYS_MAX),
            has_more: true,
            page: VecDeque::new(),
            follows_writes: false,
        }
    }

    /// Begins again with other keys.
    pub(super) fn select(self, selection: &Selection) -> Self {
        let revision = self.revision();
        Self {
            follows_writes: self.follows_writes,
            ..Self::new(self.ctx, self.origin, selection, revision)
        }
    }

    /// Leaves out the values.
    pub(super) fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    pub(super) fn origin(&self) -> &Origin {
        &self.origin
    }

    /// Returns the revision of the last read.
    pub(super) fn revision(&self) -> i64 {
        self.request.revision
    }

    /// Returns the next key, without taking it.
    pub(super) async fn peek(&mut self) -> Outcome<Option<Bytes>> {
        while self.page.is_empty() && self.has_more {
            let page = self.read().await?;
            if let Some(last) = page.kvs.last() {
                self.request.key = self.selection.skip_to(&last.key).into();
            }
            let end = &self.request.range_end;
            self.has_more = page.more && (end == OPEN_END || self.request.key < end);
            self.page = page.kvs.into();
            self.page.retain(|kv| self.selection.contains(&kv.key));
        }
        Ok(self.page.front().map(|kv| kv.key.clone()))
    }

    /// Takes the next key, if it is this one.
    pub(super) fn take(&mut self, key: &Bytes) -> Option<KeyValue> {
        self.page.pop_front_if(|kv| kv.key == key)
    }

    /// Works like [`Self::take`], but if the keys come from a shadow's archive, fails unless the current version `now`
    /// can descend from the archived one. A shadow is a live copy of the cluster, and if it was down, it may have
    /// missed a restore.
    pub(super) fn take_checked(
        &mut self,
        key: &Bytes,
        now: Option<&KeyValue>,
    ) -> Outcome<Option<KeyValue>> {
        let kv = self.take(key);
        if let Origin::Archive {
            is_of_shadow: true, ..
        } = self.origin
            && let Some(now) = now
            && !can_follow(kv.as_ref(), self.revision(), now)
        {
            return Err(other_history());
        }
        Ok(kv)
    }

    /// Reads the next page. If the cluster has compacted the revision meanwhile, continues as [`Self::leave_compacted`] says.
    async fn read(&mut self) -> Outcome<RangeResponse> {
        loop {
            let response = match &self.origin {
                Origin::Current | Origin::History(_) => range(self.ctx, &self.request).await,
                Origin::Archive { replay, .. } => {
                    return read_local(&replay.stores().kv.reader(), &self.request);
                }
                Origin::Snapshot(reader) => return read_local(reader, &self.request),
            };
            match response {
                Ok(page) => {
                    // Later pages are read at the revision of the first one.
                    if self.request.revision == 0 {
                        self.request.revision = page.header.unwrap_or_default().revision;
                    }
                    return Ok(page);
                }
                Err(error) if error.is(COMPACTED) && self.request.revision > 0 => {
                    self.leave_compacted().await?;
                }
                Err(error) => return Err(Failure::from(error)),
            }
        }
    }

    /// Lets the reading continue after its revision was compacted. An old state continues from the archive, or fails
    /// without one. The current state continues at the newest revision, which is safe because each write is guarded by
    /// the revision of its key.
    async fn leave_compacted(&mut self) -> Outcome {
        let Origin::History(location) = &mut self.origin else {
            self.request.revision = 0;
            return Ok(());
        };
        let revision = self.request.revision;
        let cause = format!("revision {revision} was compacted during the comparison");
        let effect = match self.follows_writes {
            true => "objects that Kubernetes is still deleting may be missing",
            false => "nothing was changed",
        };
        let location = location.take().ok_or_else(|| {
            Failure::error(format!(
                "{cause}, and {effect}; specify a backup with --url or --from-snapshot"
            ))
        })?;
        TextOutput::of(&self.ctx.flags).line(&format!("Continuing from the archive: {cause}"));
        let now = header(self.ctx, &self.selection).await?;
        let (replay, is_of_shadow) =
            old_state::replay(self.ctx, Target::Revision(revision), now, *location).await?;
        self.origin = Origin::Archive {
            replay,
            is_of_shadow,
        };
        Ok(())
    }
}

pub(super) fn request(selection: &Selection, revision: i64, limit: i64) -> RangeRequest {
    let (key, range_end) = selection.range();
    RangeRequest {
        key,
        range_end,
        revision,
        limit,
        ..RangeRequest::default()
    }
}

pub(super) async fn range(
    ctx: &Connected,
    request: &RangeRequest,
) -> Result<RangeResponse, CallError> {
    ctx.client
        .call("KV/Range", request, ctx.deadline(), RetryPolicy::Repeatable)
        .await
}

/// Serves a range request from the store of a replay or a snapshot file.
fn read_local(reader: &Reader, request: &RangeRequest) -> Outcome<RangeResponse> {
    let failed = |error: &dyn std::error::Error| Failure::error(error.to_string());
    let page = reader.range(request).map_err(|e| failed(&e))?;
    let decode = |record: &Bytes| prost::Message::decode(record.clone()).map_err(|e| failed(&e));
    Ok(RangeResponse {
        kvs: page.kvs.iter().map(decode).collect::<Outcome<_>>()?,
        more: page.more,
        ..RangeResponse::default()
    })
}
