//! The usage of each prefix that has a rule.
//!
//! A walk over the key index counts them. From then on the events of the store keep the counts exact, until a compaction or a
//! snapshot changes the index without events.
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_backend::Revision;
use quorate_insight::limits::{Amounts, Limited, Resource};
use quorate_insight::query::prefix_request;
use quorate_insight::text::escape_start;
use quorate_mvcc::{EventKind, KeyRange, Reader, RevisionEvents};
use quorate_proto::etcdserverpb::PutRequest;

use crate::Stores;
use crate::decision::{KeyRates, Put, Rate, estimated_growth};
use crate::rules::{Rule, Rules};
use crate::ticket::{Pending, Ticket};

/// Most children that are counted apart, and the longest prefix of one in bytes. All others of a rule share one count.
const CHILDREN_MAX: usize = 10_000;
const CHILD_BYTES_MAX: usize = 512;
/// Most revisions that are counted at once, and the most memory that they have in the log of events, in bytes.
const BATCH_REVISIONS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;
/// Most events of a revision that are counted. A walk counts a larger one, so that no write waits for it.
const EVENTS_MAX: usize = 20_000;
/// Time after a refusal for which its prefix counts as being at its limit, in milliseconds.
const REFUSING_MS: u64 = 60_000;

/// One prefix.
#[derive(Debug, Default)]
pub(crate) struct Account {
    pub(crate) rule: usize,
    /// `None` for the account that each rule has.
    pub(crate) child: Option<Vec<u8>>,
    pub(crate) used: Amounts,
    pub(crate) activity: Activity,
}

/// The part of an account that outlasts a walk.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity {
    pending: Arc<Pending>,
    rate: Rate,
    /// Time of the last refusal, the resource that caused it, and the usage of that resource then.
    refusal: Option<(u64, Resource, i64)>,
    /// Time of the last line in the log.
    pub(crate) logged_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    pub(crate) rules: Rules,
    /// One for each rule, and then those of the children.
    pub(crate) accounts: Vec<Account>,
    children: BTreeMap<Vec<u8>, usize>,
    /// Last revision that is counted.
    revision: i64,
    /// State of the index at the walk; `None` if events were left out since.
    walked: Option<(u64, i64)>,
    events: Vec<Arc<RevisionEvents>>,
}

impl Ledger {
    /// Creates a ledger by walking the key index under the prefixes of the rules, and then counts the revisions written
    /// meanwhile.
    ///
    /// A child is one of the prefixes that a rule with a `*` matches. The `known` children get their own accounts
    /// first, so that they keep them if there are too many children.
    pub(crate) fn walk(rules: Rules, known: &[Vec<u8>], stores: Stores<'_>) -> Self {
        let reader = &stores.handles.reader;
        let account = |rule| Account {
            rule,
            ..Account::default()
        };
        let mut ledger = Self {
            accounts: (0..rules.all().len()).map(account).collect(),
            walked: Some(stores.index_state()),
            revision: reader.current_revision(),
            rules: rules.clone(),
            ..Self::default()
        };
        for child in known {
            // Opens the child's account.
            ledger.account_index(child);
        }
        for head in rules.heads() {
            let request = prefix_request(head);
            let range = KeyRange::from_wire(&request.key, &request.range_end);
            reader.visit_sizes(&range, 0, ledger.revision, |key, sizes| {
                if let Some(index) = ledger.account_index(key) {
                    ledger.accounts[index].used += Amounts {
                        live_bytes: sizes.live,
                        keys: (sizes.live > 0).into(),
                        history_bytes: sizes.stored - sizes.live,
                    };
                }
            });
        }
        while !ledger.catch_up(reader) {}
        ledger
    }

