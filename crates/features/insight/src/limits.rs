//! Usage of prefixes against their limits, and the texts about it.
use std::ops::AddAssign;

use quorate_core::humanized;
use serde::{Deserialize, Serialize};

/// Name of the rule of the prefixes that `--quota-guard` has found.
pub const GUARD_RULE: &str = "quota-guard";
/// Percentage of the quota from which the guard acts.
pub const GUARD_PERCENT: u64 = 90;

/// Something that a rule can limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Resource {
    /// Size of the current versions.
    LiveBytes,
    /// Number of keys.
    Keys,
    /// Size of all other versions, and of deletions.
    HistoryBytes,
}

/// An amount of each [`Resource`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Amounts {
    /// Size of the current versions.
    pub live_bytes: i64,
    /// Number of keys.
    pub keys: i64,
    /// Size of the history.
    pub history_bytes: i64,
}

/// A prefix with limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limited {
    /// The prefix, [escaped](crate::text::escape). With a `*` it stands for the children that are not counted apart.
    pub prefix: String,
    /// Name of its rule.
    pub rule: String,
    /// False if its writes pass all the same.
    pub is_enforced: bool,
    /// Its usage, without the keys that have a longer rule.
    pub used: Amounts,
    /// Its limits; 0 stands for none.
    pub limits: Amounts,
    /// A limit that it has reached, or for which a write was refused in the last minute.
    pub reached: Option<Resource>,
}

impl Resource {
    /// All of them, in the order of [`Amounts::all`].
    pub const ALL: [Self; 3] = [Self::LiveBytes, Self::Keys, Self::HistoryBytes];

    /// Returns its name in a rule.
    #[must_use]
    pub fn name(self) -> &'static str {
        ["live-bytes", "keys", "history-bytes"][self as usize]
    }

    /// Returns an amount of it for people.
    #[must_use]
    pub fn show(self, amount: i64) -> String {
        match self {
            Self::Keys => amount.to_string(),
            _ => humanized(amount.max(0).unsigned_abs()),
        }
    }
}

impl Amounts {
    /// Returns the amounts in the order of [`Resource::ALL`].
    #[must_use]
    pub fn all(self) -> [i64; 3] {
        [self.live_bytes, self.keys, self.history_bytes]
    }

    /// Returns the amount of one resource.
    #[must_use]
    pub fn of(self, resource: Resource) -> i64 {
        self.all()[resource as usize]
    }

    /// Returns the highest ratio of an amount to its limit, in thousandths. Resources whose limit is 0, which means
    /// none, are ignored.
    #[must_use]
    pub fn per_mille_of(self, limits: Self) -> i64 {
        let share = |resource| {
            self.of(resource)
                .saturating_mul(1_000)
                .checked_div(limits.of(resource))
        };
        Resource::ALL
            .into_iter()
            .filter_map(share)
            .max()
            .unwrap_or(0)
    }
}

impl From<[i64; 3]> for Amounts {
    fn from([live_bytes, keys, history_bytes]: [i64; 3]) -> Self {
        Self {
            live_bytes,
            keys,
            history_bytes,
        }
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Self) {
        *self = Self::from(Resource::ALL.map(|resource| self.of(resource) + other.of(resource)));
    }
}

impl Limited {
    /// Returns a sentence without a full stop that compares the prefix's usage with the limit it has reached, or else
    /// with its first limit. For the quota guard, it says that the prefix dominates a nearly full database.
    #[must_use]
    pub fn problem(&self) -> String {
        let prefix = &self.prefix;
        if self.rule == GUARD_RULE {
            let size_bytes = self.used.live_bytes.saturating_add(self.used.history_bytes);
            let size = Resource::LiveBytes.show(size_bytes);
            let consequence = if self.is_enforced {
                ", so writes to that prefix are blocked"
            } else {
                ""
            };
            return format!(
                "the database is near its quota, and the prefix \"{prefix}\" dominates it with {size}{consequence}"
            );
        }
        let first_limited = Resource::ALL
            .into_iter()
            .find(|resource| self.limits.of(*resource) > 0);
        let resource = self
            .reached
            .or(first_limited)
            .unwrap_or(Resource::LiveBytes);
        let used = resource.show(self.used.of(resource));
        let limit = resource.show(self.limits.of(resource));
        let unit = match resource {
            Resource::LiveBytes => "of live data",
            Resource::Keys => "keys",
            Resource::HistoryBytes => "of history",
        };
        let kind = if self.is_enforced {
            "limit"
        } else {
            "warn-only limit"
        };
        format!(
            "the prefix \"{prefix}\" has {used} {unit}, and its {kind} is {limit} ({})",
            self.rule
        )
    }

    /// Returns the error text for a write that this limit refuses: the problem, followed by a remedy.
    #[must_use]
    pub fn refusal(&self) -> String {
        let remedy = match self.reached {
            Some(Resource::HistoryBytes) if self.rule == GUARD_RULE => "compact the history",
            _ if self.rule == GUARD_RULE => "delete unneeded keys under it, then compact",
            Some(Resource::HistoryBytes) => {
                "writes are throttled, and large ones rejected, until the history is compacted"
            }
            _ => "delete unneeded keys under it to make space for this write",
        };
        format!("{}; {remedy}", self.problem())
    }
}
