//! Text form of alarms, as in etcd.
use std::borrow::Cow;

use quorate_proto::etcdserverpb::{AlarmMember, AlarmType};

/// Returns the name of an alarm type, or its number if it has no name.
pub(crate) fn alarm_name(kind: i32) -> Cow<'static, str> {
    match AlarmType::try_from(kind) {
        Ok(alarm) => alarm.as_str_name().into(),
        Err(_) => kind.to_string().into(),
    }
}

/// Returns the text of an alarm, with the ID of the member that raised it if there is one.
pub(crate) fn alarm_text(alarm: &AlarmMember) -> String {
    let name = alarm_name(alarm.alarm);
    match alarm.member_id {
        0 => format!("alarm:{name}"),
        id => format!("memberID:{id}  alarm:{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_formatted_as_in_etcd() {
        let text = |member_id, alarm| alarm_text(&AlarmMember { member_id, alarm });
        assert_eq!(text(5, 1), "memberID:5  alarm:NOSPACE");
        assert_eq!(text(5, 3), "memberID:5  alarm:3");
        assert_eq!(text(0, 2), "alarm:CORRUPT");
    }
}
