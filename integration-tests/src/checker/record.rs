//! Recording of the requests and results of clients.

use bytes::Bytes;

/// Prefix of the keys of an operator, whose calls are not recorded.
pub const UNRECORDED_PREFIX: &str = "u/";

/// Maximum length of a stored value. Longer values are stored as a prefix and a hash.
const VALUE_BYTES_MAX: usize = 48;
/// Length of this prefix.
const VALUE_BYTES_KEPT: usize = 32;

/// Key range, as in the API: no end for a single key, and a zero byte as the end for all keys from `key` on.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// First key.
    pub key: Bytes,
    /// Key after the last one.
    pub end: Bytes,
}

impl KeyRange {
    /// Returns the range of one key.
    #[must_use]
    pub fn single(key: &[u8]) -> KeyRange {
        KeyRange {
            key: Bytes::copy_from_slice(key),
            end: Bytes::new(),
        }
    }

    /// Returns the range of all keys with this prefix, whose last byte must be below 255.
    ///
    /// # Panics
    /// The prefix is empty or ends with the byte 255.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> KeyRange {
        let mut end = prefix.to_vec();
        let last = end.last_mut().expect("a prefix has a byte");
        *last = last.checked_add(1).expect("a prefix ends below 255");
        KeyRange {
            key: Bytes::copy_from_slice(prefix),
            end: end.into(),
        }
    }

    /// Returns the range of all keys.
    #[must_use]
    pub fn all() -> KeyRange {
        KeyRange {
            key: Bytes::from_static(b"\0"),
            end: Bytes::from_static(b"\0"),
        }
    }

    /// Returns true if the range contains the key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            b"" => self.key == key,
            b"\0" => &self.key[..] <= key,
            end => &self.key[..] <= key && key < end,
        }
    }
}

/// Key-value pair, as a member returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kv {
    /// Key.
    pub key: Bytes,
    /// Value, as [`shorten`] returns it.
    pub value: Bytes,
    /// Revision that created the key.
    pub created: i64,
    /// Revision that last wrote the key.
    pub modified: i64,
    /// Number of writes since the creation.
    pub version: i64,
    /// Lease of the key, or 0.
    pub lease: i64,
}

/// Returns a value itself, or a prefix and a hash of a long value.
#[must_use]
pub fn shorten(value: &Bytes) -> Bytes {
    if value.len() <= VALUE_BYTES_MAX {
        return Bytes::copy_from_slice(value);
    }
    // FNV-1a, 64 bits.
    let hash = value.iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    });
    let mut short = value[..VALUE_BYTES_KEPT].to_vec();
    short.extend(format!("{hash:016x}").as_bytes());
    short.into()
}

/// Operator of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Relation {
    /// Equal.
    Equal,
    /// Not equal.
    NotEqual,
    /// Greater than the given value.
    Greater,
    /// Less than the given value.
    Less,
}

/// Condition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Comparison {
    /// Condition on the version of a key, which is 0 for a missing key.
    Version(Bytes, Relation, i64),
    /// Condition on the revision of the last write, which is 0 for a missing key.
    Modified(Bytes, Relation, i64),
    /// Condition on the value. It is always false for a missing key.
    Value(Bytes, Relation, Bytes),
}

/// Operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Op {
    /// Put of a key.
    Put {
        /// Key.
        key: Bytes,
        /// Value. It is unique in the recording.
        value: Bytes,
        /// Lease, or 0.
        lease: i64,
        /// True if the response must contain the previous pair.
        previous: bool,
    },
    /// Deletion of keys.
    Delete {
        /// Range of the keys.
        range: KeyRange,
        /// True if the response must contain the previous pairs.
        previous: bool,
    },
    /// Read of keys.
    Range(KeyRange),
}

/// Consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// State at a time during the call.
    Linearizable,
    /// Current state of the member.
    Serializable,
}

/// Transaction. A plain put, delete or range is a transaction without conditions and with one operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Txn {
    /// Conditions for the first branch. All of them must be true.
    pub conditions: Vec<Comparison>,
    /// Operations if the conditions are true.
    pub then: Vec<Op>,
    /// Operations if they are not.
    pub otherwise: Vec<Op>,
    /// Consistency of a read-only transaction. Writes are always linearizable.
    pub reading: ReadMode,
    /// Revision that a plain range requests, or 0 for the current one.
    pub at: i64,
}

/// Request to a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Read or write of keys.
    Keys(Txn),
    /// Compaction at a revision.
    Compact(i64),
    /// Grant of a lease.
    Grant {
        /// Lease id. It is never reused.
        lease: i64,
        /// Requested TTL in seconds.
        ttl: i64,
    },
    /// Renewal of a lease.
    Renew(i64),
    /// Revocation of a lease.
    Revoke(i64),
}

