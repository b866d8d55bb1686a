//! All gRPC methods, numbered so that counters are arrays and dispatch is a jump.

/// Kind of a method: unary or streaming.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodKind {
    /// One request, one response.
    Unary,
    /// One request, many responses.
    ServerStream,
    /// Many requests, many responses.
    BidiStream,
}

impl MethodKind {
    /// Returns the value of the metrics label `grpc_type`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Unary => "unary",
            Self::ServerStream => "server_stream",
            Self::BidiStream => "bidi_stream",
        }
    }
}

/// Result of the lookup of a request's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodLookup<'a> {
    /// Known method.
    Found(Method),
    /// Unknown method of a known service.
    UnknownMethod {
        /// The service.
        service: &'a str,
        /// The method.
        method: &'a str,
    },
    /// Unknown service.
    UnknownService(&'a str),
    /// Path that does not have the form `/service/method`.
    Malformed,
}

macro_rules! methods {
    ($($(#[$doc:meta])* $id:ident $kind:ident $path:literal,)*) => {
        /// A gRPC method.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum Method {
            $(#[doc = concat!("`", $path, "`")] $id,)*
        }

        impl Method {
            /// All methods, in the order of their numbers.
            pub const ALL: &'static [Method] = &[$(Method::$id,)*];

            /// Number of methods.
            pub const COUNT: usize = Self::ALL.len();

            /// Returns the path, `/service/method`.
            pub fn path(self) -> &'static str {
                match self { $(Self::$id => $path,)* }
            }

            /// Returns the kind of the method.
            pub fn kind(self) -> MethodKind {
                match self { $(Self::$id => MethodKind::$kind,)* }
            }

            fn of_path(path: &str) -> Option<Self> {
                match path { $($path => Some(Self::$id),)* _ => None }
            }
        }
    };
}

methods! {
    KvRange Unary "/etcdserverpb.KV/Range",
    KvPut Unary "/etcdserverpb.KV/Put",
    KvTxn Unary "/etcdserverpb.KV/Txn",
    KvDeleteRange Unary "/etcdserverpb.KV/DeleteRange",
    KvCompact Unary "/etcdserverpb.KV/Compact",
    KvRangeStream ServerStream "/etcdserverpb.KV/RangeStream",
    WatchWatch BidiStream "/etcdserverpb.Watch/Watch",
    LeaseGrant Unary "/etcdserverpb.Lease/LeaseGrant",
    LeaseRevoke Unary "/etcdserverpb.Lease/LeaseRevoke",
    LeaseKeepAlive BidiStream "/etcdserverpb.Lease/LeaseKeepAlive",
    LeaseTimeToLive Unary "/etcdserverpb.Lease/LeaseTimeToLive",
    LeaseLeases Unary "/etcdserverpb.Lease/LeaseLeases",
    ClusterMemberAdd Unary "/etcdserverpb.Cluster/MemberAdd",
    ClusterMemberRemove Unary "/etcdserverpb.Cluster/MemberRemove",
    ClusterMemberUpdate Unary "/etcdserverpb.Cluster/MemberUpdate",
    ClusterMemberList Unary "/etcdserverpb.Cluster/MemberList",
    ClusterMemberPromote Unary "/etcdserverpb.Cluster/MemberPromote",
    MaintenanceAlarm Unary "/etcdserverpb.Maintenance/Alarm",
    MaintenanceStatus Unary "/etcdserverpb.Maintenance/Status",
    MaintenanceDefragment Unary "/etcdserverpb.Maintenance/Defragment",
    MaintenanceHash Unary "/etcdserverpb.Maintenance/Hash",
    MaintenanceHashKv Unary "/etcdserverpb.Maintenance/HashKV",
    MaintenanceSnapshot ServerStream "/etcdserverpb.Maintenance/Snapshot",
    MaintenanceMoveLeader Unary "/etcdserverpb.Maintenance/MoveLeader",
    MaintenanceDowngrade Unary "/etcdserverpb.Maintenance/Downgrade",
    AuthEnable Unary "/etcdserverpb.Auth/AuthEnable",
    AuthDisable Unary "/etcdserverpb.Auth/AuthDisable",
    AuthStatus Unary "/etcdserverpb.Auth/AuthStatus",
    AuthAuthenticate Unary "/etcdserverpb.Auth/Authenticate",
    AuthUserAdd Unary "/etcdserverpb.Auth/UserAdd",
    AuthUserGet Unary "/etcdserverpb.Auth/UserGet",
    AuthUserList Unary "/etcdserverpb.Auth/UserList",
    AuthUserDelete Unary "/etcdserverpb.Auth/UserDelete",
    AuthUserChangePassword Unary "/etcdserverpb.Auth/UserChangePassword",
    AuthUserGrantRole Unary "/etcdserverpb.Auth/UserGrantRole",
    AuthUserRevokeRole Unary "/etcdserverpb.Auth/UserRevokeRole",
    AuthRoleAdd Unary "/etcdserverpb.Auth/RoleAdd",
    AuthRoleGet Unary "/etcdserverpb.Auth/RoleGet",
    AuthRoleList Unary "/etcdserverpb.Auth/RoleList",
    AuthRoleDelete Unary "/etcdserverpb.Auth/RoleDelete",
    AuthRoleGrantPermission Unary "/etcdserverpb.Auth/RoleGrantPermission",
    AuthRoleRevokePermission Unary "/etcdserverpb.Auth/RoleRevokePermission",
    ElectionCampaign Unary "/v3electionpb.Election/Campaign",
    ElectionProclaim Unary "/v3electionpb.Election/Proclaim",
    ElectionLeader Unary "/v3electionpb.Election/Leader",
    ElectionObserve ServerStream "/v3electionpb.Election/Observe",
    ElectionResign Unary "/v3electionpb.Election/Resign",
    LockLock Unary "/v3lockpb.Lock/Lock",
    LockUnlock Unary "/v3lockpb.Lock/Unlock",
    HealthCheck Unary "/grpc.health.v1.Health/Check",
    HealthList Unary "/grpc.health.v1.Health/List",
    HealthWatch ServerStream "/grpc.health.v1.Health/Watch",
    ReflectionV1 BidiStream "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
    ReflectionV1Alpha BidiStream "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
}

impl Method {
    /// Returns the method's number, below [`Method::COUNT`].
    pub fn index(self) -> usize {
        usize::from(self as u8)
    }

    /// Returns the full service name.
    pub fn service(self) -> &'static str {
        split(self.path()).map_or("", |(service, _)| service)
    }

    /// Returns the method name.
    pub fn name(self) -> &'static str {
        split(self.path()).map_or("", |(_, name)| name)
    }

    /// Finds the method for a path.
    ///
    /// Source: grpc-go v1.82.1 server.go `handleStream`.
    pub fn find(path: &str) -> MethodLookup<'_> {
        if let Some(method) = Self::of_path(path) {
            return MethodLookup::Found(method);
        }
        let Some((service, method)) = split(path) else {
            return MethodLookup::Malformed;
        };
        if Self::ALL.iter().any(|known| known.service() == service) {
            MethodLookup::UnknownMethod { service, method }
        } else {
            MethodLookup::UnknownService(service)
        }
    }
}

