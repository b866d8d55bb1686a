//! The list of the alarms. Code that must decide something for each alarm matches on [`Alarm`], without a wildcard.
//!
//! The released [`AlarmType`](crate::etcdserverpb::AlarmType) cannot gain variants, so a new alarm is added only here.

/// Defines [`Alarm`] from its variants, each with its number and its name in etcd's protocol.
macro_rules! alarms {
    ($($(#[$doc:meta])* $variant:ident = $number:literal, $name:literal;)+) => {
        /// A type of alarm that can be raised.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Alarm {
            $($(#[$doc])* $variant = $number,)+
        }

        impl Alarm {
            /// All types, from the most severe to the mildest.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// Returns its name in etcd's protocol.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }
        }
    };
}

alarms! {
    /// Members have diverged.
    Corrupt = 2, "CORRUPT";
    /// The database has reached its quota.
    NoSpace = 1, "NOSPACE";
}

impl Alarm {
    /// Returns the type with this number, unless that is 0 or unknown.
    #[must_use]
    pub fn of(number: i32) -> Option<Self> {
        let mut all = Self::ALL.iter().copied();
        all.find(|alarm| *alarm as i32 == number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcdserverpb::AlarmType;

    #[test]
    fn released_types_have_their_numbers_and_names() {
        for released in [AlarmType::Nospace, AlarmType::Corrupt] {
            let name = Alarm::of(released.into()).map(Alarm::name);
            assert_eq!(name, Some(released.as_str_name()));
        }
        assert_eq!(Alarm::of(AlarmType::None.into()), None);
    }
}
