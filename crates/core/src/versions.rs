//! Rules for the cluster version.
use quorate_proto::MemberId;
pub(crate) use quorate_proto::Version;

/// Cluster version until the versions of all members are known. Source: etcd v3.7.1 MinClusterVersion.
pub(crate) const MIN_CLUSTER_VERSION: Version = Version { major: 3, minor: 0 };

/// Highest cluster version of a copy of another cluster. Each member starts on it, and a later etcd upgrades it.
pub const COPY_VERSION_MAX: Version = Version { major: 3, minor: 7 };

/// Returns the next cluster version, or `None` if it does not change.
///
/// `members` has the version of every member. It is `None` for a member that did not respond or sent a malformed
/// version. `downgrade` is the target of the current downgrade. Source: etcd v3.7.1
/// server/etcdserver/version/monitor.go decideClusterVersion.
pub(crate) fn decide_cluster_version(
    cluster: Option<Version>,
    downgrade: Option<Version>,
    members: &[(MemberId, Option<Version>)],
) -> Option<Version> {
    let lowest = lowest(members);
    // The first cluster version is the lowest version of the members, or the minimum while one of them is unknown.
    let Some(cluster) = cluster else {
        return Some(lowest.unwrap_or(MIN_CLUSTER_VERSION));
    };
    let lowest = lowest?;
    // A downgrade lowers the version to its target, if both the cluster and its oldest member are one minor version
    // above it.
    if let Some(target) = downgrade {
        let is_reachable =
            cluster.previous_minor() == Some(target) && lowest.previous_minor() == Some(target);
        return (target != cluster && is_reachable).then_some(target);
    }
    // Otherwise the version only rises, once all members run a higher minor version.
    (cluster.major == lowest.major && cluster < lowest).then_some(lowest)
}

/// Returns true if every member runs the target version. Source: as [`decide_cluster_version`], versionsMatchTarget.
pub(crate) fn versions_match_target(
    target: Version,
    members: &[(MemberId, Option<Version>)],
) -> bool {
    members.iter().all(|(_, version)| *version == Some(target))
}

/// Returns the lowest version of the members, or `None` if the version of any of them is unknown.
fn lowest(members: &[(MemberId, Option<Version>)]) -> Option<Version> {
    // `None` is less than any version, so one unknown version makes the minimum `None`.
    members.iter().map(|(_, version)| *version).min().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn v(text: &str) -> Version {
        Version::parse_target(text).unwrap()
    }

    fn members(versions: &[&str]) -> Vec<(MemberId, Option<Version>)> {
        (1..)
            .zip(versions)
            .map(|(id, text)| (MemberId(id), Version::parse(text)))
            .collect()
    }

    #[test]
    fn first_cluster_version_is_lowest_of_members_or_minimum() {
        assert_eq!(
            decide_cluster_version(None, None, &members(&["3.7.1", "3.6.9"])),
            Some(v("3.6"))
        );
        assert_eq!(
            decide_cluster_version(None, None, &members(&["3.7.1", "?"])),
            Some(v("3.0"))
        );
    }

    #[test]
    fn cluster_version_rises_with_all_members_and_falls_only_by_downgrade() {
        let all = members(&["3.7.1", "3.7.0", "3.7.1"]);
        assert_eq!(
            decide_cluster_version(Some(v("3.0")), None, &all),
            Some(v("3.7"))
        );
        assert_eq!(decide_cluster_version(Some(v("3.7")), None, &all), None);
        assert_eq!(
            decide_cluster_version(Some(v("3.0")), None, &members(&["3.7.1", ""])),
            None
        );
        assert_eq!(
            decide_cluster_version(Some(v("3.7")), None, &members(&["3.6.1"])),
            None
        );
        assert_eq!(
            decide_cluster_version(Some(v("3.7")), Some(v("3.6")), &all),
            Some(v("3.6"))
        );
        assert_eq!(
            decide_cluster_version(Some(v("3.6")), Some(v("3.6")), &all),
            None
        );
        assert_eq!(
            decide_cluster_version(Some(v("3.7")), Some(v("3.5")), &all),
            None
        );
        assert!(versions_match_target(v("3.7"), &all) && !versions_match_target(v("3.6"), &all));
    }
}
