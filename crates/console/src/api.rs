//! Calls of the pages: `POST /console/api/NAME` with a JSON object. Keys and prefixes are escaped as in `quorate_insight::text`.
//!
//! | name | fields | response |
//! |---|---|---|
//! | `session` | | [`Session`] |
//! | `login` | `name`, `password` | `token`, for the field `Authorization` |
//! | `cluster` | | members, the doctor's report, and counters for charts |
//! | `space` | `prefix` | `Space`, and its `rows` |
//! | `traffic`, `slow` | | `Traffic` or `SlowList`, with `missing` |
//! | `heat` | `span` | `prefixes`, and `columns` with counts for each |
//! | `keys` | `prefix`, `from` | one level of the tree, and `next` |
//! | `search` | `prefix`, `text`, `from` | keys that contain the text, and `next` |
//! | `history` | `key`, `before`, `shows_secrets` | versions with their differences |
//! | `changes` | `prefix`, `after` | [`Changes`] |
//! | `put`, `delete` | `key`, `revision`, `value` | `revision`; 409 if the key has another one |
//! | `leases` | `offset` | a page of leases |
//! | `users`, `backups` | | users and roles; `Backups` or null |
//!
//! An error is `{"error": TEXT}`, with the status 401 if a login would help, and 501 if the call needs Quorate.
mod cluster;
mod keys;
mod lists;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_insight::doctor::Examined;
use quorate_insight::heat::Span;
use quorate_insight::query::{self, Failure, Source};
use quorate_insight::service::BackupsRequest;
use quorate_insight::text::unescape;
use quorate_proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::access::{JSON, error_response, response};

/// Codes of gRPC.
const PERMISSION_DENIED: i32 = 7;
const ABORTED: i32 = 10;
const UNAUTHENTICATED: i32 = 16;

/// A [`Source`] with what only the host of a console can do.
#[expect(async_fn_in_trait, reason = "its futures stay on their thread")]
pub trait Cluster: Source {
    /// Returns the changes of keys with a prefix after a revision. It may wait a second for some.
    ///
    /// # Errors
    /// The user may not read them, or they are compacted.
    async fn changes(&self, prefix: &[u8], after: i64) -> Result<Changes, Failure>;

    /// Asks each member at its client URL, if the host can do that. It is for members of etcd.
    async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined>;

    /// Runs work that takes a while where it delays nobody.
    ///
    /// # Errors
    /// The host stops.
    async fn offload<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Failure>;
}

/// Settings of a console.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Session {
    /// Name of the member, or the endpoints of `quoratectl`.
    pub source: String,
    /// True if users log in here: authentication is on, and a member serves the console.
    pub has_login: bool,
    /// True if keys may be changed.
    pub allows_edits: bool,
}

/// Changes of keys.
#[derive(Debug, Default, Serialize)]
pub struct Changes {
    /// Revision after which the next call goes on.
    pub revision: i64,
    /// The newest ones, the oldest first.
    pub changes: Vec<Change>,
    /// True if others are left out.
    pub has_gap: bool,
}

impl Changes {
    /// Most changes in a response.
    pub const COUNT_MAX: usize = 200;
}

/// A put or a deletion.
#[derive(Debug, Serialize)]
pub struct Change {
    /// Its key.
    pub key: String,
    /// Its revision.
    pub revision: i64,
    /// True for a deletion.
    pub is_deletion: bool,
}

/// The fields of all calls.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    name: String,
    password: String,
    prefix: String,
    key: String,
    from: String,
    text: String,
    value: String,
    span: Span,
    before: i64,
    after: i64,
    revision: i64,
    offset: usize,
    shows_secrets: bool,
}

/// Responds to the call with this name.
pub async fn respond(
    cluster: &impl Cluster,
    session: &Session,
    name: &str,
    body: &[u8],
) -> Response<Bytes> {
    let result = match serde_json::from_slice(body) {
        Ok(fields) => call(cluster, session, name, fields).await,
        Err(_) => Err(Failure::invalid("the request is malformed")),
    };
    let failure = match result {
        Ok(json) => return response(StatusCode::OK, JSON, json.to_string().into()),
        Err(failure) => failure,
    };
    let is_of_login = [
        "user name is empty",
        "revision of auth store is old",
        "authentication failed",
    ];
    let status = match failure.code {
        _ if is_of_login
            .iter()
            .any(|text| failure.message.contains(text)) =>
        {
            StatusCode::UNAUTHORIZED
        }
        UNAUTHENTICATED => StatusCode::UNAUTHORIZED,
        PERMISSION_DENIED => StatusCode::FORBIDDEN,
        ABORTED => StatusCode::CONFLICT,
        Failure::UNIMPLEMENTED => StatusCode::NOT_IMPLEMENTED,
        Failure::INVALID_ARGUMENT | Failure::OUT_OF_RANGE => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    error_response(status, &failure.message)
}

async fn call(
    cluster: &impl Cluster,
    session: &Session,
    name: &str,
    fields: Fields,
) -> Result<Json, Failure> {
    let (prefix, key) = (unescape(&fields.prefix), unescape(&fields.key));
    Ok(match name {
        "session" => json!(session),
        "login" if session.has_login => {
            let request = pb::AuthenticateRequest {
                name: fields.name,
                password: fields.password,
            };
            let response: pb::AuthenticateResponse = cluster
                .call("/etcdserverpb.Auth/Authenticate", request)
                .await?;
            json!({"token": response.token})
        }
        "cluster" => cluster::overview(cluster).await?,
        "space" => {
            let space = query::space(cluster, &prefix).await?;
            let mut json = json!(space);
            json["rows"] = json!(space.root.rows());
            json
        }
        "traffic" => json!(query::traffic(cluster).await?),
        "slow" => json!(query::slow_calls(cluster).await?),
        "heat" => cluster::heat(cluster, fields.span).await?,
        "keys" => keys::level(cluster, &prefix, unescape(&fields.from)).await?,
        "search" => keys::search(cluster, &prefix, unescape(&fields.from), &fields.text).await?,
        "history" => keys::history(cluster, &key, fields.before, fields.shows_secrets).await?,
        "changes" if fields.after == 0 => json!(keys::begin_changes(cluster, &prefix).await?),
        "changes" => json!(cluster.changes(&prefix, fields.after).await?),
        "put" | "delete" if !session.allows_edits => {
            return Err(Failure {
                code: PERMISSION_DENIED,
                message: "this console is read-only".to_owned(),
            });
        }
        "put" => keys::edit(cluster, key, fields.revision, Some(fields.value)).await?,
        "delete" => keys::edit(cluster, key, fields.revision, None).await?,
        "leases" => lists::leases(cluster, fields.offset).await?,
        "users" => lists::users(cluster).await?,
        "backups" => json!(
            query::ask(cluster, &BackupsRequest {})
                .await?
                .ok_or_else(Failure::needs_quorate)?
        ),
        _ => return Err(Failure::invalid("there is no such call")),
    })
}