    /// Takes over the pending writes and the rates from the ledger that this one replaces. Accounts are matched by
    /// their child's prefix, or else by their rule's pattern. The last refusal is kept only if its rule is unchanged.
    pub(crate) fn inherit(&mut self, old: &Self) {
        let patterns = self.rules.all().iter().map(Rule::pattern);
        let index_by_pattern = BTreeMap::from_iter(patterns.zip(0..));
        for old_account in &old.accounts {
            let old_rule = old.rule_of(old_account);
            let index = match &old_account.child {
                // A child with pending writes needs an account even if it has no keys yet.
                Some(child) if old_account.activity.pending.get() != Amounts::default() => {
                    self.account_index(child)
                }
                Some(child) => self.children.get(child).copied(),
                None => index_by_pattern.get(&old_rule.pattern()).copied(),
            };
            let Some(index) = index else {
                continue;
            };
            let mut activity = old_account.activity.clone();
            if self.rule_of(&self.accounts[index]) != old_rule {
                activity.refusal = None;
            }
            self.accounts[index].activity = activity;
        }
    }

    /// Returns the children that are counted apart, and have keys.
    pub(crate) fn known_children(&self) -> Vec<Vec<u8>> {
        let filled = self.accounts.iter().filter(|account| account.used.keys > 0);
        filled.filter_map(|account| account.child.clone()).collect()
    }

    pub(crate) fn rule_of(&self, account: &Account) -> &Rule {
        &self.rules.all()[account.rule]
    }

    pub(crate) fn needs_walk(&self, stores: Stores<'_>) -> bool {
        !self.accounts.is_empty() && self.walked != Some(stores.index_state())
    }

    /// Returns the index of the account that counts a key, or `None` if no rule matches it. Opens the account of a new child,
    /// unless there are too many or its prefix is too long. The account of a rule has the index of that rule.
    fn account_index(&mut self, key: &[u8]) -> Option<usize> {
        let (rule, prefix_len) = self.rules.find(key)?;
        let has_wildcard = !self.rules.all()[rule].tails.is_empty();
        if !has_wildcard {
            return Some(rule);
        }
        let child = &key[..prefix_len];
        if let Some(index) = self.children.get(child) {
            return Some(*index);
        }
        if self.children.len() >= CHILDREN_MAX || prefix_len > CHILD_BYTES_MAX {
            return Some(rule);
        }
        let index = self.accounts.len();
        self.children.insert(child.to_vec(), index);
        self.accounts.push(Account {
            rule,
            child: Some(child.to_vec()),
            ..Account::default()
        });
        Some(index)
    }

    /// Counts the next few revisions that the store has published into the usage of their prefixes. Returns true if
    /// there are no further ones.
    pub(crate) fn catch_up(&mut self, reader: &Reader) -> bool {
        let log = reader.event_log();
        let first = self.revision + 1;
        let last = log.last_revision();
        if last < first || self.accounts.is_empty() {
            return true;
        }
        // `self.events` is an empty buffer that is reused from call to call.
        let mut revisions = std::mem::take(&mut self.events);
        log.read(
            first,
            last + 1,
            BATCH_REVISIONS,
            BATCH_BYTES,
            &mut revisions,
        );
        self.revision = revisions.last().map_or(last, |revision| revision.main);
        let is_too_large = revisions
            .iter()
            .any(|revision| revision.events.len() > EVENTS_MAX);
        if revisions.is_empty() || is_too_large {
            // The log no longer has the events, or they are too many. They are skipped, and a new walk corrects the counts.
            self.walked = None;
            revisions.clear();
        }
        for event in revisions.iter().flat_map(|revision| &revision.events) {
            let Some(index) = self.account_index(&event.key) else {
                continue;
            };
            let live_before = reader.key_state(&event.key, event.revision).live;
            let record_bytes = i64::try_from(event.record.len()).unwrap_or(0);
            let live_after = if event.kind == EventKind::Put {
                record_bytes
            } else {
                0
            };
            // The replaced version becomes history, and so does a tombstone.
            self.accounts[index].used += Amounts {
                live_bytes: live_after - live_before,
                keys: i64::from(live_after > 0) - i64::from(live_before > 0),
                history_bytes: live_before + record_bytes - live_after,
            };
        }
        // A compaction may have removed the versions that these events have replaced.
        if first <= reader.compact_revision() {
            self.walked = None;
        }
        revisions.clear();
        self.events = revisions;
        self.revision == last
    }

