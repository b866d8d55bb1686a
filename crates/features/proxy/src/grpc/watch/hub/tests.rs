use quorate_proto::mvccpb::{Event, KeyValue};

use super::*;

/// A stream with one watcher, and the feed with which that began.
#[derive(Clone, Copy)]
struct Client {
    stream: Id,
    feed: Id,
}

fn header(revision: i64) -> ResponseHeader {
    ResponseHeader {
        revision,
        ..Default::default()
    }
}

/// Adds a watcher while the member is at `revision`.
fn watch(hub: &mut Hub, token: &str, start: i64, revision: i64) -> Client {
    let (stream, _) = hub.open_stream();
    let watcher = hub.new_id();
    let selector = Selector {
        token: Some(token.into()),
        ..Default::default()
    };
    let (feed, _) = hub.subscribe(stream, watcher, Arc::new(selector), start, false);
    hub.handle_created(
        feed,
        &WatchResponse {
            header: Some(header(revision)),
            created: true,
            ..Default::default()
        },
    );
    assert!(matches!(hub.pop(stream), Some((_, Item::Created(_)))));
    Client { stream, feed }
}

fn event(revision: i64, bytes: usize) -> Event {
    let kv = KeyValue {
        mod_revision: revision,
        value: vec![0; bytes].into(),
        ..Default::default()
    };
    Event {
        kv: Some(kv),
        ..Default::default()
    }
}

fn send(hub: &mut Hub, client: Client, revision: i64, bytes: usize) {
    let batch = Batch::new(
        header(revision),
        &[event(revision, bytes)],
        hub.total_bytes(),
    );
    hub.handle_events(client.feed, &Arc::new(batch));
}

fn read(hub: &mut Hub, client: Client) -> Vec<String> {
    let items = std::iter::from_fn(|| hub.pop(client.stream));
    let texts = items.map(|(_, item)| match item {
        Item::Events(batch) => batch.last_revision().to_string(),
        Item::Progress(header) => format!("progress {}", header.revision),
        Item::Canceled(response) => format!("compacted {}", response.compact_revision),
        other => format!("{other:?}"),
    });
    texts.collect()
}

#[test]
fn only_watchers_with_the_same_token_share_a_feed() {
    let hub = &mut Hub::default();
    let [first, second, other] = ["alice", "alice", "bob"].map(|token| watch(hub, token, 0, 5));
    assert_eq!(
        (hub.counts().feeds, hub.counts().coalesced_watchers),
        (2, 1)
    );
    send(hub, first, 6, 0);
    assert_eq!(read(hub, second), ["6"]);
    assert!(read(hub, other).is_empty());
}

#[test]
fn feed_with_history_merges_after_it_has_caught_up() {
    let hub = &mut Hub::default();
    let live = watch(hub, "", 0, 5);
    let late = watch(hub, "", 4, 5);
    send(hub, live, 6, 0);
    for revision in 4..=6 {
        assert!(hub.has_feed(late.feed));
        send(hub, late, revision, 0);
    }
    assert!(!hub.has_feed(late.feed));
    send(hub, live, 7, 0);
    assert_eq!(read(hub, late), ["4", "5", "6", "7"]);
}

#[test]
fn watcher_on_a_lagging_feed_gets_nothing_from_before_its_creation() {
    let hub = &mut Hub::default();
    let old = watch(hub, "", 0, 5);
    let new = watch(hub, "", 0, 8);
    send(hub, old, 6, 0);
    hub.handle_progress(old.feed, header(7), false);
    send(hub, old, 9, 0);
    assert_eq!(read(hub, old), ["6", "progress 7", "9"]);
    assert_eq!(read(hub, new), ["9"]);
}

#[test]
fn full_queue_detaches_its_watcher_and_blocks_nobody_else() {
    let hub = &mut Hub::default();
    let fast = watch(hub, "", 0, 5);
    let slow = watch(hub, "", 0, 5);
    send(hub, fast, 6, QUEUE_BYTES_MAX);
    assert!(hub.check_backpressure(fast.feed));
    assert_eq!(read(hub, fast), ["6"]);
    assert!(!hub.check_backpressure(fast.feed));
    send(hub, fast, 7, 0);
    send(hub, fast, 8, 0);
    assert_eq!(read(hub, fast), ["7", "8"]);
    assert_eq!(read(hub, slow), ["6", "Detached"]);
    assert_eq!(hub.total_bytes().load(Ordering::Relaxed), 0);
}

#[test]
fn compaction_cancels_only_the_watchers_behind_it() {
    let hub = &mut Hub::default();
    let old = watch(hub, "", 0, 5);
    let new = watch(hub, "", 0, 20);
    assert_eq!(hub.restart(old.feed), Some(6));
    hub.handle_canceled(
        old.feed,
        &WatchResponse {
            compact_revision: 10,
            ..Default::default()
        },
    );
    assert_eq!(read(hub, old), ["compacted 10"]);
    assert!(read(hub, new).is_empty());
    assert_eq!(hub.restart(old.feed), Some(21));
}

#[test]
fn parts_of_a_batch_begin_at_a_revision_and_keep_their_limit() {
    let events = [event(1, 100), event(2, 100), event(2, 100), event(3, 500)];
    let batch = Batch::new(header(3), &events, Arc::default());
    let decode = |part| {
        <WatchResponse as prost::Message>::decode(part)
            .unwrap()
            .events
    };
    let parts: Vec<_> = batch
        .parts(2, 300)
        .into_iter()
        .map(|part: &[u8]| decode(part))
        .collect();
    assert_eq!(parts, [&events[1..3], &events[3..]]);
    assert!(batch.parts(4, 300).is_empty());
}
