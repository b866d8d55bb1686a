//! Compares the whole state of a member with the model.
use std::fmt;

use quorate_core::{ClusterMember, Error, Member, Stores};
use quorate_proto::LeaseId;
use quorate_proto::etcdserverpb::{AlarmType, RangeRequest};

use super::Violation;
use super::replies::{range_answer, refusal};
use crate::model::{Model, Peer, published_name};

/// Number of old revisions that are compared.
const OLD_REVISIONS: i64 = 4;

/// Difference between a member's state and the model.
#[derive(Debug, PartialEq, Eq)]
pub enum Mismatch {
    /// The member cannot read its data. A member with a damaged disk may fail like this.
    Unreadable(String),
    /// The data is wrong. No member may ever return wrong data.
    Wrong(String),
}

impl Mismatch {
    /// Converts the error of a read. An error that the log determines is a wrong response here.
    pub fn from_read_error(error: quorate_mvcc::Error) -> Self {
        let error = Error::Mvcc(error);
        match refusal(&error) {
            Some(refused) => Self::Wrong(format!("refuses it: {refused:?}")),
            None => Self::Unreadable(format!("cannot read: {error}")),
        }
    }

    /// Returns true if the mismatch is no violation: the data is only unreadable, and `may_fail` says that the member's
    /// disk has a fault.
    pub fn is_forgiven(&self, may_fail: bool) -> bool {
        may_fail && matches!(self, Self::Unreadable(_))
    }
}

impl From<String> for Mismatch {
    fn from(text: String) -> Self {
        Self::Wrong(text)
    }
}

impl fmt::Display for Mismatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unreadable(text) | Self::Wrong(text)) = self;
        f.write_str(text)
    }
}

/// Checks that a member holds exactly the state of the model at its applied index. If `may_fail` is true, its disk has
/// a fault, and read errors are tolerated.
///
/// # Errors
/// The first difference.
pub fn check_member(
    model: &Model,
    machine: u64,
    member: &Member,
    may_fail: bool,
) -> Result<(), Violation> {
    let applied_index = member.status().applied();
    let members = check_cluster(model, applied_index, member).map_err(Mismatch::Wrong);
    let checks = check_state(model, applied_index, member.stores()).into_iter();
    let mut differs = checks.chain([members]).filter_map(Result::err);
    let Some(why) = differs.find(|why| !why.is_forgiven(may_fail)) else {
        return Ok(());
    };
    let text = format!("m{machine}, which has applied entry {applied_index}, {why}");
    Err(Violation::new("members hold what the log says", text))
}

/// Checks that a restored backup holds the state of the model at the index of the backup.
///
/// # Errors
/// The first difference.
pub fn check_backup(
    model: &Model,
    machine: u64,
    applied_index: u64,
    stores: &Stores,
) -> Result<(), Violation> {
    let is = stores.cluster.version();
    let must = model.cluster_at(applied_index);
    let version = match is == must.version() {
        true => Ok(()),
        false => Err(Mismatch::Wrong(format!(
            "is of version {is}, not {}",
            must.version()
        ))),
    };
    let all = check_state(model, applied_index, stores)
        .into_iter()
        .chain([version]);
    all.collect::<Result<(), _>>().map_err(|why| {
        let text = format!("m{machine}'s backup of entry {applied_index} {why}");
        Violation::new("backups hold what the log says", text)
    })
}

/// Checks all state except the list of members.
fn check_state(model: &Model, applied_index: u64, stores: &Stores) -> [Result<(), Mismatch>; 5] {
    [
        check_keys(model, applied_index, stores),
        check_hashes(model, applied_index, stores),
        check_leases(model, applied_index, stores).map_err(Mismatch::Wrong),
        check_users(model, applied_index, stores).map_err(Mismatch::Wrong),
        check_alarms(model, applied_index, stores).map_err(Mismatch::Wrong),
    ]
}

fn check_keys(model: &Model, applied_index: u64, stores: &Stores) -> Result<(), Mismatch> {
    let reader = stores.kv.reader();
    let revision = model.revision_at(applied_index);
    let compact = model.compact_at(applied_index);
    let is = (reader.current_revision(), reader.compact_revision());
    if is != (revision, compact) {
        let text = format!("is at revision and compact revision {is:?}, not {revision}, {compact}");
        return Err(Mismatch::Wrong(text));
    }
    let oldest = compact.max(1);
    let steps = (1..=OLD_REVISIONS).map(|n| oldest + (revision - oldest) * n / OLD_REVISIONS);
    for at in steps.chain([oldest]) {
        let everything = RangeRequest {
            key: "\0".into(),
            range_end: "\0".into(),
            revision: at,
            ..RangeRequest::default()
        };
        let got = reader
            .range(&everything)
            .map_err(Mismatch::from_read_error)?;
        let got = range_answer(&got)?;
        let expected = model.range(applied_index, &everything);
        if expected.as_ref() != Ok(&got) {
            let text = format!("holds {got:?} at revision {at}, not {expected:?}");
            return Err(Mismatch::Wrong(text));
        }
    }
    Ok(())
}

