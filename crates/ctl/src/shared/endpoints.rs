//! Calls to single servers.

use quorate_client::{CallError, Client, Settings};
use quorate_proto::etcdserverpb::{MemberListRequest, MemberListResponse};

use crate::cli::invocation::Connected;
use crate::failure::{Failure, Outcome, exit_status};
use crate::shared::flags::WHOLE_CLUSTER;

/// Returns the given endpoints, or with `--cluster` the client URLs of all members.
pub(crate) async fn endpoints(ctx: &Connected) -> Outcome<Vec<String>> {
    if !ctx.flags.get(&WHOLE_CLUSTER) {
        return Ok(ctx.settings.endpoints.clone());
    }
    let request = MemberListRequest { linearizable: true };
    let answer: Result<MemberListResponse, CallError> = ctx
        .read("Cluster/MemberList", request, ctx.deadline())
        .await;
    let answer = answer.map_err(|e| {
        Failure::error(format!(
            "failed to fetch endpoints from etcd cluster member list: {e}"
        ))
    })?;
    Ok(answer
        .members
        .into_iter()
        .flat_map(|m| m.client_ur_ls)
        .collect())
}

/// Creates a client for a single endpoint.
pub(crate) async fn client_for_endpoint(
    settings: &Settings,
    endpoint: &str,
) -> Result<Client, CallError> {
    let mut settings = settings.clone();
    settings.endpoints = vec![endpoint.to_owned()];
    Client::new(settings).await
}

/// Creates a client for a single endpoint. A failed login ends the command with status 2.
pub(crate) async fn connect(ctx: &Connected, endpoint: &str) -> Outcome<Client> {
    let client = client_for_endpoint(&ctx.settings, endpoint).await;
    client.map_err(|e| Failure::new(exit_status::BAD_CONNECTION, e.to_string()))
}