/// Method of the services `quorate.Insight` and `quorate.v1.Operator`. [`Method`] has only those of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InsightMethod {
    /// The sizes of the keys, by prefix.
    Space,
    /// The requests, clients and health of the members.
    Activity,
    /// The earlier versions of keys.
    History,
    /// The contents of the archive.
    Backups,
    /// The recorded events.
    Events,
    /// The statistics of the last day.
    LastDay,
    /// The keys that were deleted.
    DeletedKeys,
    /// The state of a shadow.
    ShadowStatus,
    /// The promotion of a shadow.
    ShadowPromote,
}

impl InsightMethod {
    /// All methods, with their paths.
    pub const ALL: [(&str, Self); 9] = [
        ("/quorate.Insight/Space", Self::Space),
        ("/quorate.Insight/Activity", Self::Activity),
        ("/quorate.Insight/History", Self::History),
        ("/quorate.Insight/Backups", Self::Backups),
        ("/quorate.v1.Operator/Events", Self::Events),
        ("/quorate.v1.Operator/LastDay", Self::LastDay),
        ("/quorate.v1.Operator/DeletedKeys", Self::DeletedKeys),
        ("/quorate.v1.Operator/ShadowStatus", Self::ShadowStatus),
        ("/quorate.v1.Operator/ShadowPromote", Self::ShadowPromote),
    ];

    /// Finds the method for a path.
    pub fn find(path: &[u8]) -> Option<Self> {
        let found = Self::ALL.iter().find(|(known, _)| known.as_bytes() == path);
        found.map(|(_, method)| *method)
    }
}

/// Splits a path of the form `/service/method` into service and method.
fn split(path: &str) -> Option<(&str, &str)> {
    path.strip_prefix('/')?.rsplit_once('/')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_found_by_its_path() {
        for (index, method) in Method::ALL.iter().enumerate() {
            assert_eq!(method.index(), index);
            assert_eq!(Method::find(method.path()), MethodLookup::Found(*method));
            assert_eq!(
                format!("/{}/{}", method.service(), method.name()),
                method.path()
            );
        }
    }

    #[test]
    fn failed_lookup_reports_unknown_service_or_method_or_bad_path() {
        assert_eq!(
            Method::find("/etcdserverpb.KV/Nope"),
            MethodLookup::UnknownMethod {
                service: "etcdserverpb.KV",
                method: "Nope"
            }
        );
        assert_eq!(Method::find("/a.B/C"), MethodLookup::UnknownService("a.B"));
        assert_eq!(Method::find("/a/b/C"), MethodLookup::UnknownService("a/b"));
        for malformed in ["", "/", "/Range", "etcdserverpb.KV/Range"] {
            assert_eq!(
                Method::find(malformed),
                MethodLookup::Malformed,
                "{malformed}"
            );
        }
    }
}
