//! Limits by prefix in front of a member. Each start draws its own rules, so members differ in them.
use std::collections::BTreeMap;

use quorate_core::{Proposal, StoreHandles, Submission, Token};
use quorate_limits::{GuardMode, Limiter, Rules, Stores, Ticket};
use quorate_mvcc::KeyRange;

use super::World;
use crate::Random;
use crate::check::Violation;

/// One run in this many has limits.
const LIMITS_ONE_IN: u64 = 6;
/// One tick in this many runs the background work of the limiter, and compares its counts.
const CHECK_ONE_IN: u64 = 8;
/// Prefixes of rules. No child of a `*` is the prefix of another rule.
const PREFIXES: [&str; 4] = ["", "k", "k1", "*/"];

/// The limits of a run.
pub(super) struct Limits {
    random: Random,
    members: BTreeMap<u64, MemberLimits>,
}

struct MemberLimits {
    epoch: u64,
    limiter: Limiter,
    tickets: BTreeMap<Token, Ticket>,
}

impl Limits {
    /// Returns `None` if the run has none.
    pub(super) fn draw(seed: u64) -> Option<Self> {
        let mut random = Random::for_purpose(seed, "limits");
        random.one_in(LIMITS_ONE_IN).then(|| Self {
            random,
            members: BTreeMap::new(),
        })
    }

    /// Ends the ticket of a proposal that has its result.
    pub(super) fn finish(&mut self, number: u64, token: Token) {
        self.members
            .entry(number)
            .and_modify(|member| drop(member.tickets.remove(&token)));
    }
}

fn draw_rules(random: &mut Random) -> Rules {
    let record = |prefix: &str| {
        let limits = [
            ("keys", 12),
            ("live-bytes", 2_000),
            ("history-bytes", 10_000),
        ];
        let limits = limits.map(|(name, most)| {
            (
                1,
                name.to_owned(),
                random.between(most / 10, most).to_string(),
            )
        });
        let fields = limits.into_iter().filter(|_| random.one_in(3));
        let fields = Vec::from_iter(fields.chain([(1, "prefix".to_owned(), prefix.to_owned())]));
        random.one_in(2).then_some(fields)
    };
    Rules::parse(&Vec::from_iter(PREFIXES.into_iter().filter_map(record)))
        .expect("the rules are sound")
}

impl World {
    /// Runs `work` with the limits of a running member, its time and its stores, if the run has limits.
    fn with_limits<T>(
        &mut self,
        number: u64,
        work: impl FnOnce(&mut MemberLimits, u64, Stores<'_>) -> T,
    ) -> Option<T> {
        self.limits.as_ref()?;
        let epoch = self.epoch(number);
        let now_ms = self.member_now_ms(number);
        let live = self.running(number)?.member.current_stores();
        let Limits { random, members } = self.limits.as_mut()?;
        members.retain(|machine, limits| *machine != number || limits.epoch == epoch);
        let limits = members.entry(number).or_insert_with(|| {
            let limiter = Limiter::new(
                if random.one_in(2) {
                    GuardMode::Enforce
                } else {
                    GuardMode::Warn
                },
                || {},
            );
            Stores::with(&live, |stores| {
                limiter.set_rules(stores, draw_rules(random))
            });
            MemberLimits {
                epoch,
                limiter,
                tickets: BTreeMap::new(),
            }
        });
        Some(Stores::with(&live, |stores| work(limits, now_ms, stores)))
    }

    /// Takes the proposals that exceed a limit out of a member's submissions, and returns their tokens. After the faults all pass.
    pub(super) fn take_over_limit(
        &mut self,
        number: u64,
        submissions: &mut Vec<Submission>,
    ) -> Vec<Token> {
        let mut refused = Vec::new();
        let take = |limits: &mut MemberLimits, now_ms, stores: Stores<'_>| {
            submissions.retain(|submission| match submission {
                Submission::Propose(Proposal { token, request, .. }) => {
                    let admitted = limits
                        .limiter
                        .admit(now_ms, stores, request, false, || true);
                    let kept = admitted.map(|ticket| limits.tickets.insert(*token, ticket));
                    kept.inspect_err(|_| refused.push(*token)).is_ok()
                }
                Submission::Cancel { token } => {
                    limits.tickets.remove(token);
                    true
                }
                _ => true,
            });
        };
        if !self.nemesis.is_over() {
            self.with_limits(number, take);
        }
        refused
            .iter()
            .for_each(|_| self.hit("write refused by a limit"));
        refused
    }

    /// Now and then, lets the limiter of a member do its background work, and compares its counts with a walk over the keys.
    pub(super) fn check_limits(&mut self, number: u64) {
        if !self
            .limits
            .as_mut()
            .is_some_and(|limits| limits.random.one_in(CHECK_ONE_IN))
        {
            return;
        }
        let compare = |limits: &mut MemberLimits, now_ms, stores: Stores<'_>| {
            limits.limiter.maintain(now_ms, stores);
            let reader = &stores.handles.reader;
            let mut rows = limits.limiter.report(now_ms, stores, &[]);
            rows.retain(|row| {
                row.rule.starts_with("rule-")
                    && reader.compact_revision() == reader.finished_compact_revision()
            });
            let counted =
                BTreeMap::from_iter(rows.into_iter().map(|row| (row.prefix, row.used.all())));
            Some((walk(stores.handles, &counted), counted))
                .filter(|(_, counted)| !counted.is_empty())
        };
        match self.with_limits(number, compare).flatten() {
            Some((walked, counted)) if walked != counted => {
                let text = format!("m{number} counts {counted:?}, and has {walked:?}");
                self.fail(Violation::new("limits count exactly", text));
            }
            Some(_) => self.hit("counts of limits compared"),
            None => {}
        }
    }
}

/// Adds up live bytes, keys and history of some prefixes. A key belongs to the longest one.
fn walk(
    handles: &StoreHandles,
    prefixes: &BTreeMap<String, [i64; 3]>,
) -> BTreeMap<String, [i64; 3]> {
    let mut sums = BTreeMap::from_iter(prefixes.keys().map(|prefix| (prefix.clone(), [0; 3])));
    let all = KeyRange::from_wire(&"\0".into(), &"\0".into());
    let now = handles.reader.current_revision();
    handles.reader.visit_sizes(&all, 0, now, |key, sizes| {
        let key = quorate_insight::text::escape(key);
        if let Some((_, [live, keys, history])) = sums
            .iter_mut()
            .rfind(|(prefix, _)| key.starts_with(*prefix))
        {
            *live += sizes.live;
            *keys += i64::from(sizes.live > 0);
            *history += sizes.stored - sizes.live;
        }
    });
    sums
}
