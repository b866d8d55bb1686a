//! All replicated state of a member, and the checks that a committed request must pass before it changes that state.
use std::cell::Cell;

use quorate_auth::{AuthStore, Identity, Stage};
use quorate_backend::Backend;
use quorate_lease::Lessor;
use quorate_mvcc::{ReadLimit, Store, WorkMeter};
use quorate_proto::etcdserverpb::{self as pb, AlarmType};

use crate::alarms::Alarms;
use crate::cluster::Cluster;
use crate::{Error, Request, quota};

/// Maximum number of keys that are read for the response to a replicated request. It is the same as for a read.
const RESPONSE_KEYS_MAX: usize = 50_000_000;
/// Maximum size of such a response in memory, in bytes, approximately.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Work of the permission check for one key of a lease, in the unit of [`WorkMeter`].
pub(crate) const CHECKED_KEY_WORK: usize = 4;

/// Returns how much the member may read and hold in memory for the response to a replicated request. Two values of the
/// maximum size always fit.
///
/// The member reads this data while it applies entries, so later writes wait for it. A caller can check before it
/// proposes whether the response will fit: [`Reader::response_bytes`](quorate_mvcc::Reader::response_bytes).
///
/// Differs from etcd, which builds responses of any size, and then rejects those of 2 GiB or more.
pub fn response_limit(max_request_bytes: usize) -> ReadLimit {
    ReadLimit {
        keys_max: RESPONSE_KEYS_MAX,
        bytes_max: RESPONSE_BYTES_MAX.max(max_request_bytes.saturating_mul(2)),
    }
}

/// All replicated state, restored from the backend. [`crate::Member`] starts with it.
pub struct Stores {
    /// Backend that stores all of them.
    pub backend: Backend,
    /// Keys and values.
    pub kv: Store,
    /// Leases.
    pub lessor: Lessor,
    /// Users and roles.
    pub auth: AuthStore,
    /// Alarms.
    pub alarms: Alarms,
    /// Members and versions.
    pub cluster: Cluster,
}

impl Stores {
    /// Rejects a request that an active CORRUPT or NOSPACE alarm forbids.
    pub(crate) fn check_alarms(&self, request: &Request) -> Result<(), Error> {
        let writes = matches!(
            request,
            Request::Put(_)
                | Request::DeleteRange(_)
                | Request::Txn(_)
                | Request::Compaction(_)
                | Request::LeaseGrant(_)
                | Request::LeaseRevoke(_)
        );
        for alarm in AlarmType::ALL {
            if !self.alarms.has(alarm as i32) {
                continue;
            }
            match alarm {
                AlarmType::Corrupt if writes => return Err(Error::Corrupt),
                AlarmType::Nospace if quota::cost(request) > 0 => return Err(Error::NoSpace),
                AlarmType::Corrupt | AlarmType::Nospace | AlarmType::None => {}
            }
        }
        Ok(())
    }

    /// Checks that the user may make the request, and returns the result. Returns `None` if the request's leases have
    /// more keys to check than the meter allows.
    pub(crate) fn check_auth(
        &self,
        meter: &WorkMeter,
        identity: &Identity,
        request: &Request,
    ) -> Option<Result<(), quorate_auth::Error>> {
        let is_complete = Cell::new(true);
        // A lease whose keys exceed the meter yields none, and the result of the check is then discarded.
        let keys_of = |id| {
            let work = self.lessor.key_count_of(id) * CHECKED_KEY_WORK;
            let fits = meter.charge(work).is_ok();
            if !fits {
                is_complete.set(false);
            }
            self.lessor.iter_keys(id).take_while(move |_| fits)
        };
        let result =
            self.auth
                .authorize_borrowed(identity, Stage::Apply, &request.operation(), keys_of);
        is_complete.get().then_some(result)
    }

    /// Returns true if the cluster version is 3.6 or higher. All members then store lease checkpoints, whatever their
    /// settings.
    ///
    /// Source: etcd v3.7.1 server/lease/lessor.go shouldPersistCheckpoints.
    pub(crate) fn stores_checkpoints(&self) -> bool {
        let version = self.cluster.parsed_version();
        version.is_some_and(|version| (version.major, version.minor) >= (3, 6))
    }

    /// Returns all active alarms, for clients.
    pub(crate) fn alarm_list(&self) -> Vec<pb::AlarmMember> {
        self.alarms.list(AlarmType::None as i32)
    }
}
