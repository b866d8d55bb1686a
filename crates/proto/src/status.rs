//! The status of a member, and its alarms.
use crate::etcdserverpb::{AlarmType, StatusRequest, StatusResponse};

impl StatusRequest {
    /// The request of Quorate's tools. etcd takes it for an ordinary one.
    pub const WITH_WARNINGS: Self = Self {
        scrub: None,
        wants_warnings: true,
    };
}

impl StatusResponse {
    /// Returns the status with its warnings among its errors, as `doctor` and `top` read them.
    #[must_use]
    pub fn merged(mut self) -> Self {
        self.errors.append(&mut self.warnings);
        self
    }
}

impl AlarmType {
    /// The types that can be raised, from the most severe to the mildest.
    pub const ALL: [Self; 2] = [Self::Corrupt, Self::Nospace];
}
