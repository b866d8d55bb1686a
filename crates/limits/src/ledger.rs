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
const BATCH: (usize, usize) = (1_000, 1 << 20);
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
    /// Time of the last refusal, its cause, and the usage of that.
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
    /// Counts the prefixes of the rules. It reads the whole index of their keys. The `known` children stay apart.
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
        known.iter().for_each(|child| _ = ledger.place_of(child));
        for all in rules.heads().into_iter().map(prefix_request) {
            reader.visit_sizes(
                &KeyRange::from_wire(&all.key, &all.range_end),
                0,
                ledger.revision,
                |key, sizes| {
                    if let Some(at) = ledger.place_of(key) {
                        ledger.accounts[at].used += Amounts {
                            live_bytes: sizes.live,
                            keys: (sizes.live > 0).into(),
                            history_bytes: sizes.stored - sizes.live,
                        };
                    }
                },
            );
        }
        while !ledger.catch_up(reader) {}
        ledger
    }

    /// Takes the writes under way and the rates of the ledger that this one replaces.
    pub(crate) fn inherit(&mut self, old: &Self) {
        let patterns = BTreeMap::from_iter(self.rules.all().iter().map(Rule::pattern).zip(0..));
        for account in &old.accounts {
            let place = match &account.child {
                Some(child) if account.activity.pending.get() != Amounts::default() => {
                    self.place_of(child)
                }
                Some(child) => self.children.get(child).copied(),
                None => patterns.get(&old.rule_of(account).pattern()).copied(),
            };
            if let Some(at) = place {
                let activity = account.activity.clone();
                let rule = self.accounts[at].rule;
                let is_same = self.rules.all()[rule] == *old.rule_of(account);
                self.accounts[at].activity = Activity {
                    refusal: activity.refusal.filter(|_| is_same),
                    ..activity
                };
            }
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

    /// Returns the place of a key's account, which it opens if that is new.
    fn place_of(&mut self, key: &[u8]) -> Option<usize> {
        let (rule, len) = self.rules.find(key)?;
        if self.rules.all()[rule].tails.is_empty() {
            return Some(rule);
        } else if let Some(at) = self.children.get(&key[..len]) {
            return Some(*at);
        } else if self.children.len() >= CHILDREN_MAX || len > CHILD_BYTES_MAX {
            return Some(rule);
        }
        let child = key[..len].to_vec();
        let at = self.accounts.len();
        self.children.insert(child.clone(), at);
        self.accounts.push(Account {
            rule,
            child: Some(child),
            ..Account::default()
        });
        Some(at)
    }

    /// Counts the next few revisions that the store has published. Returns true if there are no further ones.
    pub(crate) fn catch_up(&mut self, reader: &Reader) -> bool {
        let log = reader.event_log();
        let first = self.revision + 1;
        let last = log.last_revision();
        if last < first || self.accounts.is_empty() {
            return true;
        }
        let mut revisions = std::mem::take(&mut self.events);
        log.read(first, last + 1, BATCH.0, BATCH.1, &mut revisions);
        self.revision = revisions.last().map_or(last, |revision| revision.main);
        if revisions.is_empty()
            || revisions
                .iter()
                .any(|revision| revision.events.len() > EVENTS_MAX)
        {
            self.walked = None;
            revisions.clear();
        }
        for event in revisions.iter().flat_map(|revision| &revision.events) {
            let Some(at) = self.place_of(&event.key) else {
                continue;
            };
            let old = reader.key_state(&event.key, event.revision).live;
            let bytes = i64::try_from(event.record.len()).unwrap_or(0);
            let live = if event.kind == EventKind::Put {
                bytes
            } else {
                0
            };
            self.accounts[at].used += Amounts {
                live_bytes: live - old,
                keys: i64::from(live > 0) - i64::from(old > 0),
                history_bytes: old + bytes - live,
            };
        }
        revisions.clear();
        self.events = revisions;
        self.revision == last
    }

    /// Adds a put to a ticket, or returns the place of the account that refuses it.
    pub(crate) fn admit(
        &mut self,
        put: &PutRequest,
        ticket: &mut Ticket,
        at: &mut PutContext<'_>,
    ) -> Result<(), usize> {
        let Some(place) = self.place_of(&put.key) else {
            return Ok(());
        };
        let rule = self.rule_of(&self.accounts[place]);
        let limits = rule.limits;
        let reader = &at.stores.handles.reader;
        if rule.only_warns {
            return Ok(());
        }
        // A write leaves the pending ones only after its events are published. So in this order none is missed.
        let pending = self.accounts[place].activity.pending.get();
        while !self.catch_up(reader) {}
        let account = &mut self.accounts[place];
        let mut used = account.used;
        used += pending;
        let activity = &mut account.activity;
        if let Some(growth) = estimated_growth(limits, used, put) {
            ticket.add(&activity.pending, growth);
            return Ok(());
        }
        let next = Revision::new(self.revision + 1, 0);
        let put = Put::new(put, reader.key_state(&put.key, next));
        let keeps_rates =
            || !(at.is_likely)() || put.take_from(at.now_ms, &mut activity.rate, at.key_rates);
        if let Some(resource) = put.refusal(limits, used, keeps_rates) {
            activity.refusal = Some((at.now_ms, resource, account.used.of(resource)));
            return Err(place);
        }
        ticket.add(&activity.pending, put.growth());
        Ok(())
    }

    /// Returns the limit that an account has reached, or for which it has just refused a write and not shrunk since.
    pub(crate) fn reached(&self, account: &Account, now_ms: u64) -> Option<Resource> {
        let limits = self.rule_of(account).limits;
        let is_reached =
            |resource: &Resource| (1..=account.used.of(*resource)).contains(&limits.of(*resource));
        let refusal = account.activity.refusal.filter(|(ms, resource, used)| {
            now_ms < ms + REFUSING_MS && account.used.of(*resource) >= *used
        });
        refusal
            .map(|(_, resource, _)| resource)
            .or(Resource::ALL.into_iter().find(is_reached))
    }

    pub(crate) fn describe(&self, account: &Account, now_ms: u64) -> Limited {
        let rule = self.rule_of(account);
        Limited {
            prefix: escape_start(
                &account.child.clone().unwrap_or_else(|| rule.pattern()),
                CHILD_BYTES_MAX,
            ),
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
