//! The service `Election` on a real member.
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};
use tokio::task::spawn_local;

use crate::echo_server::run;
use crate::lock::{grant, revoke, wait_for_key};
use crate::member::{CallError, Client, Stream, TestMember, call_error};

/// Returns the revision in the header, and the key of the leader.
pub(crate) async fn campaign(
    client: &Client,
    lease: i64,
    value: &str,
) -> Result<(i64, LeaderKey), CallError> {
    let request = CampaignRequest {
        name: "e".into(),
        lease,
        value: value.to_owned().into(),
    };
    let path = "/v3electionpb.Election/Campaign";
    let elected: CampaignResponse = client.call(path, &request).await?;
    Ok((elected.header.unwrap().revision, elected.leader.unwrap()))
}

pub(crate) async fn proclaim(
    client: &Client,
    leader: Option<&LeaderKey>,
) -> Result<i64, CallError> {
    let request = ProclaimRequest {
        leader: leader.cloned(),
        value: "new".into(),
    };
    let path = "/v3electionpb.Election/Proclaim";
    let proclaimed: ProclaimResponse = client.call(path, &request).await?;
    Ok(proclaimed.header.unwrap().revision)
}

pub(crate) async fn resign(client: &Client, leader: Option<&LeaderKey>) -> Result<i64, CallError> {
    let leader = leader.cloned();
    let path = "/v3electionpb.Election/Resign";
    let resigned: ResignResponse = client.call(path, &ResignRequest { leader }).await?;
    Ok(resigned.header.unwrap().revision)
}

fn key_of(lease: i64, rev: i64) -> LeaderKey {
    LeaderKey {
        name: "e".into(),
        key: format!("e/{lease:x}").into(),
        rev,
        lease,
    }
}

/// Returns the revision in the header, and the value of the leader.
fn seen(response: LeaderResponse) -> (i64, bytes::Bytes) {
    (
        response.header.unwrap().revision,
        response.kv.unwrap().value,
    )
}

pub(crate) async fn next(observed: &mut Stream) -> (i64, bytes::Bytes) {
    seen(observed.next().await.unwrap())
}

#[test]
fn elections_have_the_keys_and_revisions_of_etcd() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 100).await;
        let request = LeaderRequest { name: "e".into() };
        let leader = || client.call("/v3electionpb.Election/Leader", &request);
        let none: Result<LeaderResponse, _> = leader().await;
        assert_eq!(none, Err(call_error(2, "election: no leader")));
        let mut observed = client.open("/v3electionpb.Election/Observe").await;
        observed.send(&request);
        observed.finish();

        let first = key_of(1, 2);
        assert_eq!(campaign(&client, 1, "one").await, Ok((2, first.clone())));
        assert_eq!(next(&mut observed).await, (2, "one".into()));
        // The same lease can campaign again, with another value.
        assert_eq!(campaign(&client, 1, "uno").await, Ok((2, first.clone())));
        assert_eq!(next(&mut observed).await, (3, "uno".into()));
        let own = client.clone();
        let second = spawn_local(async move { campaign(&own, 2, "two").await });
        wait_for_key(&client, "e/2", 1).await;
        assert_eq!(proclaim(&client, Some(&first)).await, Ok(5));
        assert_eq!(next(&mut observed).await, (5, "new".into()));
        assert_eq!(seen(leader().await.unwrap()), (5, "new".into()));
        assert!(!second.is_finished());

        assert_eq!(resign(&client, Some(&first)).await, Ok(6));
        assert_eq!(second.await.unwrap(), Ok((4, key_of(2, 4))));
        assert_eq!(next(&mut observed).await, (6, "two".into()));
        assert_eq!(
            proclaim(&client, Some(&first)).await,
            Err(call_error(2, "election: not leader"))
        );
        assert_eq!(resign(&client, Some(&first)).await, Ok(6), "nothing to do");
        let missing = call_error(2, "\"leader\" field must be provided");
        assert_eq!(proclaim(&client, None).await, Err(missing.clone()));
        assert_eq!(resign(&client, None).await, Err(missing));
    });
}

#[test]
fn candidate_without_a_lease_is_not_elected() {
    let member = TestMember::start();
    run(async {
        let client = member.client().await;
        grant(&client, 1, 100).await;
        grant(&client, 2, 100).await;
        let (_, first) = campaign(&client, 1, "one").await.unwrap();
        let own = client.clone();
        let second = spawn_local(async move { campaign(&own, 2, "two").await });
        wait_for_key(&client, "e/2", 1).await;
        revoke(&client, 2).await;
        assert_eq!(
            second.await.unwrap(),
            Err(call_error(2, "election: not leader"))
        );
        proclaim(&client, Some(&first)).await.unwrap();
    });
}
