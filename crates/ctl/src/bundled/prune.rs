//! `preupgrade.sh`: removes the members that the upgraded release no longer names.
//!
//! In this job, `ETCD_INITIAL_CLUSTER` has the client URLs of the members that stay.

use std::time::Duration;

use quorate_client::{CallError, Client, Credentials, RetryPolicy};
use quorate_proto::etcdserverpb as pb;
use tokio::time::{Instant, sleep};

use super::variables::{PASSWORD, Variables, url_parts};
use crate::failure::{Failure, Outcome};
use crate::terminal::print;

const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for which a failed attempt is retried. After a removal the cluster may elect a leader, and wait for its connections.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Removes the members that `ETCD_INITIAL_CLUSTER` does not list, after the delay in `ETCD_PREUPGRADE_START_DELAY`.
/// Failed requests are retried for [`RETRY_TIMEOUT`].
pub(super) async fn run(variables: &Variables) -> Outcome {
    let delay_s = variables
        .get("ETCD_PREUPGRADE_START_DELAY")
        .and_then(|text| text.parse().ok());
    sleep(Duration::from_secs(delay_s.unwrap_or(0))).await;
    let staying = variables.initial_cluster();
    let mut settings = variables.client(true)?;
    settings.endpoints = Vec::from_iter(staying.iter().map(|(_, url)| url.clone()));
    settings.dial_timeout = CALL_TIMEOUT;
    settings.credentials = variables
        .get(PASSWORD)
        .map(|password| Credentials::Password {
            name: "root".to_owned(),
            password: password.to_owned(),
        });
    let deadline = Instant::now() + RETRY_TIMEOUT;
    loop {
        let attempt = async { prune(&Client::new(settings.clone()).await?, &staying).await };
        match attempt.await {
            Ok(outcome) => return outcome,
            Err(error) if Instant::now() >= deadline => {
                return Err(Failure::error(format!(
                    "cannot compare the membership with the new cluster size: {error}. If the size is unchanged, upgrade with preUpgradeJob.enabled=false"
                )));
            }
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Removes the members that `staying` (names with URLs) does not list. The outer error is a failed request, which can
/// be retried; the inner outcome is final.
async fn prune(client: &Client, staying: &[(&str, String)]) -> Result<Outcome, CallError> {
    let deadline = || Some(Instant::now() + CALL_TIMEOUT);
    let request = pb::MemberListRequest { linearizable: true };
    let list: pb::MemberListResponse = client
        .call(
            "Cluster/MemberList",
            &request,
            deadline(),
            RetryPolicy::Repeatable,
        )
        .await?;
    let Some(leaving) = leaving(&list.members, staying) else {
        return Ok(Err(Failure::error(
            "ETCD_INITIAL_CLUSTER lists none of this cluster's voters; no member was removed",
        )));
    };
    for member in leaving {
        let request = pb::MemberRemoveRequest { id: member.id };
        let _: pb::MemberRemoveResponse = client
            .call(
                "Cluster/MemberRemove",
                &request,
                deadline(),
                RetryPolicy::NonRepeatable,
            )
            .await?;
        print(
            format!(
                "Removed member {:x} at {}\n",
                member.id,
                member.peer_ur_ls.join(",")
            )
            .as_bytes(),
        );
    }
    Ok(Ok(()))
}

/// Returns the members that `staying` (names with URLs) does not list, or `None` if no voter would be left.
fn leaving<'a>(
    members: &'a [pb::Member],
    staying: &[(&str, String)],
) -> Option<Vec<&'a pb::Member>> {
    let stays = |member: &&pb::Member| {
        // A member that has not started has no name yet, so it is recognized by its host.
        let has_host_of = |url: &str| {
            let host = url_parts(url).host;
            let mut peer_urls = member.peer_ur_ls.iter();
            peer_urls.any(|peer_url| url_parts(peer_url).host == host)
        };
        staying
            .iter()
            .any(|(name, url)| *name == member.name || (member.name.is_empty() && has_host_of(url)))
    };
    let (kept, leaving): (Vec<_>, Vec<_>) = members.iter().partition(stays);
    kept.iter()
        .any(|member| !member.is_learner)
        .then_some(leaving)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_stay_by_their_names_or_before_their_start_by_their_hosts() {
        let members =
            [(1, "a", "a"), (2, "", "b"), (3, "c", "c"), (4, "", "d")].map(|(id, name, host)| {
                pb::Member {
                    id,
                    name: name.to_owned(),
                    peer_ur_ls: vec![format!("http://{host}:2380")],
                    ..pb::Member::default()
                }
            });
        let ids = |names: &[&'static str]| {
            let staying = Vec::from_iter(
                names
                    .iter()
                    .map(|name| (*name, format!("https://{name}:2379"))),
            );
            leaving(&members, &staying).map(|found| Vec::from_iter(found.iter().map(|m| m.id)))
        };
        assert_eq!(ids(&["a", "b"]), Some(vec![3, 4]));
        assert_eq!(ids(&["a", "b", "c", "d", "e"]), Some(vec![]));
        assert_eq!(ids(&["other"]), None);
    }
}
