//! The service `Election`.
use std::rc::Rc;

use bytes::Bytes;
use quorate_frontend::{Call, Message, Method, RequestStream, ResponseSink, Status};
use quorate_mvcc::{WatchCreate, WatchResponse};
use quorate_proto::concurrency::{KeyQueue, QueuedKey};
use quorate_proto::etcdserverpb as pb;
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use quorate_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse,
};

use super::context::{Context, decode};
use super::insight::ObservedCall;
use super::kv;
use super::lock_queue::Caller;

/// Handles `Campaign`: waits until the request's lease leads the election. Returns at once if it leads already.
///
/// Differs from etcd: if the lease ends before it leads, the call fails. In etcd it continues to wait, and then
/// succeeds.
pub(super) async fn campaign(mut caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: CampaignRequest = decode(body)?;
    let lease = caller.lease(request.lease).await?;
    let queue = KeyQueue::new(&request.name);
    let added = caller.add_key(&queue, lease, request.value.clone()).await?;
    let entry = added.key;
    // The lease may be a candidate already, with another value.
    let has_other_value = added.old_value.is_some_and(|old| old != request.value);
    if has_other_value {
        let changed = change_value(&caller, &entry, lease, request.value).await;
        if let Err(status) = changed {
            caller.leave_queue(&entry).await;
            return Err(status);
        }
    }
    if !added.is_first {
        let header = caller.wait_until_first(&queue, &entry).await?;
        // There is no header if the candidate's own key was deleted meanwhile, as when its lease ends.
        if header.is_none() {
            return Err(Status::NOT_ELECTED);
        }
    }
    Ok(caller.context.encode(&CampaignResponse {
        header: Some(added.header),
        leader: Some(LeaderKey {
            name: request.name,
            key: entry.key,
            rev: entry.create_revision,
            lease,
        }),
    }))
}

/// Changes the value of the leader key in the request. Fails with "not leader" if that key was deleted.
pub(super) async fn proclaim(caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: ProclaimRequest = decode(body)?;
    let leader = request.leader.ok_or(Status::MISSING_LEADER_KEY)?;
    let lease = caller.lease(leader.lease).await?;
    let header = change_value(&caller, &entry_of(leader), lease, request.value).await?;
    Ok(caller.context.encode(&ProclaimResponse { header }))
}

fn entry_of(leader: LeaderKey) -> QueuedKey {
    QueuedKey {
        key: leader.key,
        create_revision: leader.rev,
    }
}

/// Changes the value of a candidate's key, and returns the response header. Fails with "not leader" if the key was
/// deleted.
async fn change_value(
    caller: &Caller,
    entry: &QueuedKey,
    lease: i64,
    value: Bytes,
) -> Result<Option<pb::ResponseHeader>, Status> {
    let response = caller.txn(&entry.put(lease, value)).await?;
    if response.succeeded {
        Ok(response.header)
    } else {
        Err(Status::NOT_ELECTED)
    }
}

/// Deletes the key of the leader, unless it was deleted before.
pub(super) async fn resign(caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: ResignRequest = decode(body)?;
    let leader = request.leader.ok_or(Status::MISSING_LEADER_KEY)?;
    let resigned = caller.txn(&entry_of(leader).delete()).await?;
    Ok(caller.context.encode(&ResignResponse {
        header: resigned.header,
    }))
}

/// Responds with the key-value of the leader, which is the oldest candidate. Fails if the election has no candidate.
pub(super) async fn leader(caller: Caller, body: Bytes) -> Result<Message, Status> {
    let request: LeaderRequest = decode(body)?;
    let oldest_range = KeyQueue::new(&request.name).oldest();
    let oldest = caller.range(&oldest_range).await?;
    let leader = oldest.kvs.into_iter().next();
    Ok(caller.context.encode(&LeaderResponse {
        header: oldest.header,
        kv: Some(leader.ok_or(Status::NO_ELECTED_LEADER)?),
    }))
}

