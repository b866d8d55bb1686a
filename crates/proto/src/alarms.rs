//! The list of the alarms. Code that must decide something for each alarm matches on its type, without a wildcard.
use crate::etcdserverpb::AlarmType;

/// The types of the alarms that can be raised, from the mildest to the most severe.
pub const ALARM_TYPES: [AlarmType; 2] = [AlarmType::Nospace, AlarmType::Corrupt];

// A new type fails to compile here. Add it to the list above too.
const _: () = match AlarmType::None {
    AlarmType::None | AlarmType::Nospace | AlarmType::Corrupt => {}
};
