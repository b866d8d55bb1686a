//! The endpoints below `/v2/auth`.
use std::sync::Arc;

use quorate_auth::password;
use quorate_frontend::{Call, Status};
use quorate_v2::{AuthCall, AuthRequest, AuthTarget, Error};

use super::access::{Need, to_message};
use super::response::{self, Reply, with_cluster_id};
use super::{Api, Exchange, cluster_error};
use crate::service::auth::random_bytes;
use crate::service::route_body;

/// Authorizes and answers a request for `path` below `/v2/auth`.
pub(super) async fn respond(api: &Api, mut exchange: Exchange<'_>, path: &[u8]) -> Reply {
    let target = match AuthTarget::parse(path) {
        Ok(Some(target)) => target,
        Ok(None) => return response::not_found(),
        Err(error) => return response::error(&error),
    };
    let is_list = matches!(target, AuthTarget::Users | AuthTarget::Roles);
    let allowed_methods = if is_list { "GET" } else { "GET,PUT,DELETE" };
    if let Some(rejection) = exchange.reject_method(allowed_methods) {
        return rejection;
    }
    let call = match exchange.method() {
        "PUT" => AuthCall::Put,
        "DELETE" => AuthCall::Delete,
        _ => AuthCall::Get,
    };
    // Anybody may ask whether authentication is enabled.
    let is_public = call == AuthCall::Get && target == AuthTarget::Enable;
    let need = if is_public { Need::Nothing } else { Need::Root };
    if let Err(error) = api.authorize(&exchange, need).await {
        return response::error(&to_message(error));
    }
    let reply = serve(api, &mut exchange, call, target).await;
    let reply = reply.unwrap_or_else(|error| response::error(&to_message(error)));
    with_cluster_id(&api.context.handles.view, reply)
}

/// Runs an authorized request for users, roles or the auth setting. A new password is hashed first.
///
/// A change is planned on the local tree, after a read index, as a transaction that fails if the tree has changed
/// since. It is then planned again, until the request timeout.
async fn serve(
    api: &Api,
    exchange: &mut Exchange<'_>,
    call: AuthCall,
    target: AuthTarget,
) -> Result<Reply, Error> {
    let context = &api.context;
    let body = exchange
        .read_json_body(context.options.max_request_bytes)
        .await;
    let body = body.map_err(|reason| Error::message(400, reason))?;
    let mut request = AuthRequest::parse(call, target, &body)?;
    drop(body);
    if let Some(password) = request.password_mut() {
        *password = hash(api, &exchange.call, std::mem::take(password)).await?;
    }
    let deadline_ms = context.now_ms() + context.request_timeout_ms();
    if call != AuthCall::Get {
        context.read_index().await.map_err(cluster_error)?;
    }
    let request = Arc::new(request);
    let origin = exchange.call.origin();
    while context.now_ms() < deadline_ms {
        let request = request.clone();
        let plan = api
            .read(origin, move |tree| tree.plan_auth(&request))
            .await?;
        if let Some(txn) = plan.txn {
            let result = api.replicate(exchange, txn, false).await;
            if !result.map_err(cluster_error)?.succeeded {
                continue;
            }
            let method = exchange.method();
            let path = exchange.head.uri.path();
            tracing::info!(method, path, "changed v2 authentication");
        }
        return Ok(response::json(
            plan.status,
            route_body::body(exchange.client, plan.body.into()),
        ));
    }
    Err(cluster_error(Status::TIMEOUT))
}

/// Hashes a password with bcrypt on the blocking pool.
async fn hash(api: &Api, call: &Call, text: String) -> Result<String, Error> {
    let cost = api.context.auth().bcrypt_cost();
    let salt = random_bytes().map_err(cluster_error)?;
    let pool = api.context.pool(call);
    let hashed = pool
        .hash_password(move || password::hash(&text, cost, salt))
        .await;
    hashed
        .map_err(cluster_error)?
        .map_err(|error| Error::message(400, error.to_string()))
}
