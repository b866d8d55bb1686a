//! Revisions that the requests of this member have made, each with its author. Of all members, exactly one reports a revision.
//!
//! The log names the user whose rights a request had, and not its client. So the member keeps the author under the id of the request
//! until that is applied, whether or not a caller still waits. The user alone is reported for every revision, by every member.
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use quorate_mvcc::RevisionEvents;
use raft::eraftpb::Entry;

use super::Proposals;
use crate::applier::EntryOutcome;
use crate::ids::is_request_of;
use crate::internal_raft_request::Content;
use crate::parts::context::Context;
use crate::{ApplyResult, Request, Stores, Token, internal_raft_request};

/// Origin of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Author {
    /// Its verified user, or else the common name of its certificate; empty if it has neither.
    pub user: String,
    /// Address of its client, unless it is the member's own work.
    pub remote: Option<SocketAddr>,
    /// Name of the method that the client has called, or of that work.
    pub method: &'static str,
}

/// A revision that a request of this member has made.
#[derive(Debug)]
pub struct OwnRevision {
    /// Its author.
    pub author: Author,
    /// True if the author was not kept, as after a restart. It then has the user and the kind of the entry.
    pub is_recovered: bool,
    /// Its changes.
    pub events: Arc<RevisionEvents>,
    /// Outcome of the compares, if it is a transaction.
    pub succeeded: Option<bool>,
    entry: Bytes,
}

/// Revisions that a member has got in a snapshot, and so cannot report.
#[derive(Debug)]
pub struct SkippedRevisions {
    /// The revisions.
    pub revisions: RangeInclusive<i64>,
    /// Number of the requests of this process that may be among them. Those of an earlier one are not known.
    pub requests: u64,
}

#[derive(Default)]
pub(super) struct OwnRevisions {
    /// Authors of the next submissions, in their order.
    announced: VecDeque<(Token, Author)>,
    /// Authors by the ids of their requests, which ascend.
    proposed: BTreeMap<u64, Author>,
    applied: Vec<OwnRevision>,
    /// Revisions of any member whose entries name a user.
    users: Vec<(i64, String)>,
    skipped: Option<SkippedRevisions>,
    /// Id up to which requests are counted as skipped.
    skipped_until_id: u64,
}

/// Returns the user that the data of an entry names, if there is one.
#[must_use]
pub fn entry_user(data: &[u8]) -> Option<String> {
    let header = internal_raft_request::header(data)?;
    Some(header.username).filter(|name| !name.is_empty())
}

impl OwnRevision {
    /// Decodes its request.
    #[must_use]
    pub fn request(&self) -> Option<Request> {
        match internal_raft_request::decode(&self.entry).ok()?.content {
            Content::Request(request) => Some(*request),
            Content::NoOp | Content::Unknown => None,
        }
    }
}

impl Proposals {
    /// See [`Member::announce_authors`](crate::Member::announce_authors).
    pub(crate) fn announce_authors(&mut self, authors: &mut Vec<(Token, Author)>) {
        if let Some(own) = &mut self.own_revisions {
            own.announced.clear();
            own.announced.extend(authors.drain(..));
        }
        authors.clear();
    }

    /// Returns the revisions of this member's requests since the last call, and the ones that it has skipped.
    pub(crate) fn take_own_revisions(&mut self) -> (Vec<OwnRevision>, Option<SkippedRevisions>) {
        let Some(state) = &mut self.own_revisions else {
            return (Vec::new(), None);
        };
        (std::mem::take(&mut state.applied), state.skipped.take())
    }

    /// Returns the revisions since the last call whose entries name a user, each with that user.
    pub(crate) fn take_revision_users(&mut self) -> Vec<(i64, String)> {
        let state = self.own_revisions.as_mut();
        state.map_or_else(Vec::new, |state| std::mem::take(&mut state.users))
    }

