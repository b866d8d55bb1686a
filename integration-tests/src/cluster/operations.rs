//! Operations on a running cluster that drawn runs and twin runs share.

use std::time::Duration;

use quorate_proto::etcdserverpb::{self as pb, MoveLeaderRequest, MoveLeaderResponse};

use super::{Cluster, LinkRules, Place};
use crate::failure::Outcome;
use crate::http1::Request;

const HTTP_TIMEOUT: Duration = Duration::from_secs(1);

impl Cluster {
    /// Returns the output of all starts of a member.
    #[must_use]
    pub fn log(&self, place: Place) -> String {
        self.member(place).log()
    }
}

/// Returns the response to a request without TLS, if its status is 200.
pub(super) fn http_get(port: u16, path: &str) -> Option<String> {
    let request = Request::new(format!("GET {path}"));
    let response = request.fetch_within(&format!("127.0.0.1:{port}"), Some(HTTP_TIMEOUT));
    response
        .ok()
        .filter(|text| text.split(' ').nth(1) == Some("200"))
}

pub(super) fn enable_auth(cluster: &Cluster, password: &str) -> Outcome {
    let root = || "root".to_owned();
    let user = pb::AuthUserAddRequest {
        name: root(),
        password: password.to_owned(),
        ..pb::AuthUserAddRequest::default()
    };
    let grant = pb::AuthUserGrantRoleRequest {
        user: root(),
        role: root(),
    };
    let _: pb::AuthUserAddResponse = cluster.call(0, "Auth/UserAdd", user)?;
    let _: pb::AuthUserGrantRoleResponse = cluster.call(0, "Auth/UserGrantRole", grant)?;
    let _: pb::AuthEnableResponse = cluster.call(0, "Auth/AuthEnable", pb::AuthEnableRequest {})?;
    Ok(())
}

pub(super) fn set_links(cluster: &Cluster, place: Place, others: &[Place], rules: LinkRules) {
    for other in others {
        cluster.network().set(place, *other, rules);
        cluster.network().set(*other, place, rules);
    }
}

/// Asks the leader for a transfer. Other faults may prevent it.
pub(super) fn take_leadership(cluster: &Cluster, place: Place) -> Option<MoveLeaderResponse> {
    let target_id = cluster.status(place).ok()?.header?.member_id;
    let request = MoveLeaderRequest { target_id };
    cluster
        .call(cluster.leader()?, "Maintenance/MoveLeader", request)
        .ok()
}