impl Request {
    /// Creates a plain put.
    #[must_use]
    pub fn put(key: &[u8], value: &[u8], lease: i64) -> Request {
        Request::one(
            Op::Put {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
                lease,
                previous: false,
            },
            ReadMode::Linearizable,
            0,
        )
    }

    /// Creates a request with a single operation. `at` is the revision of a range.
    #[must_use]
    pub fn one(op: Op, reading: ReadMode, at: i64) -> Request {
        Request::Keys(Txn {
            conditions: Vec::new(),
            then: vec![op],
            otherwise: Vec::new(),
            reading,
            at,
        })
    }
}

/// Result of an operation in a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OpResult {
    /// Result of a put, with the previous pair if requested.
    Put(Option<Kv>),
    /// Result of a delete: the number of keys, and the previous pairs if requested.
    Delete(i64, Vec<Kv>),
    /// Result of a range.
    Range(Vec<Kv>),
}

/// Response of a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Answer {
    /// Revision in the header.
    pub revision: i64,
    /// True if the conditions were true.
    pub succeeded: bool,
    /// Results of the operations in the executed branch.
    pub results: Vec<OpResult>,
    /// TTL of the lease in seconds, or 0 if it does not exist.
    pub ttl: i64,
}

/// Result of a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// The call succeeded with this response.
    Done(Answer),
    /// The call failed, and the error proves that it had no effect.
    Refused(String),
    /// The effect is unknown: the error does not tell, or there was no response. The request may also take effect later.
    Unknown(String),
}

impl Reply {
    /// Returns the response, if there is one.
    #[must_use]
    pub fn answer(&self) -> Option<&Answer> {
        match self {
            Reply::Done(answer) => Some(answer),
            _ => None,
        }
    }
}

/// Call of a client.
#[derive(Debug, Clone)]
pub struct Call {
    /// Client. Each client has only one call at a time.
    pub client: usize,
    /// Member that was called.
    pub member: usize,
    /// Epoch of the member's process, if the call began and ended in the same one.
    pub life: Option<u64>,
    /// Time of the request, in microseconds since the start of the recording.
    pub begun_us: u64,
    /// Time of the response, on the same clock.
    pub ended_us: u64,
    /// Request.
    pub request: Request,
    /// Result.
    pub reply: Reply,
}

/// Event of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// True for a put. For a delete, only key and revision are valid.
    pub is_put: bool,
    /// New pair.
    pub kv: Kv,
    /// Previous pair, if the watch requested it.
    pub previous: Option<Kv>,
}

/// Response of a watch.
#[derive(Debug, Clone, Default)]
pub struct Message {
    /// Time of arrival.
    pub at_us: u64,
    /// Revision in the header.
    pub revision: i64,
    /// Events. Empty for a progress notification.
    pub events: Vec<Event>,
    /// True for the first response, which confirms the creation.
    pub is_created: bool,
    /// Compact revision of a watch that was canceled because of it, or 0.
    pub compacted: i64,
    /// Reason of a cancellation that is not for a compaction.
    pub refusal: Option<String>,
}

/// Watch, from its creation to the end of its stream.
#[derive(Debug, Clone)]
pub struct Watch {
    /// Client.
    pub client: usize,
    /// Watched member.
    pub member: usize,
    /// Watched range.
    pub range: KeyRange,
    /// Start revision, or 0 for all events after the creation.
    pub from: i64,
    /// True if the events must contain the previous pairs.
    pub previous: bool,
    /// True if the member's database was damaged. It leaves out a previous pair that it cannot read.
    pub may_lack_previous: bool,
    /// Received responses.
    pub messages: Vec<Message>,
}

/// Hash of a member's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hash {
    /// Name of the member.
    pub member: String,
    /// Revision of the hash.
    pub revision: i64,
    /// Compact revision of the hash.
    pub compacted: i64,
    /// Value of the hash.
    pub hash: u32,
}

/// Recording of everything that clients saw, from the first revision of the cluster on.
#[derive(Debug, Clone, Default)]
pub struct Recording {
    /// Calls in any order.
    pub calls: Vec<Call>,
    /// Watches in any order. Those of all keys together show every revision.
    pub watches: Vec<Watch>,
    /// Hashes of the members.
    pub hashes: Vec<Hash>,
    /// True if somebody has written keys with [`UNRECORDED_PREFIX`].
    pub has_unrecorded_writes: bool,
}