    /// Records the user of the revision that an applied entry has created, if it has created one.
    pub(crate) fn note_user(
        &mut self,
        stores: &Stores,
        user: Option<String>,
        revision_before: i64,
    ) {
        let revision = stores.kv.current_revision();
        if let Some(state) = &mut self.own_revisions
            && revision > revision_before
            && let Some(user) = user.filter(|name| !name.is_empty())
        {
            state.users.push((revision, user));
        }
    }

    /// Removes and returns the announced author of a proposal that can create a revision. Also drops the authors announced
    /// before it, whose proposals were cancelled.
    pub(super) fn take_announced(&mut self, token: Token, request: &Request) -> Option<Author> {
        let changes_keys = matches!(
            request,
            Request::Put(_) | Request::DeleteRange(_) | Request::Txn(_) | Request::LeaseRevoke(_)
        );
        if !changes_keys {
            return None;
        }
        let announced = &mut self.own_revisions.as_mut()?.announced;
        let position = announced
            .iter()
            .position(|(announced_token, _)| *announced_token == token)?;
        announced.drain(..position);
        let (_, author) = announced.pop_front()?;
        Some(author)
    }

    /// Stores the author of the request that was proposed last. Forgets the oldest authors if too many have no waiting caller.
    pub(super) fn keep_author(&mut self, cx: &Context, author: Option<Author>) {
        if let (Some(state), Some(author)) = (&mut self.own_revisions, author) {
            state.proposed.insert(cx.ids.last(), author);
            let kept_max = self.waiters.len() + cx.settings.thresholds.abandoned_authors;
            while state.proposed.len() > kept_max {
                state.proposed.pop_first();
            }
        }
    }

    /// Records the revision that an applied entry has created, if its request `id` is one of this member. `revision_before` is
    /// the revision before the entry.
    pub(crate) fn note_own_revision(
        &mut self,
        cx: &Context,
        stores: &Stores,
        id: u64,
        entry: &Entry,
        outcome: &EntryOutcome<'_>,
        revision_before: i64,
    ) {
        let (Some(state), EntryOutcome::Request(request, result)) =
            (&mut self.own_revisions, outcome)
        else {
            return;
        };
        if !is_request_of(cx.settings.member_id.0, id) {
            return;
        }
        let kept_author = state.proposed.remove(&id);
        // An entry that has changed no key creates no revision, so there is nothing to report.
        let events = stores.kv.newest_events();
        let Some(events) = events.filter(|events| events.main > revision_before) else {
            return;
        };
        // A request id contains only 16 bits of the member id, so an unknown request may be that of another member.
        let members = stores.cluster.members();
        let mut others = members.filter(|member| member.id != cx.settings.member_id.0);
        if kept_author.is_none() && others.any(|member| is_request_of(member.id, id)) {
            return;
        }
        let author_from_entry = || Author {
            user: entry_user(&entry.data).unwrap_or_default(),
            remote: None,
            method: request.name(),
        };
        state.applied.push(OwnRevision {
            is_recovered: kept_author.is_none(),
            author: kept_author.unwrap_or_else(author_from_entry),
            events: events.clone(),
            succeeded: match result {
                Ok(ApplyResult::Txn(txn)) => Some(txn.succeeded),
                _ => None,
            },
            entry: entry.data.clone(),
        });
    }

    /// Records the revisions after `revision_before` that an installed snapshot has brought, and whose authors
    /// therefore cannot be reported. Also counts this member's unapplied requests that may be among them, each only
    /// once.
    pub(crate) fn skip_own_revisions(
        &mut self,
        cx: &Context,
        stores: &Stores,
        revision_before: i64,
    ) {
        let revisions = revision_before + 1..=stores.kv.current_revision();
        let Some(state) = &mut self.own_revisions else {
            return;
        };
        if revisions.is_empty() {
            return;
        }
        let uncounted_requests = state.proposed.range(state.skipped_until_id + 1..);
        state.skipped = Some(SkippedRevisions {
            revisions,
            requests: uncounted_requests.count() as u64,
        });
        state.skipped_until_id = cx.ids.last();
    }
}
