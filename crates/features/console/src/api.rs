//! Calls of the pages: `POST /console/api/NAME` with a JSON object. Keys and prefixes are escaped as in `quorate_insight::text`.
//!
//! | name | fields | response |
//! |---|---|---|
//! | `session` | | [`Session`] |
//! | `login` | `name`, `password` | `token`, for the field `Authorization` |
//! | `verdict` | | the doctor's verdict if it is critical or of a shadow, or else null. It needs neither a login nor a quorum |
//! | `access` | `name` | `is_root`, `may_write`, and the `ranges` that this user may read |
//! | `day` | | `events`, and the load of each member |
//! | `deletion` | | the last large deletion of the last hour, or null |
//! | `cluster` | | members, the doctor's report, and counters for charts |
//! | `space` | `prefix` | `Space`, and its `rows` |
//! | `traffic`, `slow` | | `Traffic` or `SlowList`, with `missing` |
//! | `heat` | `span` | `prefixes`, and `columns` with counts for each |
//! | `keys` | `prefix`, `from` | one level of the tree, and `next` |
//! | `search` | `prefix`, `text`, `from` | keys that contain the text, and `next` |
//! | `history` | `key`, `before`, `count`, `shows_secrets` | versions, the first ones with values and differences |
//! | `value` | `key`, `version` | the stored bytes of the version at that revision, in Base64 |
//! | `compare` | `key`, `before`, `version` or else `value`, `shows_secrets` | difference from the version at `before` |
//! | `deleted` | `prefix`, `text`, `from` | deleted keys that contain the text, and `next` |
//! | `undo` | `prefix` | the last deletions, each with its first keys and the command that undoes it |
//! | `changes` | `prefix`, `after` | [`Changes`] |
//! | `put`, `delete` | `key`, `revision`, `value` | `revision`; 409 if the key has another one |
//! | `restore` | `key`, `revision`, `version` | the same, after a put of that version's value |
//! | `leases` | `offset` | a page of leases |
//! | `users`, `backups` | | users and roles; `Backups` or null |
//!
//! An error is `{"error": TEXT}`, with the status 401 if a login would help, and 501 if the call needs Quorate.
mod cluster;
mod deleted;
mod keys;
mod lists;
mod versions;

use bytes::Bytes;
use http::{Response, StatusCode};
use quorate_insight::doctor::{Examined, Report, Severity};
use quorate_insight::heat::Span;
use quorate_insight::query::{self, Failure, Source};
use quorate_insight::service::{BackupsRequest, Binary};
use quorate_insight::space::ROOT_BYTES_MAX;
use quorate_insight::text::{escape_start, unescape};
use quorate_proto::etcdserverpb as pb;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use crate::access::{JSON, error_response, response};
use crate::value::Extras;

/// Codes of gRPC.
const PERMISSION_DENIED: i32 = 7;
const ABORTED: i32 = 10;
const UNAUTHENTICATED: i32 = 16;

/// All calls, each with the memory that a member reserves for it, in multiples of its largest value. Those without any keep nothing
/// but their request.
pub const CALLS: [(&str, usize); 25] = [
    ("session", 0),
    ("login", 0),
    ("verdict", 0),
    ("access", 2),
    ("day", 12),
    ("deletion", 12),
    ("cluster", 3),
    ("space", 4),
    ("traffic", 2),
    ("slow", 2),
    ("heat", 2),
    ("keys", 4),
    ("search", 4),
    ("history", 12),
    ("value", 12),
    ("compare", 12),
    ("deleted", 4),
    ("undo", 12),
    ("restore", 8),
    ("changes", 3),
    ("put", 0),
    ("delete", 0),
    ("leases", 3),
    ("users", 4),
    ("backups", 1),
];

/// Longest key that the console tells apart from others, in bytes.
const KEY_BYTES_MAX: usize = ROOT_BYTES_MAX;
/// Size of the names in a list from which it gets no further one, in bytes.
const LIST_BYTES_MAX: usize = 256 << 10;

/// Returns a key as the pages show it. A long one is cut, and ends with `…`.
#[must_use]
pub fn key_text(key: &[u8]) -> String {
    escape_start(key, KEY_BYTES_MAX)
}

/// Reads a key or a prefix of a request.
fn parse_key(text: &str) -> Result<Vec<u8>, Failure> {
    let key = Some(unescape(text)).filter(|key| key.len() <= KEY_BYTES_MAX);
    key.ok_or_else(|| {
        Failure::invalid(
            "the console cannot open a key or prefix longer than 8 KiB; use quoratectl",
        )
    })
}

/// A [`Source`] with what only the host of a console can do.
#[expect(async_fn_in_trait, reason = "its futures stay on their thread")]
pub trait Cluster: Source {
    /// Returns the changes of keys with a prefix after a revision. It may wait a second for some.
    ///
    /// # Errors
    /// The user may not read them, or they are compacted.
    async fn changes(&self, prefix: &[u8], after: i64) -> Result<Changes, Failure>;

    /// Returns the keys of a lease.
    ///
    /// # Errors
    /// The user may not read them.
    async fn lease_keys(&self, id: i64) -> Result<Vec<Bytes>, Failure>;

    /// Returns the request for a page of keys, with a lower limit if the host has no memory for so many.
    async fn fit(&self, request: pb::RangeRequest) -> pb::RangeRequest {
        request
    }

    /// Asks each member at its client URL, if the host can do that. It is for members of etcd.
    async fn examine(&self, members: Vec<pb::Member>) -> Vec<Examined>;

