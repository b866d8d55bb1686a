//! Command `elect`.

use bytes::Bytes;
use quorate_proto::concurrency::KeyQueue;
use quorate_proto::etcdserverpb::{RangeResponse, ResponseHeader, WatchCreateRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::commands::lock::TTL_DEFAULT_S;
use crate::failure::{Failure, Outcome};
use crate::shared::concurrency::{Holder, watch_until};
use crate::shared::interrupt::Interrupt;
use crate::shared::retry;
use crate::terminal::print_or_end;

const LISTEN: Flag<bool> = Flag::new("listen", "only observe").short(b'l');

pub(crate) const COMMAND: Command = Command::new(
    "elect <election-name> [proposal]",
    "Campaigns in or observes a leader election",
    |call| block_on(elect(call)),
)
.under(Heading::Concurrency)
.flags(&[&LISTEN]);

/// Runs `elect`: campaigns with a proposal, or with `--listen` prints the leaders, until a signal arrives.
async fn elect(invocation: Invocation) -> Outcome {
    let listen = invocation.flags.get(&LISTEN);
    let (name, proposal) = match invocation.args.as_slice() {
        [name] if listen => (name.clone(), None),
        [_] => {
            return Err(Failure::bad_args("no proposal argument but -l not set"));
        }
        [_, _] if listen => {
            return Err(Failure::bad_args("proposal given but -l is set"));
        }
        [name, proposal] => (name.clone(), Some(Bytes::from(proposal.clone()))),
        _ => {
            return Err(Failure::bad_args(
                "elect takes one election name argument and an optional proposal argument",
            ));
        }
    };
    let ctx = invocation.connect().await?;
    let mut interrupt = Interrupt::new()?;
    if let Some(proposal) = proposal {
        return campaign(&ctx, &name, proposal, interrupt).await;
    }
    let queue = KeyQueue::new(&name);
    tokio::select! {
        ended = observe(&ctx, &queue) => ended,
        () = interrupt.wait() => Ok(()),
    }
}

/// Joins the election `name` with a proposal, waits until elected, prints its key, and resigns
/// when a signal arrives. Fails if the key or its lease is lost first.
async fn campaign(
    ctx: &Connected,
    name: &[u8],
    proposal: Bytes,
    mut interrupt: Interrupt,
) -> Outcome {
    let expired = "elect: session expired";
    let held = Holder::acquire(ctx, name, proposal, TTL_DEFAULT_S, expired, &mut interrupt).await?;
    held.hold_until_signal(expired, interrupt).await
}

/// Prints each leader of the election, and each new value that a leader sets. Only an error ends it.
async fn observe(ctx: &Connected, queue: &KeyQueue) -> Outcome {
    let mut shown = KeyValue::default();
    loop {
        let oldest = retry::call(&ctx.client, "KV/Range", &queue.oldest()).await;
        let oldest: RangeResponse = oldest?;
        let (header, leader) = match oldest.kvs.into_iter().next() {
            // The oldest key in the queue is the leader. If the queue is empty, the first key that is added leads.
            Some(leader) => (oldest.header.unwrap_or_default(), leader),
            None => {
                let revision = oldest.header.unwrap_or_default().revision;
                let Some(first) = first_put(ctx, queue, revision).await? else {
                    continue;
                };
                first
            }
        };
        // After a broken watch, the leader may be unchanged, and is then not printed again.
        if leader != shown {
            show(ctx, header, leader.clone())?;
            shown = leader;
        }
        let changes = WatchCreateRequest {
            key: shown.key.clone(),
            start_revision: header.revision + 1,
            ..WatchCreateRequest::default()
        };
        // A put is a new value of this leader. A deletion ends the watch, and the next leader is looked up.
        watch_until(ctx, changes, |response| {
            for event in response.events {
                let is_put = event.r#type() == EventType::Put;
                let Some(leader) = event.kv.filter(|_| is_put) else {
                    return Ok(Some(()));
                };
                shown = leader.clone();
                show(ctx, response.header.unwrap_or_default(), leader)?;
            }
            Ok(None)
        })
        .await?;
    }
}

/// Waits for the first put after `revision` in an empty election queue, and returns its key with a header at its
/// revision. Returns `None` if the queue must be read again.
async fn first_put(
    ctx: &Connected,
    queue: &KeyQueue,
    revision: i64,
) -> Outcome<Option<(ResponseHeader, KeyValue)>> {
    let (key, range_end) = queue.range();
    let puts = WatchCreateRequest {
        key,
        range_end,
        start_revision: revision + 1,
        ..WatchCreateRequest::default()
    };
    watch_until(ctx, puts, |response| {
        let header = response.header.unwrap_or_default();
        let mut events = response.events.into_iter();
        let put = events.find(|event| event.r#type() == EventType::Put);
        let Some(leader) = put.and_then(|event| event.kv) else {
            return Ok(None);
        };
        let revision = leader.mod_revision;
        Ok(Some((ResponseHeader { revision, ..header }, leader)))
    })
    .await
}

/// Prints the leader's key and value like the response to a `get`.
fn show(ctx: &Connected, header: ResponseHeader, leader: KeyValue) -> Outcome {
    let answer = RangeResponse {
        header: Some(header),
        kvs: vec![leader],
        ..RangeResponse::default()
    };
    print_or_end(&ctx.printer.range(&answer)?)
}
