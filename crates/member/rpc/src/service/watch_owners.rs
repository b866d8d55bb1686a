//! The users of a thread's watch streams, whose permissions are checked again after each change of the auth store.
//!
//! The member publishes such a change before any later revision. So a check before responses leave the hub keeps back all events that
//! follow a revocation. Differs from etcd, which checks a watcher only when it is created.
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_auth::{AuthReader, Identity, KeyRange};
use quorate_frontend::Call;
use quorate_mvcc::{StreamId, WatchHub};

use super::context::Context;
use super::withheld::Withheld;

/// The text that etcd has for a watcher that it refuses.
const REASON: &str = "rpc error: code = PermissionDenied desc = etcdserver: permission denied";

pub(super) struct WatchOwners {
    auth: AuthReader,
    /// Auth revision at the last check; `None` if authentication was off.
    checked_revision: Cell<Option<u64>>,
    withheld: Rc<Withheld>,
    /// True if keys were withheld at the last check.
    was_withholding: Cell<bool>,
    /// A stream that is missing is anonymous.
    owners: RefCell<BTreeMap<StreamId, Identity>>,
}

impl WatchOwners {
    pub(super) fn new(auth: AuthReader, withheld: Rc<Withheld>) -> Self {
        Self {
            withheld,
            was_withholding: Cell::new(false),
            auth,
            checked_revision: Cell::new(None),
            owners: RefCell::default(),
        }
    }

    pub(super) fn insert(&self, stream: StreamId, owner: Identity) {
        if !owner.is_none() {
            self.owners.borrow_mut().insert(stream, owner);
        }
    }

    pub(super) fn remove(&self, stream: StreamId) {
        self.owners.borrow_mut().remove(&stream);
    }

    /// Returns true once after each change that may take a permission away.
    pub(super) fn take_change(&self) -> bool {
        let revision = self.auth.is_enabled().then(|| self.auth.revision());
        let has_new_revision =
            self.checked_revision.replace(revision) != revision && revision.is_some();
        let is_withholding = self.withheld.concerns_watchers();
        let was_withholding = self.was_withholding.replace(is_withholding);
        has_new_revision || (is_withholding && !was_withholding)
    }

    /// Cancels the watchers of a stream whose keys its owner may no longer read.
    pub(super) fn check(&self, hub: &mut WatchHub, stream: StreamId) {
        let owners = self.owners.borrow();
        let anonymous = Identity::NONE;
        let owner = owners.get(&stream).unwrap_or(&anonymous);
        hub.revoke(stream, REASON, |key, range_end| {
            let range = KeyRange { key, range_end };
            self.auth.may_still_read(owner, range) && self.withheld.check_range(range).is_ok()
        });
    }
}

/// Returns the user that a call names without a token, even while authentication is off. Its proof holds for any user of that name.
pub(super) fn owner_without_token(context: &Context, call: &Call) -> Identity {
    let certificate = context.certificate(call);
    let certified = certificate
        .filter(|certificate| !certificate.is_of_gateway && call.metadata.token.is_none())
        .map(|certificate| &*certificate.common_name);
    match call.verified_user.as_deref().or(certified) {
        Some(name) => Identity {
            username: name.to_owned(),
            revision: u64::MAX,
        },
        None => Identity::NONE,
    }
}
