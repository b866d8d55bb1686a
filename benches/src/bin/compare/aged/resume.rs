//! Many watchers resume at once, as after the restart of a member, while another client writes.
//!
//! They have 1,000 connections, and begin 100,000 revisions back.
use futures_util::future::try_join_all;
use quorate_benches::requests::{Requests, value};
use quorate_benches::{Load, Outcome, Pace, Server, Settings};
use quorate_integration_tests::Client;

use super::store::{Store, each, get, put, watch, watcher};
use super::workloads::WRITE_STRIDE;
use super::{Cost, measure};

pub(super) const NAME: &str = "10,000 watchers resume";

const CONNECTIONS: u64 = 1_000;
const WATCHERS_PER_CONNECTION: u64 = 10;
const EVENTS_PER_WATCHER: u64 = 10;
const OTHER_PUTS_PER_SECOND: u64 = 500;

/// Returns the cost, and the p99 of the other client's puts before and during it, in milliseconds.
pub(super) async fn run(
    settings: &Settings,
    server: &Server,
    store: &Store,
) -> Outcome<(Cost, [f64; 2])> {
    let connections = store.scaled(CONNECTIONS);
    let endpoint = server.endpoint();
    let keys = connections * WATCHERS_PER_CONNECTION;
    let key = |number: u64| format!("/watched/{}", number * WRITE_STRIDE % keys);
    each(keys * EVENTS_PER_WATCHER, 400, |number| {
        store.call("KV/Put", put(&key(number), value(number, 256)))
    })
    .await?;
    settings.settle();
    let mut clients = Vec::new();
    for _ in 0..connections {
        clients.push(Client::connect(&endpoint).await?);
    }
    tokio::time::sleep(settings.period(6.0)).await;
    let other = Load::new(
        Requests::puts("other/", 100, 256),
        Pace::Rate(OTHER_PUTS_PER_SECOND),
        1,
    )
    .start(&endpoint);
    tokio::time::sleep(settings.period(3.0)).await;
    let mut p99_ms = [other.take_report().percentile_ms(99); 2];
    let streams = clients.iter().zip(0..).map(|(client, first)| {
        let watchers = (0..WATCHERS_PER_CONNECTION)
            .map(move |number| watcher(get(&key(first + number * connections)), 1));
        watch(
            client,
            watchers,
            WATCHERS_PER_CONNECTION * EVENTS_PER_WATCHER,
        )
    });
    let resume = async {
        try_join_all(streams).await?;
        p99_ms[1] = other.take_report().percentile_ms(99);
        Ok(())
    };
    Ok((measure(settings, server, resume).await?, p99_ms))
}
