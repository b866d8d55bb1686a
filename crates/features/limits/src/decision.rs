//! Decides about one put in a prefix with limits. Deletions never come here.
//!
//! | the put would exceed | it passes all the same if |
//! |---|---|
//! | the keys, or the live bytes with a new key | never |
//! | the live bytes by more than a tenth, with a key that exists | it grows little, and the key is tiny or seldom written |
//! | the history | it is a new key or a seldom written one, and there is room; it is small, and keeps a low rate |
use quorate_insight::limits::{Amounts, Resource};
use quorate_mvcc::KeyState;
use quorate_proto::etcdserverpb::PutRequest;

/// Largest record of a leader, and largest small one, in bytes.
const TINY_BYTES: i64 = 2 << 10;
const SMALL_BYTES: i64 = 16 << 10;
/// Growth in bytes that marks an object of Kubernetes as deleted, or gives it a finalizer.
const LITTLE_BYTES: i64 = 512;
/// Number of old versions up to which a key is seldom written.
const OLD_VERSIONS_MAX: usize = 2;
/// Usual size of a record without its key and its value, and the most by which it differs from that, in bytes.
const OVERHEAD_BYTES: i64 = 24;
/// Rates at the limit of the history in bytes per second: of one key, and of all keys of a prefix.
const KEY_RATE: u64 = 2 << 10;
const PREFIX_RATE: u64 = 8 << 10;
/// Time for which a rate can be saved up, in microseconds.
const BURST_US: u64 = 8_000_000;
/// Number of rates that all keys share, by their hashes.
const KEY_SLOTS: usize = 4_096;
/// Kubernetes puts this key before each compaction.
pub(crate) const COMPACTION_KEY: &[u8] = b"compact_rev_key";
/// Parts of the keys with which Kubernetes keeps its leaders, its nodes and its API servers alive.
const LEASE_PARTS: [&[u8]; 2] = [b"/leases/kube-", b"/masterleases/"];

/// A put, with the key as it is now.
pub(crate) struct Put<'a> {
    key: &'a [u8],
    /// Estimated size of its record.
    bytes: i64,
    old: KeyState,
}

/// A token bucket: the time in microseconds at which it is full again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Rate(u64);

/// The rates of single keys.
#[derive(Debug, Default)]
pub(crate) struct KeyRates(Vec<Rate>);

/// Returns the estimated size of a put's record, without a value that it keeps.
pub(crate) fn record_bytes(put: &PutRequest) -> i64 {
    i64::try_from(put.key.len() + put.value.len()).unwrap_or(0) + OVERHEAD_BYTES
}

/// Returns true for the put that Kubernetes makes before each compaction. No limit may stop it, or the history would
/// never be compacted.
pub(crate) fn is_exempt(put: &PutRequest) -> bool {
    put.key == COMPACTION_KEY && record_bytes(put) <= TINY_BYTES
}

/// Estimates what a put adds to its prefix, without a lookup of its key. Returns `None` if the estimate does not suffice: the put keeps
/// a value of unknown size, or the prefix would exceed half of a limit.
pub(crate) fn estimated_growth(
    limits: Amounts,
    used: Amounts,
    put: &PutRequest,
) -> Option<Amounts> {
    if put.ignore_value {
        return None;
    }
    // The worst case is assumed for each limit: the key may be new, or the put may turn a record of the same size into
    // history.
    let bytes = record_bytes(put);
    let growth = Amounts {
        live_bytes: bytes,
        keys: 1,
        history_bytes: bytes,
    };
    for resource in Resource::ALL {
        let limit = limits.of(resource);
        let is_limited = limit != 0;
        let used_after = used.of(resource) + growth.of(resource);
        if is_limited && 2 * used_after > limit {
            return None;
        }
    }
    Some(growth)
}

impl<'a> Put<'a> {
    /// Combines a put with the `old` state of its key. A put that keeps the value is as large as the old record.
    pub(crate) fn new(put: &'a PutRequest, old: KeyState) -> Self {
        let bytes = if put.ignore_value {
            old.live
        } else {
            record_bytes(put)
        };
        Self {
            key: &put.key,
            bytes,
            old,
        }
    }

    fn is_new(&self) -> bool {
        self.old.live == 0
    }

    fn is_seldom_written(&self) -> bool {
        !self.is_new() && self.old.old_versions <= OLD_VERSIONS_MAX
    }

    /// Returns what the put adds to the usage of its prefix; the record that it replaces becomes history. Growth within
    /// the error of the size estimate does not count.
    pub(crate) fn growth(&self) -> Amounts {
        let added_bytes = self.bytes - self.old.live;
        Amounts {
            live_bytes: if added_bytes > OVERHEAD_BYTES {
                added_bytes
            } else {
                0
            },
            keys: self.is_new().into(),
            history_bytes: self.old.live,
        }
    }

