//! Reads the changes of some keys in their order: from the archive as far as the cluster has compacted them, and then from the cluster.

mod archived;
mod watched;

use quorate_insight::acts::Change;
use quorate_insight::query;
use quorate_insight::selection::Selection;
use quorate_insight::service::RevisionTimes;
use quorate_insight::users::RevisionUsers;
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};

use self::archived::Wanted;
use crate::cli::invocation::Connected;
use crate::commands::backup::moment;
use crate::commands::backup::opened::Location;
use crate::failure::Outcome;
use crate::shared::insight::Remote;
use crate::terminal::{escape_line, show_progress};

/// Revision of the first write of a cluster.
pub(crate) const FIRST_WRITE: i64 = 2;

/// Takes in changes. It moves to another thread while the archive is read.
pub(crate) trait Visitor: Send + 'static {
    fn visit(&mut self, change: Change);

    /// Takes in all selected changes of a revision.
    fn visit_revision(&mut self, mut changes: Vec<Change>) {
        Change::mark_bulk(&mut changes);
        for change in changes {
            self.visit(change);
        }
    }
}

/// A reading in progress.
struct Reading<V> {
    visitor: V,
    /// First revision that the visitor has not been shown.
    next: i64,
    reach: Reach,
}

/// The past of some keys of a cluster.
pub(crate) struct Past<'a> {
    ctx: &'a Connected,
    selection: &'a Selection,
    now: ResponseHeader,
    times: RevisionTimes,
    users: RevisionUsers,
}

/// The part of the past that was read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reach {
    /// First and last of the wanted revisions that nothing had. If there were several such ranges, it covers all.
    pub(crate) missing: Option<(i64, i64)>,
    /// Time from which on the archive was read, in milliseconds since 1970.
    pub(crate) archive_from_ms: Option<u64>,
    /// True if the archive has earlier changes than those that were read.
    pub(crate) has_earlier: bool,
    /// The reason if the archive, or a part of it, could not be read.
    pub(crate) archive_error: Option<String>,
}

/// Returns a current response header, from a linearizable read of the keys. So it fails if the user may not read them.
pub(crate) async fn header(ctx: &Connected, selection: &Selection) -> Outcome<ResponseHeader> {
    let (key, range_end) = selection.range();
    let request = RangeRequest {
        key,
        range_end,
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    let call = ctx.read("KV/Range", request, ctx.deadline());
    let response: RangeResponse = call.await?;
    Ok(response.header.unwrap_or_default())
}

impl<'a> Past<'a> {
    /// Asks the cluster for its revision, and for the times and the users of the earlier ones.
    pub(crate) async fn open(ctx: &'a Connected, selection: &'a Selection) -> Outcome<Self> {
        let now = header(ctx, selection).await?;
        let past = query::past(&Remote::new(ctx), &selection.range().0).await?;
        Ok(Self {
            ctx,
            selection,
            now,
            times: past.times,
            users: past.users,
        })
    }

    /// Shows `visitor` the changes from `since_ms` on, and maybe earlier ones.
    pub(crate) async fn read<V: Visitor>(
        &self,
        location: Option<&Location>,
        since_ms: u64,
        visitor: V,
    ) -> Outcome<(V, Reach)> {
        let next = FIRST_WRITE.max(self.times.last_before(since_ms) + 1);
        self.read_from(next, location, since_ms, visitor).await
    }

    /// Returns the first revision within `span_ms` before another one, or that one if the member does not know their times.
    pub(crate) fn revision_before(&self, revision: i64, span_ms: u64) -> i64 {
        let start_ms = self.times.of(revision).unwrap_or(0).saturating_sub(span_ms);
        match self.times.last_before(start_ms) {
            0 => revision,
            older => revision.min(older + 1),
        }
    }

    /// Returns the last revision that is read.
    pub(crate) fn revision(&self) -> i64 {
        self.now.revision
    }

    /// Shows `visitor` the changes from revision `next` on. Of the archive, it may leave out those before `since_ms`.
    pub(crate) async fn read_from<V: Visitor>(
        &self,
        next: i64,
        location: Option<&Location>,
        since_ms: u64,
        visitor: V,
    ) -> Outcome<(V, Reach)> {
        let reach = Reach::default();
        let mut reading = Reading {
            visitor,
            next,
            reach,
        };
        while let Some(compacted) = watched::read(self, &mut reading).await? {
            if let Some(location) = location {
                let wanted = Wanted {
                    selection: self.selection.clone(),
                    now: self.now,
                    since_ms,
                };
                reading = archived::read(location.clone(), wanted, reading).await?;
            }
            reading.skip_to(compacted.min(self.now.revision + 1));
        }
        show_progress("");
        Ok((reading.visitor, reading.reach))
    }

    /// Returns the sentences that say what could not be read, if there is anything.
    pub(crate) async fn describe_missing(&self, reach: &Reach) -> Option<String> {
        let (first, last) = reach.missing?;
        if let Some(error) = &reach.archive_error {
            return Some(format!(
                "Some of the revisions {first} to {last} are compacted, and the archive cannot be read there: {}",
                escape_line(error)
            ));
        }
        let Some(from_ms) = reach.archive_from_ms else {
            let url = match query::archive_url(&Remote::new(self.ctx)).await {
                Some(url) => format!(" The member writes it to {}.", escape_line(&url)),
                None => String::new(),
            };
            return Some(format!(
                "History before revision {} is compacted. To read the continuous backup, specify it with --url.{url}",
                last + 1
            ));
        };
        Some(format!(
            "Some of the revisions {first} to {last} are compacted, and not in the archive. The archive was read from {} on.",
            moment::format(from_ms)
        ))
    }
}

impl Reach {
    /// Returns false if the state at a revision is compacted, and no archive was read.
    pub(crate) fn may_have(&self, revision: i64) -> bool {
        self.archive_from_ms.is_some() || self.missing.is_none_or(|(_, last)| revision > last)
    }
}

impl<V> Reading<V> {
    /// Goes on at a revision, and records those before it as missing.
    fn skip_to(&mut self, revision: i64) {
        if self.next < revision {
            let first = self.reach.missing.map_or(self.next, |(first, _)| first);
            self.reach.missing = Some((first, revision - 1));
            self.next = revision;
        }
    }
}
