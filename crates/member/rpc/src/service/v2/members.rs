//! The endpoints `/v2/members` and `/v2/machines`.
use std::time::Duration;

use quorate_auth::Operation;
use quorate_core::{MemberChange, Submission, SubmitResult};
use quorate_frontend::Status;
use quorate_frontend::gateway::HttpBody;
use quorate_go_std::Url;
use quorate_go_std::json::escape_html;
use quorate_proto::{MemberId, etcdserverpb as pb};
use quorate_v2::Error;
use serde::{Deserialize, Serialize};

use super::access::{Need, denied_by_v3, to_message};
use super::response::{self, Reply, with_cluster_id};
use super::{Api, Exchange};
use crate::raft_client::unexpected_result_status;
use crate::service::cluster::reject_urls_in_use;

#[derive(Serialize)]
struct Member<'a> {
    id: String,
    name: &'a str,
    #[serde(rename = "peerURLs")]
    peer_urls: &'a [String],
    #[serde(rename = "clientURLs")]
    client_urls: &'a [String],
}

#[derive(Deserialize)]
struct MemberRequest {
    #[serde(
        rename = "peerURLs",
        alias = "PeerURLs",
        alias = "peerUrls",
        alias = "peerurls"
    )]
    peer_urls: Option<Vec<String>>,
}

/// Answers with the client URLs of all members. While this member refuses requests for v2 keys because members of etcd
/// 3.5 or older may exist, lists those members instead, so that clients use them.
pub(super) async fn machines(api: &Api, exchange: &Exchange<'_>) -> Reply {
    if let Some(rejection) = exchange.reject_method("GET,HEAD") {
        return rejection;
    }
    if let Err(error) = api.check_v3_permission() {
        return response::error(&to_message(error));
    }
    let urls = if api.has_only_tree().await {
        let members = api.context.handles.view.members();
        let urls = members.iter().flat_map(|member| &member.client_ur_ls);
        let mut urls: Vec<String> = urls.cloned().collect();
        urls.sort_unstable();
        urls
    } else {
        api.urls_of_old_members(exchange.head)
    };
    response::with_type(
        200,
        "text/plain; charset=utf-8",
        HttpBody::full(urls.join(", ")),
    )
}

/// Answers a request for `path` below `/v2/members`.
pub(super) async fn respond(api: &Api, mut exchange: Exchange<'_>, path: &[u8]) -> Reply {
    if let Some(rejection) = exchange.reject_method("GET,POST,DELETE,PUT") {
        return rejection;
    }
    if let Err(error) = authorize(api, &exchange).await {
        return response::error(&to_message(error));
    }
    let name = String::from_utf8_lossy(path.strip_prefix(b"/").unwrap_or(path));
    let reply = match (exchange.method(), &*name) {
        ("GET", name) => read(api, name),
        ("POST", _) => add(api, &mut exchange).await,
        (_, "") => Ok(response::plain(405, "Method Not Allowed")),
        (_, name) => update_or_remove(api, &mut exchange, name).await,
    };
    with_cluster_id(
        &api.context.handles.view,
        reply.unwrap_or_else(|error| response::error(&error)),
    )
}

/// Checks the permission of a request. A change needs the v2 role `root`, and the v3 permission to change members.
async fn authorize(api: &Api, exchange: &Exchange<'_>) -> Result<(), Error> {
    if exchange.method() == "GET" {
        return api.authorize(exchange, Need::Nothing).await;
    }
    api.authorize(exchange, Need::Root).await?;
    let authorized = api
        .context
        .authorize(&api.v3_identity(), &Operation::MemberChange);
    authorized.map_err(|_| denied_by_v3())
}

fn to_json(member: &pb::Member) -> String {
    let member = Member {
        id: format!("{:x}", member.id),
        name: &member.name,
        peer_urls: &member.peer_ur_ls,
        client_urls: &member.client_ur_ls,
    };
    escape_html(serde_json::to_string(&member).expect("strings can be encoded"))
}

/// Returns a JSON response whose body ends with a newline.
fn line(status: u16, json: String) -> Reply {
    response::json(status, HttpBody::full(json + "\n"))
}

