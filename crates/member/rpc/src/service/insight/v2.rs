//! Counts and audits the requests of the v2 API.
use std::cell::RefCell;
use std::time::Instant;

use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use quorate_frontend::{Call, Status};
use quorate_insight::audit::{AuditLog, KEY_BYTES_MAX, Level, Line};
use quorate_insight::text::escape_start;
use quorate_insight::traffic::{Client, Counts, Share, address_text};

use crate::service::context::Context;

/// A request between its start and its end, which is when this is dropped.
pub(in crate::service) struct ObservedV2<'a> {
    context: &'a Context,
    call: Call,
    head: &'a Parts,
    /// Its v2 user, once that is verified.
    pub(in crate::service) user: RefCell<String>,
    /// Status of its response. There is none if the client has gone.
    pub(in crate::service) status: Option<StatusCode>,
}

impl<'a> ObservedV2<'a> {
    /// Starts to observe a request, and sets the method name under which its write is recorded. Reads never use that name.
    pub(in crate::service) fn begin(
        context: &'a Context,
        call: &mut Call,
        head: &'a Parts,
    ) -> Self {
        call.method_name = match head.method {
            Method::PUT => "v2 PUT",
            Method::POST => "v2 POST",
            _ => "v2 DELETE",
        };
        Self {
            context,
            call: call.clone(),
            head,
            user: RefCell::default(),
            status: None,
        }
    }

    /// Writes the audit line of the request, if the level of `log` includes it. Requests that have passed no permission
    /// check share one rate limit, so that anonymous clients cannot flood the log.
    fn write_line(&self, log: &AuditLog, unix_ms: u64, user: &str) {
        let path = self.head.uri.path();
        let is_key = path.trim_start_matches('/').starts_with("v2/keys");
        let level = if self.head.method.is_safe() {
            Level::All
        } else if is_key {
            Level::Writes
        } else {
            Level::Admin
        };
        let is_ok = self.status.is_some_and(|status| status.is_success());
        let canceled = Status::CONTEXT_CANCELED;
        // The raft loop writes the line of a successful write of a key.
        let has_revision_line = level == Level::Writes && is_ok;
        if level > log.level || has_revision_line {
            return;
        }
        let line = Line {
            user: &escape_start(user.as_bytes(), KEY_BYTES_MAX),
            address: &address_text(self.call.origin().remote),
            method: &format!("v2 {}", self.head.method),
            keys: &[escape_start(path.as_bytes(), KEY_BYTES_MAX)],
            result: match &self.status {
                _ if is_ok => "ok",
                Some(status) => status.as_str(),
                None => canceled.message(),
            },
            ..Line::default()
        };
        // Status 500 reports a failure of the cluster, which can only come after the permission check. Statistics and
        // lists of members need no permission, so their success proves nothing.
        let is_authorized = is_ok || self.status == Some(StatusCode::INTERNAL_SERVER_ERROR);
        let is_account = path.starts_with("/v2/auth/users") || path.starts_with("/v2/auth/roles");
        let needs_permission = is_key || is_account || level == Level::Admin;
        if is_authorized && needs_permission {
            log.record(unix_ms, &line);
        } else {
            log.record_limited(unix_ms, "", &line);
        }
    }
}

impl Drop for ObservedV2<'_> {
    /// Records the finished request in the traffic statistics and the audit log, under its verified v2 user, or else
    /// under the common name of its certificate.
    fn drop(&mut self) {
        let Some(observer) = self.context.observer.as_ref() else {
            return;
        };
        let verified = self.user.take();
        let call = &self.call;
        let user = match verified.as_str() {
            "" => call.common_name().unwrap_or_default(),
            user => user,
        };
        let mut counts = Counts::default();
        if self.head.method.is_safe() {
            counts.reads = 1.0;
        } else {
            counts.writes = 1.0;
        }
        if let Some(weight) = observer.weigh(Instant::now(), &counts) {
            let client = Client::new(user, call.origin().remote, call.library());
            let shares = Share::equal(&[(self.head.uri.path().as_bytes(), &[])], &counts);
            observer.record(client, shares, &counts, weight);
        }
        if let Some(log) = &observer.insight.audit {
            self.write_line(log, (observer.insight.unix_time_ms)(), user);
        }
    }
}