    /// Checks a put against the limits of its prefix, counting the writes that are admitted but not applied yet. Adds
    /// its growth to `ticket`, or returns the index of the account that refuses it. A put without an enforced rule
    /// passes uncounted.
    pub(crate) fn admit(
        &mut self,
        put: &PutRequest,
        ticket: &mut Ticket,
        ctx: &mut PutContext<'_>,
    ) -> Result<(), usize> {
        let Some(index) = self.account_index(&put.key) else {
            return Ok(());
        };
        let rule = self.rule_of(&self.accounts[index]);
        let limits = rule.limits;
        let reader = &ctx.stores.handles.reader;
        if rule.only_warns {
            return Ok(());
        }
        // The pending writes are read before the new events are counted. A write stops being pending only after its
        // events are published, so in this order it may be counted twice, but is never missed.
        let pending = self.accounts[index].activity.pending.get();
        while !self.catch_up(reader) {}
        let account = &mut self.accounts[index];
        let mut used = account.used;
        used += pending;
        let activity = &mut account.activity;
        // Far from the limits, an estimate saves the lookup of the key.
        if let Some(growth) = estimated_growth(limits, used, put) {
            ticket.add(&activity.pending, growth);
            return Ok(());
        }
        let next_revision = Revision::new(self.revision + 1, 0);
        let put = Put::new(put, reader.key_state(&put.key, next_revision));
        let keeps_rates = || {
            // Called for a small put beyond the history limit, which may still pass at a low rate. A put in a branch
            // that will probably not run passes without being charged.
            let is_likely = (ctx.is_likely)();
            !is_likely || put.take_from(ctx.now_ms, &mut activity.rate, ctx.key_rates)
        };
        if let Some(resource) = put.refusal(limits, used, keeps_rates) {
            activity.refusal = Some((ctx.now_ms, resource, account.used.of(resource)));
            return Err(index);
        }
        ticket.add(&activity.pending, put.growth());
        Ok(())
    }

    /// Returns the limit that an account has reached, or for which it has just refused a write and not shrunk since.
    pub(crate) fn reached(&self, account: &Account, now_ms: u64) -> Option<Resource> {
        if let Some((refused_ms, resource, used_then)) = account.activity.refusal
            && now_ms < refused_ms + REFUSING_MS
            && account.used.of(resource) >= used_then
        {
            return Some(resource);
        }
        let limits = self.rule_of(account).limits;
        Resource::ALL.into_iter().find(|&resource| {
            let limit = limits.of(resource);
            limit > 0 && account.used.of(resource) >= limit
        })
    }

    /// Returns the report row of an account.
    pub(crate) fn describe(&self, account: &Account, now_ms: u64) -> Limited {
        let rule = self.rule_of(account);
        let prefix = account.child.clone().unwrap_or_else(|| rule.pattern());
        Limited {
            prefix: escape_start(&prefix, CHILD_BYTES_MAX),
            rule: rule.name.clone(),
            is_enforced: !rule.only_warns,
            used: account.used,
            limits: rule.limits,
            reached: self.reached(account, now_ms),
        }
    }
}

/// All that a decision needs beside the ledger.
pub(crate) struct PutContext<'a> {
    pub(crate) now_ms: u64,
    pub(crate) stores: Stores<'a>,
    /// Returns false if the compares of a transaction now lead to its other branch. Its puts then use up no rate.
    pub(crate) is_likely: &'a dyn Fn() -> bool,
    pub(crate) key_rates: &'a mut KeyRates,
}