    /// Returns the limit for which the put is refused, given what its prefix has `used`, or `None` if it passes.
    ///
    /// `keeps_rates` is called only for a small put that exceeds the history limit. It returns true if the put is within the rates
    /// that are still allowed then.
    pub(crate) fn refusal(
        &self,
        limits: Amounts,
        used: Amounts,
        keeps_rates: impl FnOnce() -> bool,
    ) -> Option<Resource> {
        let exceeded = self.exceeded(limits, used)?;
        if exceeded != Resource::HistoryBytes {
            return Some(exceeded);
        }
        // A new key adds no history itself. It passes until the history exceeds its limit by the limit of live bytes,
        // so that all keys can be deleted once and created again.
        if self.is_new() && used.history_bytes <= limits.history_bytes + limits.live_bytes {
            return None;
        }
        if self.is_small() && (self.is_seldom_written() || keeps_rates()) {
            return None;
        }
        Some(exceeded)
    }

    /// Returns true for an update that grows its value little, such as those with which Kubernetes deletes an object.
    pub(crate) fn is_plain_update(&self) -> bool {
        !self.is_new() && self.growth().live_bytes <= LITTLE_BYTES
    }

    /// Returns the first limit that the put exceeds, in the order keys, live bytes, history.
    fn exceeded(&self, limits: Amounts, used: Amounts) -> Option<Resource> {
        let exceeds = |limit: i64, used: i64, added: i64| limit > 0 && used + added > limit;
        let growth = self.growth();
        if self.is_new() && exceeds(limits.keys, used.keys, 1) {
            return Some(Resource::Keys);
        }

        // An update may exceed the live bytes by a tenth, and a harmless one by any amount.
        let margin_bytes = if self.is_new() {
            0
        } else {
            limits.live_bytes / 10
        };
        let is_harmless =
            self.is_plain_update() && (self.bytes <= TINY_BYTES || self.is_seldom_written());
        if growth.live_bytes > 0
            && !is_harmless
            && exceeds(
                limits.live_bytes + margin_bytes,
                used.live_bytes,
                growth.live_bytes,
            )
        {
            return Some(Resource::LiveBytes);
        }

        // At most half of the limit is charged, so that even a value above the limit can be replaced once after each
        // compaction.
        let replaced_bytes = growth.history_bytes.min(limits.history_bytes / 2);
        exceeds(limits.history_bytes, used.history_bytes, replaced_bytes)
            .then_some(Resource::HistoryBytes)
    }

    /// Returns true for the renewal of a Kubernetes lease object: a tiny update of a key with one of [`LEASE_PARTS`].
    pub(crate) fn is_lease(&self) -> bool {
        let has = |part: &[u8]| self.key.windows(part.len()).any(|window| window == part);
        !self.is_new()
            && self.bytes.max(self.old.live) <= TINY_BYTES
            && LEASE_PARTS.into_iter().any(has)
    }

    fn is_small(&self) -> bool {
        self.bytes.max(self.old.live) <= SMALL_BYTES
    }

    /// Charges the put to the token buckets of its prefix and its key. Returns false, and charges neither, if one has too little.
    /// A Kubernetes lease is charged only to its key.
    pub(crate) fn take_from(
        &self,
        now_ms: u64,
        prefix_rate: &mut Rate,
        key_rates: &mut KeyRates,
    ) -> bool {
        let bytes = self.bytes.max(self.old.live);
        let key_rate = key_rates.bucket_of(self.key);
        let prefix_after = if self.is_lease() {
            Some(*prefix_rate)
        } else {
            prefix_rate.after(now_ms, bytes, PREFIX_RATE)
        };
        let key_after = key_rate.after(now_ms, bytes, KEY_RATE);
        let (Some(prefix_after), Some(key_after)) = (prefix_after, key_after) else {
            return false;
        };
        *prefix_rate = prefix_after;
        *key_rate = key_after;
        true
    }
}

impl KeyRates {
    /// Returns the token bucket that a key shares with others of the same hash. Allocates the buckets at the first call.
    fn bucket_of(&mut self, key: &[u8]) -> &mut Rate {
        self.0.resize(KEY_SLOTS, Rate::default());
        let hash = crc_fast::crc32_iscsi(key) as usize;
        &mut self.0[hash % KEY_SLOTS]
    }
}

impl Rate {
    /// Returns the bucket after a write of `bytes`, or `None` if it has too few tokens. Each write moves the time at
    /// which the bucket is full again, and that may be at most `BURST_US` ahead.
    fn after(self, now_ms: u64, bytes: i64, bytes_per_second: u64) -> Option<Self> {
        let now_us = now_ms * 1_000;
        let full_us = self.0.max(now_us) + bytes.unsigned_abs() * 1_000_000 / bytes_per_second;
        (full_us <= now_us + BURST_US).then_some(Self(full_us))
    }
}