    /// Examines the members that the host talks to, without a login.
    async fn glance(&self) -> Report;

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
    /// User of `quoratectl`, if it has a name for it.
    pub user: String,
    /// Flags of `quoratectl` for the commands that the pages show. Without them, a page names its own address.
    pub connection_flags: Option<String>,
    /// True if users log in here: authentication is on, and a member serves the console.
    pub has_login: bool,
    /// True if keys may be changed.
    pub allows_edits: bool,
    /// Release of the program that serves the console.
    pub release: &'static str,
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

    /// Drops the oldest changes until at most `COUNT_MAX` remain and their keys fit into `LIST_BYTES_MAX`. Sets
    /// `has_gap` if it drops any.
    pub fn trim(&mut self) {
        let mut bytes = 0;
        let mut kept = 0;
        for change in self.changes.iter().rev().take(Self::COUNT_MAX) {
            bytes += change.key.len();
            if bytes > LIST_BYTES_MAX {
                break;
            }
            kept += 1;
        }
        let omitted = self.changes.len() - kept;
        self.changes.drain(..omitted);
        self.has_gap |= omitted > 0;
    }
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
    version: i64,
    offset: usize,
    count: Option<usize>,
    shows_secrets: bool,
}

/// Runs the API call `name` with the JSON fields in `body`, and returns its result or its error as an HTTP response.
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
    match result {
        Ok(json) => response(StatusCode::OK, JSON, json.to_string().into()),
        Err(failure) => error_response(http_status(&failure), &failure.message),
    }
}

/// Returns the HTTP status for a failed call. It is 401 whenever a new login would help.
fn http_status(failure: &Failure) -> StatusCode {
    const LOGIN_ERRORS: [&str; 3] = [
        "user name is empty",
        "revision of auth store is old",
        "authentication failed",
    ];
    if LOGIN_ERRORS
        .iter()
        .any(|text| failure.message.contains(text))
    {
        return StatusCode::UNAUTHORIZED;
    }
    match failure.code {
        UNAUTHENTICATED => StatusCode::UNAUTHORIZED,
        PERMISSION_DENIED => StatusCode::FORBIDDEN,
        ABORTED => StatusCode::CONFLICT,
        Failure::UNIMPLEMENTED => StatusCode::NOT_IMPLEMENTED,
        Failure::INVALID_ARGUMENT | Failure::OUT_OF_RANGE => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Runs the call with this name. The module's documentation lists their fields and responses.
async fn call(
    cluster: &impl Cluster,
    session: &Session,
    name: &str,
    fields: Fields,
) -> Result<Json, Failure> {
    let unknown = || Failure::invalid("unknown API method");
    let prefix = parse_key(&fields.prefix)?;
    let key = parse_key(&fields.key)?;
    let extras = Extras {
        secrets: fields.shows_secrets,
        managed_fields: false,
    };
    // A call that is missing from the table would run without its memory reservation.
    if !CALLS.iter().any(|(listed, _)| *listed == name) {
        return Err(unknown());
    }
    Ok(match name {
        "session" => json!(session),
        "login" if session.has_login => {
            json!({"token": log_in(cluster, fields.name, fields.password).await?})
        }
        // This call needs no login, so it reveals only what `/health` and `/metrics` do.
        "verdict" => {
            let report = cluster.glance().await;
            let verdict = report.verdict();
            let is_shown = verdict.severity == Severity::Critical || report.shadow.is_some();
            let mut verdict = json!(verdict);
            verdict["is_of_shadow"] = json!(report.shadow.is_some());
            verdict["source"] = json!(report.shadow_source);
            json!(is_shown.then_some(verdict))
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
        "keys" => keys::level(cluster, &prefix, parse_key(&fields.from)?).await?,
        "search" => keys::search(cluster, &prefix, parse_key(&fields.from)?, &fields.text).await?,
        "access" => lists::access(cluster, fields.name).await?,
        "day" => cluster::day(cluster).await?,
        "deletion" => cluster::deletion(cluster).await?,
        "history" => versions::history(cluster, &key, fields.before, fields.count, extras).await?,
        "value" => json!({"base64": Binary(versions::value(cluster, &key, fields.version).await?)}),
        "compare" => {
            let draft = fields.value;
            versions::compare(cluster, &key, fields.before, fields.version, draft, extras).await?
        }
        "deleted" => {
            deleted::list(cluster, &prefix, parse_key(&fields.from)?, &fields.text).await?
        }
        "undo" => deleted::preview(cluster, &prefix).await?,
        "changes" if fields.after == 0 => json!(keys::begin_changes(cluster, &prefix).await?),
        "changes" => json!(cluster.changes(&prefix, fields.after).await?),
        "put" | "delete" | "restore" if !session.allows_edits => {
            return Err(Failure {
                code: PERMISSION_DENIED,
                message: "this console is read-only".to_owned(),
            });
        }
        "put" => keys::edit(cluster, key, fields.revision, Some(fields.value.into())).await?,
        "restore" => {
            let value = versions::value(cluster, &key, fields.version).await?;
            keys::edit(cluster, key, fields.revision, Some(value)).await?
        }
        "delete" => keys::edit(cluster, key, fields.revision, None).await?,
        "leases" => lists::leases(cluster, fields.offset).await?,
        "users" => lists::users(cluster).await?,
        "backups" => json!(
            query::ask(cluster, &BackupsRequest {})
                .await?
                .ok_or_else(Failure::needs_quorate)?
        ),
        _ => return Err(unknown()),
    })
}

async fn log_in(cluster: &impl Cluster, name: String, password: String) -> Result<String, Failure> {
    let request = pb::AuthenticateRequest { name, password };
    let response: pb::AuthenticateResponse = cluster
        .call("/etcdserverpb.Auth/Authenticate", request)
        .await?;
    Ok(response.token)
}