/// Sends the key-value of each leader, and again whenever the leader changes it. Leaders that follow each other quickly
/// may be left out. Ends without an error if the first leader cannot be read, as in etcd.
///
/// Differs from etcd: the stream outlasts its token, and fails when its user may no longer read the candidates.
pub(super) async fn observe(
    context: &Rc<Context>,
    call: Call,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let body = inbound.only().await?;
    let request: LeaderRequest = decode(body.clone())?;
    let queue = KeyQueue::new(&request.name);
    let mut caller = Caller::new(context, &call);
    let observed = ObservedCall::begin(context, Method::ElectionObserve, call, body);
    send_leaders(&mut caller, observed, &queue, &outbound).await
}

/// Sends the key-value of each leader of the election, and its changes, until a read or a send fails.
///
/// Returns `Ok` only if the first read fails, for which etcd reports no error either. The first read verifies the
/// caller's credentials, and the permission to read the candidates is checked again before each message.
async fn send_leaders(
    caller: &mut Caller,
    observed: ObservedCall,
    queue: &KeyQueue,
    outbound: &ResponseSink,
) -> Result<(), Status> {
    let range = queue.oldest();
    let first_read = caller
        .verify_with(async |caller| caller.range(&range).await)
        .await;
    // For the statistics and the audit log, the call ends with its first read.
    let outcome = match &first_read {
        Ok(_) => Ok(()),
        Err(status) => Err(status.clone()),
    };
    observed.end_stream(&outcome);
    let Ok(mut oldest) = first_read else {
        return Ok(());
    };
    let caller = &*caller;
    let send = async |header, leader| {
        caller.authorize(&range).await?;
        send_leader(caller, outbound, header, leader).await
    };
    loop {
        let mut header = oldest.header.unwrap_or_default();
        let leader = match oldest.kvs.pop() {
            Some(leader) => Some(leader),
            None => first_put(caller, queue, header.revision).await,
        };
        if let Some(leader) = leader {
            // The first put may be newer than the header.
            header.revision = header.revision.max(leader.mod_revision);
            let key = leader.key.clone();
            let revision = header.revision;
            send(header, leader).await?;
            send_changes(caller, key, revision, &send).await?;
        }
        // The leader's key is deleted, or a watch was cancelled: read the current leader again.
        oldest = caller.read_until_served(kv::range, &range).await?;
    }
}

async fn send_leader(
    caller: &Caller,
    outbound: &ResponseSink,
    header: pb::ResponseHeader,
    leader: KeyValue,
) -> Result<(), Status> {
    let response = LeaderResponse {
        header: Some(header),
        kv: Some(leader),
    };
    outbound.send(caller.context.encode(&response)).await
}

/// Waits for the first put after `revision` in an election without candidates, and returns its key-value. Returns
/// `None` if the watch is cancelled and the candidates must be read again.
async fn first_put(caller: &Caller, queue: &KeyQueue, revision: i64) -> Option<KeyValue> {
    let (key, range_end) = queue.range();
    let watch = caller.open_watch();
    watch.add(WatchCreate {
        key,
        range_end,
        start_revision: revision + 1,
        no_delete: true,
        ..Default::default()
    });
    let responses = watch.next().await;
    let first_event = events(responses.first()?).next()?;
    first_event.kv
}

/// Sends all changes of the leader's key-value after `revision`, until the key is deleted or the watch is cancelled.
async fn send_changes(
    caller: &Caller,
    key: Bytes,
    revision: i64,
    send: impl AsyncFn(pb::ResponseHeader, KeyValue) -> Result<(), Status>,
) -> Result<(), Status> {
    let watch = caller.open_watch();
    watch.add(WatchCreate {
        key,
        start_revision: revision + 1,
        ..Default::default()
    });
    loop {
        for response in watch.next().await {
            let header = caller.context.header(response.revision);
            for event in events(&response) {
                match event.kv {
                    Some(leader) if event.r#type == i32::from(EventType::Put) => {
                        send(header, leader).await?;
                    }
                    _ => return Ok(()),
                }
            }
            if response.canceled {
                return Ok(());
            }
        }
    }
}

/// Decodes the events of a watch response.
fn events(response: &WatchResponse) -> impl Iterator<Item = Event> {
    let decoded = |event| decode(event).expect("the events that the store encodes can be decoded");
    response.events.iter().map(decoded)
}
