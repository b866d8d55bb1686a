//! Reads the changes that the cluster has not compacted, with a watch. That works with etcd too.

use std::time::Duration;

use quorate_insight::acts::Change;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::time::timeout;

use super::{Past, Reading, Visitor};

use crate::failure::{Failure, Outcome};
use crate::terminal::{escape_line, show_progress};

/// Silence after which the member is asked for its progress. It responds only once the watch has caught up.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// Continues a reading up to the last wanted revision. Returns the compact revision if that is in the way.
pub(super) async fn read(
    past: &Past<'_>,
    reading: &mut Reading<impl Visitor>,
) -> Outcome<Option<i64>> {
    let Reading { visitor, next, .. } = reading;
    let last = past.now.revision;
    if *next > last {
        return Ok(None);
    }
    let (key, range_end) = past.selection.range();
    let (requests, receiver) = tokio::sync::mpsc::channel(2);
    let send = |request| {
        let request_union = Some(request);
        let _ = requests.try_send(WatchRequest { request_union });
    };
    send(RequestUnion::CreateRequest(WatchCreateRequest {
        key,
        range_end,
        start_revision: *next,
        prev_kv: true,
        ..WatchCreateRequest::default()
    }));
    let client = &past.ctx.client;
    let opened = client.stream::<_, WatchResponse>("Watch/Watch", receiver, true);
    let mut stream = opened.await?;
    while *next <= last {
        let Ok(received) = timeout(PROGRESS_INTERVAL, stream.message()).await else {
            send(RequestUnion::ProgressRequest(WatchProgressRequest {}));
            continue;
        };
        let received = received.map_err(|status| {
            let cause = escape_line(status.message());
            Failure::error(format!(
                "the member has stopped sending its history; run the command again: {cause}"
            ))
        })?;
        let response = received.ok_or_else(|| Failure::error("the member has ended the watch"))?;
        if response.compact_revision > 0 {
            return Ok(Some(response.compact_revision));
        } else if response.canceled {
            return Err(Failure::error(escape_line(&response.cancel_reason)));
        } else if response.events.is_empty() && !response.created {
            *next = response.header.unwrap_or_default().revision.max(*next - 1) + 1;
        }
        // A response has whole revisions.
        let mut changes = Vec::new();
        for event in response.events {
            let kv = event.kv.unwrap_or_default();
            if kv.mod_revision >= *next {
                visitor.visit_revision(std::mem::take(&mut changes));
            }
            *next = kv.mod_revision + 1;
            if kv.mod_revision <= last && past.selection.contains(&kv.key) {
                changes.push(Change {
                    unix_ms: past.times.of(kv.mod_revision),
                    user: past.users.of(kv.mod_revision),
                    kv,
                    previous: event.prev_kv,
                    is_bulk: false,
                });
            }
        }
        visitor.visit_revision(changes);
        show_progress(&format!("reading the history: revision {next} of {last}"));
    }
    Ok(None)
}
