//! Active alarms of the cluster, replicated and stored.
use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;
use quorate_backend::{ApplyTxn, Backend, Table};
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmType, alarm_request::AlarmAction,
};

use crate::cluster::{RestoreError, read_table};

/// Set of active alarms, by member and type.
///
/// Source: etcd v3.7.1 server/etcdserver/api/v3alarm/alarms.go. In the table `alarm`, the key is the serialized alarm,
/// and the value is empty.
#[derive(Debug, Default)]
pub struct Alarms {
    active: BTreeSet<(u64, i32)>,
}

impl Alarms {
    /// Restores the alarms from the backend.
    ///
    /// # Errors
    /// Returns an error if the backend cannot be read or a row is not an alarm.
    pub fn restore(backend: &Backend) -> Result<Self, RestoreError> {
        let mut active = BTreeSet::new();
        for (key, _) in read_table(&backend.read()?, Table::Alarm)? {
            // If this member skipped an alarm, it alone would accept writes.
            let corrupt = |_| RestoreError::Corrupt("alarm".to_owned());
            let alarm = AlarmMember::decode(key).map_err(corrupt)?;
            active.insert((alarm.member_id, alarm.alarm));
        }
        Ok(Self { active })
    }

    /// Returns true if any member has an active alarm of this type.
    pub fn is_active(&self, alarm: AlarmType) -> bool {
        self.has(alarm.into())
    }

    /// Returns true if any member has an active alarm of the type with this number.
    pub(crate) fn has(&self, alarm: i32) -> bool {
        self.active.iter().any(|(_, a)| *a == alarm)
    }

    /// Returns the active alarms of a type, ordered by member and type. [`AlarmType::None`] selects all.
    pub fn list(&self, alarm: i32) -> Vec<AlarmMember> {
        let wanted = |a: i32| alarm == AlarmType::None as i32 || a == alarm;
        self.active
            .iter()
            .filter(|(_, a)| wanted(*a))
            .map(|&(member_id, alarm)| AlarmMember { member_id, alarm })
            .collect()
    }

    /// Applies an alarm request. Returns the alarms that it selected or changed.
    ///
    /// Differs from etcd: an unknown action returns an empty list. etcd dereferences a nil response.
    pub(crate) fn apply(&mut self, txn: &mut ApplyTxn, request: &AlarmRequest) -> Vec<AlarmMember> {
        let alarm = AlarmMember {
            member_id: request.member_id,
            alarm: request.alarm,
        };
        let key = alarm.encode_to_vec();
        match AlarmAction::try_from(request.action) {
            Ok(AlarmAction::Get) => self.list(request.alarm),
            Ok(AlarmAction::Activate) if request.alarm != AlarmType::None as i32 => {
                if self.active.insert((alarm.member_id, alarm.alarm)) {
                    txn.put(Table::Alarm, &key, Bytes::new());
                }
                vec![alarm]
            }
            Ok(AlarmAction::Deactivate) if self.active.remove(&(alarm.member_id, alarm.alarm)) => {
                txn.delete(Table::Alarm, &key);
                vec![alarm]
            }
            _ => Vec::new(),
        }
    }
}