fn check_hashes(model: &Model, applied_index: u64, stores: &Stores) -> Result<(), Mismatch> {
    let reader = stores.kv.reader();
    let got = reader.hash_kv(0).map_err(Mismatch::from_read_error)?;
    let expected = model.hash(model.revision_at(applied_index), got.compact_revision);
    if expected.is_some_and(|hash| hash != got.hash) {
        let text = format!("hashes to {got:?}, not {expected:?}");
        return Err(Mismatch::Wrong(text));
    }
    Ok(())
}

fn check_leases(model: &Model, applied_index: u64, stores: &Stores) -> Result<(), String> {
    let lessor = &stores.lessor;
    let mut ids: Vec<i64> = lessor.leases().iter().map(|id| id.0).collect();
    ids.sort_unstable();
    let expected = model.leases().all_at(applied_index);
    if ids != expected {
        return Err(format!("has leases {ids:?}, not {expected:?}"));
    }
    for id in ids {
        let keys = lessor.keys(LeaseId(id)).unwrap_or_default();
        let expected = model.keys_of_lease(id, applied_index);
        if keys != expected {
            return Err(format!("has keys {keys:?} on lease {id}, not {expected:?}"));
        }
        let granted = lessor.time_to_live(LeaseId(id), 0).map(|t| t.granted_s);
        let expected = model.leases().at(id, applied_index).map(|l| l.ttl_s);
        if granted != expected {
            return Err(format!("has lease {id} of {granted:?} s, not {expected:?}"));
        }
    }
    Ok(())
}

fn check_users(model: &Model, applied_index: u64, stores: &Stores) -> Result<(), String> {
    let store = &stores.auth;
    let expected = model.auth_at(applied_index);
    let is = (store.is_enabled(), store.revision());
    let must = (expected.is_enabled(), expected.revision());
    if is != must {
        return Err(format!("has authentication {is:?}, not {must:?}"));
    }
    let users = store.user_list();
    let roles = store.role_list();
    if !users.iter().eq(expected.users()) || !roles.iter().eq(expected.roles()) {
        return Err(format!("has users {users:?} and roles {roles:?}"));
    }
    for user in users {
        let roles = store.user_get(&user).map_err(|e| e.to_string())?;
        if Some(&roles) != expected.roles_of(&user).as_ref() {
            return Err(format!("gives {user} the roles {roles:?}"));
        }
    }
    for role in roles {
        let permissions = store.role_get(&role).map_err(|e| e.to_string())?;
        if Some(&permissions) != expected.permissions_of(&role).as_ref() {
            return Err(format!("gives role {role} the permissions {permissions:?}"));
        }
    }
    Ok(())
}

fn check_cluster(model: &Model, applied_index: u64, member: &Member) -> Result<(), String> {
    let is = &member.stores().cluster;
    let must = model.cluster_at(applied_index);
    let members: Vec<Peer> = is.members().map(peer).collect();
    if members != must.members() {
        return Err(format!(
            "knows the members {members:?}, not {:?}",
            must.members()
        ));
    }
    let mut removed: Vec<u64> = is.removed().collect();
    removed.sort_unstable();
    if !removed.iter().copied().eq(must.removed()) {
        let must: Vec<u64> = must.removed().collect();
        return Err(format!(
            "knows the members {removed:?} as removed, not {must:?}"
        ));
    }
    let version = is.version();
    let downgrade = is.downgrade_target();
    if version != must.version() || downgrade.as_deref() != must.downgrade() {
        return Err(format!(
            "is of version {version} on its way to {downgrade:?}"
        ));
    }
    Ok(())
}

fn check_alarms(model: &Model, applied_index: u64, stores: &Stores) -> Result<(), String> {
    let alarms = stores.alarms.list(AlarmType::None.into());
    let alarms: Vec<_> = alarms.iter().map(|a| (a.member_id, a.alarm)).collect();
    if !alarms.iter().eq(model.alarms_at(applied_index).iter()) {
        return Err(format!("has the alarms {alarms:?}"));
    }
    Ok(())
}

fn peer(member: &ClusterMember) -> Peer {
    Peer {
        id: member.id,
        name: published_name(&member.name, &member.client_urls),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

#[cfg(test)]
mod tests {
    use quorate_mvcc::Error;

    use super::*;

    #[test]
    fn only_read_failures_of_faulty_disk_are_tolerated() {
        let unreadable = Mismatch::from_read_error(Error::Poisoned);
        assert!(unreadable.is_forgiven(true));
        assert!(!unreadable.is_forgiven(false));
        let refused = Mismatch::from_read_error(Error::Compacted);
        assert!(!refused.is_forgiven(true), "{refused}");
        assert!(!Mismatch::from("gives 1, not 2".to_owned()).is_forgiven(true));
    }
}
