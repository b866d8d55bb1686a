//! Summaries of the state that clients and members depend on: keys, leases, users and voters.
//!
//! Members must be compared at the same log index, also under load. So the leader proposes [`StateCapture::request`], which changes
//! nothing, and each member captures its state when it applies that entry. The keys are read later, at the captured revision.
//!
//! A summary leaves out what sound members may hold differently:
//!
//! | left out | reason |
//! |---|---|
//! | history | members compact at different times |
//! | TTLs and checkpoints of leases | as in etcd, they depend on each member's election timeout and feature gates |
//! | password hashes, auth revision | members of etcd 3.4 hashed passwords separately |
//! | names and URLs of members | initial members may call each other by different names |
//! | learners, which are only reported | members of etcd apply their own `--max-learners` |
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use quorate_auth::AuthStore;
use quorate_mvcc::{ReadLimit, Reader};
use quorate_proto::etcdserverpb::{self as pb, AlarmType, alarm_request::AlarmAction};

use crate::{Request, Stores};

/// Member id in the request that makes members capture their state. Requests for alarms have no use for one.
const CAPTURE_MARK: u64 = u64::from_be_bytes(*b"qcapture");

/// Number of the items in one part of the state, and their CRC-32.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Part {
    count: u64,
    crc: u32,
}

impl Part {
    fn of_ids(ids: impl Iterator<Item = u64>) -> Self {
        let mut part = Self::default();
        ids.for_each(|id| part.add(&id.to_be_bytes()));
        part
    }

    fn add(&mut self, item: &[u8]) {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc);
        hasher.update(&(item.len() as u64).to_be_bytes());
        hasher.update(item);
        self.crc = hasher.finalize();
        self.count += 1;
    }
}

/// Summary of a member's state after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateSummary {
    revision: i64,
    keys: Part,
    leases: Part,
    users: Part,
    voters: Part,
    learners: Part,
}

/// A member's state after one entry, whose keys are not read yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StateCapture {
    index: u64,
    without_keys: StateSummary,
}

impl StateCapture {
    /// Returns the request at whose entry each member captures its state. For etcd it lists alarms.
    #[must_use]
    pub fn request() -> Request {
        Request::Alarm(pb::AlarmRequest {
            action: AlarmAction::Get.into(),
            member_id: CAPTURE_MARK,
            alarm: AlarmType::Corrupt.into(),
        })
    }

    /// Captures the state of `stores` if `request`, from the entry at `index`, asks for that. The leases are sorted by
    /// id, because a leader lists them in another order than its followers.
    pub(crate) fn if_requested(request: &Request, index: u64, stores: &Stores) -> Option<Self> {
        if *request != Self::request() {
            return None;
        }
        // A leader lists its leases by their end.
        let mut leases = stores.lessor.leases();
        leases.sort_unstable();
        let members = |is_learner| {
            let members = stores.cluster.members();
            Part::of_ids(members.filter(|m| m.is_learner == is_learner).map(|m| m.id))
        };
        let without_keys = StateSummary {
            revision: stores.kv.current_revision(),
            keys: Part::default(),
            leases: Part::of_ids(leases.iter().map(|id| id.0.cast_unsigned())),
            users: users_of(&stores.auth),
            voters: members(false),
            learners: members(true),
        };
        Some(Self {
            index,
            without_keys,
        })
    }

    /// Returns the index of the entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Reads all keys at the captured revision, and returns the summary. Calls `pause` after each `step_bytes` of key-values.
    ///
    /// # Errors
    /// The revision was compacted meanwhile, or the database cannot be read.
    pub fn summarize(
        &self,
        reader: &Reader,
        step_bytes: usize,
        mut pause: impl FnMut(),
    ) -> Result<StateSummary, quorate_mvcc::Error> {
        let mut summary = self.without_keys;
        let all = pb::RangeRequest {
            key: Bytes::from_static(b"\0"),
            range_end: Bytes::from_static(b"\0"),
            revision: summary.revision,
            ..pb::RangeRequest::default()
        };
        for mut cursor in reader.pin_range(&all, ReadLimit::NONE)?.cursors() {
            // A cursor has a summary once it has returned all of its keys.
            while cursor.summary().is_none() {
                for kv in cursor.next_kvs(step_bytes)? {
                    summary.keys.add(&kv);
                }
                pause();
            }
        }
        Ok(summary)
    }
}

