//! Statistics, the audit log and the console. `quorate-insight` has their data.
//!
//! | file | job |
//! |---|---|
//! | `call.rs` | follows each call, and takes its time |
//! | `observer.rs` | counts the traffic of a thread |
//! | `request.rs` | finds the keys and other names in a request |
//! | `audit.rs` | writes its line |
//! | `v2.rs` | does all that for the v2 API |
//! | `methods.rs` | serves `quorate.Insight` |
//! | `table.rs` | has the permission, memory and audit line of each method of both services |
//! | `operator.rs` | serves `quorate.v1.Operator`, and samples the day |
//! | `console.rs` | serves the console |
//!
//! Add new methods to `quorate.v1.Operator` (`insight/proto`), never to the JSON-based `quorate.Insight`.
//! `integration-tests/tests/it/insight/routes.txt` specifies authentication, budget and auditing for every method and route, and a test
//! fails if one is missing.
mod audit;
mod call;
#[cfg(feature = "console")]
mod console;
mod methods;
mod observer;
mod operator;
mod request;
mod table;
mod v2;

use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_frontend::memory_budget::{MemoryPermit, kib};
use quorate_frontend::{Call, HttpRoute, Status};
use quorate_insight::Insight;
use quorate_insight::doctor::Waiting;
use quorate_insight::service::Backups;
use quorate_proto::MemberId;
use tokio::sync::{mpsc, oneshot};

pub(super) use self::audit::author_of;
pub(super) use self::call::{ObservedCall, TimedWait, observe_unary};
pub(super) use self::methods::serve;
pub(super) use self::observer::{Observer, amount, count_events, count_traffic};
pub(super) use self::request::keys_in;
pub(super) use self::v2::ObservedV2;
use super::context::Context;

/// Least size that the largest value is taken to have, in bytes. It is the default limit of a request.
const VALUE_BYTES_MIN: usize = 1536 << 10;

/// Requests of other members for this one's statistics, each with the place for its response.
type ActivityCalls = mpsc::Receiver<(Bytes, oneshot::Sender<Bytes>)>;

/// Options of the statistics, the audit log and the console.
#[derive(Clone)]
pub struct InsightOptions {
    /// Statistics of the member.
    pub insight: Arc<Insight>,
    /// Way to the other members and to the backup.
    pub link: Arc<dyn InsightLink>,
    /// Requests of other members. The first thread takes them.
    pub activity_calls: Arc<Mutex<Option<ActivityCalls>>>,
    /// False if calls are observed only for the audit log.
    pub keeps_statistics: bool,
    /// Options of the console, if it is served.
    pub console: Option<ConsoleOptions>,
}

/// Options of the console.
#[derive(Clone, Debug)]
pub struct ConsoleOptions {
    /// Name of the member.
    pub name: String,
    /// Host names under which it may be reached without TLS.
    pub hosts: Vec<String>,
    /// True if keys may be changed.
    pub allows_edits: bool,
    /// True if a request without a token acts as the user of its client certificate.
    pub has_cert_auth: bool,
}

/// Reason why another member has told nothing.
#[derive(Debug)]
pub enum MemberError {
    /// It is connected, but is etcd.
    Foreign,
    /// Any other reason.
    Other(String),
}

/// Parts of a member that lie beyond its API server.
pub trait InsightLink: Send + Sync {
    /// Sends a request for statistics to another member.
    fn ask_member(
        &self,
        id: MemberId,
        topic: &'static str,
        body: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, MemberError>>>>;

    /// Asks another member what data it has. It can respond before it serves clients, and without a Raft connection.
    fn ask_waiting_member(&self, id: MemberId) -> Pin<Box<dyn Future<Output = Option<Waiting>>>>;

    /// Lists what the continuous backup can restore, if there is one. It blocks.
    ///
    /// # Errors
    /// The archive cannot be listed.
    fn list_backups(&self) -> Result<Option<Backups>, String>;
}

/// Reserves memory for large responses: `count` times the largest value.
async fn reserve(context: &Context, call: &Call, count: usize) -> Result<MemoryPermit, Status> {
    let value_bytes = context.options.max_request_bytes.max(VALUE_BYTES_MIN);
    let usage = context.pool(call).usage;
    usage.reserve(kib(value_bytes.saturating_mul(count))).await
}

/// Starts the statistics of one thread. The first thread also spawns the tasks that answer other members and, if
/// statistics are kept, sample the metrics each minute. Returns the route of the console, if there is one.
pub(super) fn start(context: &Rc<Context>, options: &InsightOptions) -> Option<HttpRoute> {
    // Only the first thread finds the receiver. It also runs the sampler, of which a member needs one.
    if let Some(calls) = options.activity_calls.lock().take() {
        tokio::task::spawn_local(methods::serve_members(
            context.clone(),
            options.insight.clone(),
            calls,
        ));
        if options.keeps_statistics {
            let sampler = operator::sample_day(context.clone(), options.insight.clone());
            tokio::task::spawn_local(sampler);
        }
    }
    #[cfg(feature = "console")]
    if let Some(options) = &options.console {
        return Some(console::route(context, options));
    }
    None
}