/// Answers a GET with all members if `name` is empty, or with the leader if it is `leader`.
fn read(api: &Api, name: &str) -> Result<Reply, Error> {
    let view = &api.context.handles.view;
    let members = view.members();
    match name {
        "" => {
            let members: Vec<String> = members.iter().map(to_json).collect();
            Ok(line(
                200,
                format!(r#"{{"members":[{}]}}"#, members.join(",")),
            ))
        }
        "leader" => {
            let leader = members.iter().find(|member| member.id == view.leader().0);
            let leader = leader.ok_or_else(|| Error::message(503, "During election"))?;
            Ok(line(200, to_json(leader)))
        }
        _ => Err(Error::message(404, "Not found")),
    }
}

/// Adds a voting member with the peer URLs in the request's body.
async fn add(api: &Api, exchange: &mut Exchange<'_>) -> Result<Reply, Error> {
    let peer_urls = read_peer_urls(exchange).await?;
    let change = MemberChange::Add {
        peer_urls: peer_urls.clone(),
        is_learner: false,
    };
    let member = pb::Member {
        id: change_members(api, change, "").await?.0,
        peer_ur_ls: peer_urls,
        ..pb::Member::default()
    };
    Ok(line(201, to_json(&member)))
}

/// Sets the peer URLs of a member for a PUT, and otherwise removes it. `name` is its id in hexadecimal.
async fn update_or_remove(
    api: &Api,
    exchange: &mut Exchange<'_>,
    name: &str,
) -> Result<Reply, Error> {
    let id = u64::from_str_radix(name, 16)
        .map(MemberId)
        .map_err(|_| no_such_member(name))?;
    let name = &format!("{:x}", id.0);
    let change = if exchange.method() == "PUT" {
        let peer_urls = read_peer_urls(exchange).await?;
        MemberChange::Update { id, peer_urls }
    } else if api.context.handles.view.is_removed(id) {
        return Err(Error::message(
            410,
            format!("Member permanently removed: {name}"),
        ));
    } else {
        MemberChange::Remove { id }
    };
    change_members(api, change, name).await?;
    Ok(response::json(204, HttpBody::full("")))
}

fn no_such_member(name: &str) -> Error {
    Error::message(404, format!("No such member: {name}"))
}

/// Reads the request's JSON body, and returns its peer URLs, normalized and sorted. Fails if there is none or one is
/// invalid.
async fn read_peer_urls(exchange: &mut Exchange<'_>) -> Result<Vec<String>, Error> {
    if !exchange.has_media_type("application/json") {
        let given = exchange.content_type().split(';').next().unwrap_or("");
        return Err(Error::message(
            415,
            format!("Bad Content-Type {given}, accept application/json"),
        ));
    }
    let body = exchange
        .read_json_body(super::BODY_BYTES_MAX)
        .await
        .map_err(|reason| Error::message(400, reason))?;
    let request: Option<MemberRequest> =
        serde_json::from_slice(&body).map_err(|error| json_error(&body, &error))?;
    let texts = request.and_then(|request| request.peer_urls);
    let parse = |text: &String| Url::parse_for_member(text).map(|url| url.to_string());
    let urls: Result<Vec<String>, _> = texts.iter().flatten().map(parse).collect();
    let mut urls = urls.map_err(|error| Error::message(400, error))?;
    if urls.is_empty() {
        return Err(Error::message(400, "no valid URLs given"));
    }
    urls.sort();
    Ok(urls)
}

/// Returns the error for invalid JSON, with Go's text for the common cases.
fn json_error(body: &[u8], error: &serde_json::Error) -> Error {
    if error.is_eof() {
        return Error::message(400, "unexpected end of JSON input");
    }
    let text = error.to_string();
    // serde_json counts lines and columns from 1.
    let line_index = error.line().saturating_sub(1);
    let column_index = error.column().saturating_sub(1);
    let line = body.split(|byte| *byte == b'\n').nth(line_index);
    let byte = line.and_then(|line| line.get(column_index));
    let character = char::from(byte.copied().unwrap_or(b' '));
    let context = if text.starts_with("expected value") {
        "looking for beginning of value"
    } else if text.starts_with("key must be a string") {
        "looking for beginning of object key string"
    } else if text.starts_with("expected ident") && column_index == 1 && body.starts_with(b"n") {
        "in literal null (expecting 'u')"
    } else {
        return Error::message(400, text);
    };
    Error::message(400, format!("invalid character {character:?} {context}"))
}

/// Replicates a membership change within the request timeout, and returns the member's id. `name` is only used in the
/// error for an unknown member. Errors that the v2 API has no status for are logged, and reported as status 500.
async fn change_members(api: &Api, change: MemberChange, name: &str) -> Result<MemberId, Error> {
    let context = &api.context;
    let changed = async {
        reject_urls_in_use(context, &change).await?;
        match context
            .raft_client
            .submit(|token| Submission::ChangeMembers { token, change })
            .await
        {
            SubmitResult::Members { id, .. } => Ok(id),
            other => Err(unexpected_result_status(other)),
        }
    };
    let timeout = Duration::from_millis(context.request_timeout_ms());
    let status = match tokio::time::timeout(timeout, changed).await {
        Ok(Ok(id)) => return Ok(id),
        Ok(Err(status)) => status,
        Err(_elapsed) => Status::TIMEOUT,
    };
    let message = status.message();
    if message.starts_with(Status::PEER_URL_EXIST.message()) {
        return Err(Error::message(409, "membership: peerURL exists"));
    }
    if status == Status::MEMBER_NOT_FOUND {
        return Err(no_such_member(name));
    }
    tracing::warn!(
        error = message,
        "failed to change membership through the v2 API"
    );
    Err(Error::message(500, "Internal Server Error"))
}