/// Returns the checksum of the state of authentication, the users with their roles, and the roles with their
/// permissions. Its count is the number of users and roles.
fn users_of(auth: &AuthStore) -> Part {
    let mut part = Part::default();
    let users = auth.user_list();
    let roles = auth.role_list();
    part.add(&[u8::from(auth.is_enabled())]);
    for user in &users {
        part.add(user.as_bytes());
        let user_roles = auth.user_get(user).unwrap_or_default();
        part.add(user_roles.join("\0").as_bytes());
    }
    for role in &roles {
        part.add(role.as_bytes());
        // Permissions are sorted here, because versions of etcd store those with the same key in different orders.
        let permissions = auth.role_get(role).unwrap_or_default();
        let mut encoded: Vec<_> = permissions.iter().map(|p| p.encode_to_vec()).collect();
        encoded.sort_unstable();
        for permission in &encoded {
            part.add(permission);
        }
    }
    part.count = (users.len() + roles.len()) as u64;
    part
}

impl StateSummary {
    /// Returns the parts with their names. The learners come last.
    fn parts(&self) -> [(&'static str, Part); 5] {
        [
            ("keys", self.keys),
            ("leases", self.leases),
            ("users and roles", self.users),
            ("voters", self.voters),
            ("learners", self.learners),
        ]
    }

    /// Returns a number that is equal for members that may serve together. It leaves out the learners.
    pub(crate) fn fingerprint(&self) -> u64 {
        let without_learners = Self {
            learners: Part::default(),
            ..*self
        };
        u64::from(crc32fast::hash(&without_learners.encode()))
    }

    /// Describes the parts in which `other` differs, for the log. The text is empty if none does.
    #[must_use]
    pub fn differences(&self, other: &Self) -> String {
        let mut texts = Vec::new();
        if self.revision != other.revision {
            let here = self.revision;
            let there = other.revision;
            texts.push(format!("revision ({here} here, {there} there)"));
        }
        for ((name, here), (_, there)) in self.parts().into_iter().zip(other.parts()) {
            if here.count != there.count {
                let here = here.count;
                let there = there.count;
                texts.push(format!("{name} ({here} here, {there} there)"));
            } else if here != there {
                texts.push(format!("{name} ({} on both, but not the same)", here.count));
            }
        }
        texts.join(", ")
    }

    /// Encodes the summary for other members.
    ///
    /// **Shape**: the revision, 8 bytes; then for keys, leases, users, voters and learners the count, 8 bytes, and the CRC-32, 4
    /// bytes. Numbers are big endian. Further bytes are ignored.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        bytes.put_i64(self.revision);
        for (_, part) in self.parts() {
            bytes.put_u64(part.count);
            bytes.put_u32(part.crc);
        }
        bytes.freeze()
    }

    /// Decodes the result of [`Self::encode`]. Returns `None` if it is too short.
    #[must_use]
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let revision = bytes.try_get_i64().ok()?;
        let mut part = || {
            Some(Part {
                count: bytes.try_get_u64().ok()?,
                crc: bytes.try_get_u32().ok()?,
            })
        };
        Some(Self {
            revision,
            keys: part()?,
            leases: part()?,
            users: part()?,
            voters: part()?,
            learners: part()?,
        })
    }
}

#[cfg(test)]
impl StateSummary {
    /// Returns a summary with one key of this content, and this number of learners.
    pub(crate) fn sample(key: u64, learners: u64) -> Self {
        Self {
            revision: 2,
            keys: Part::of_ids([key].into_iter()),
            leases: Part::of_ids(0..2),
            users: Part::default(),
            voters: Part::of_ids(0..3),
            learners: Part::of_ids(0..learners),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_summary_decodes_to_same_value_and_short_one_is_rejected() {
        let summary = StateSummary::sample(7, 1);
        let bytes = summary.encode();
        assert_eq!(StateSummary::decode(&bytes), Some(summary));
        assert!((0..bytes.len()).all(|len| StateSummary::decode(&bytes[..len]).is_none()));
    }

    #[test]
    fn differences_name_their_parts() {
        let own = StateSummary::sample(7, 1);
        assert_eq!(own.differences(&own), "");
        assert_eq!(
            own.differences(&StateSummary::sample(8, 2)),
            "keys (1 on both, but not the same), learners (1 here, 2 there)"
        );
    }
}
