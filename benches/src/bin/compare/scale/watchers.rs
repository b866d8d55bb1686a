//! Memory of many watchers, each of a key of its own, on 100 streams of 10 connections.
use futures_util::future::{try_join, try_join_all};
use quorate_benches::{Outcome, Server, ServerOptions, Settings, requests};
use quorate_integration_tests as tests;
use quorate_integration_tests::requests::key_watcher;
use quorate_proto::etcdserverpb::WatchResponse;

use super::Case;
use super::cells::bytes_each;
use super::client::{Client, create_watch};

pub(crate) const CASE: Case = Case {
    name: "watchers",
    rows: &["a million watchers on as many keys, bytes each"],
    run,
};

const WATCHERS: u64 = 1_000_000;
const STREAMS: u64 = 100;
const CONNECTIONS: usize = 10;

fn run(settings: &Settings, options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let server = Server::start(options)?;
    let before = server.anonymous_bytes()?;
    let per_stream = settings.scaled(WATCHERS / STREAMS);
    let after = Client::connect(&server)?.run(async {
        let endpoint = server.endpoint();
        let connections = (0..CONNECTIONS).map(|_| tests::Client::connect(&endpoint));
        let connections = try_join_all(connections).await?;
        let streams = (0..STREAMS).zip(connections.iter().cycle());
        let streams = streams.map(|(stream, connection)| watch(connection, stream, per_stream));
        let _open_streams = try_join_all(streams).await?;
        tokio::time::sleep(settings.period(3.0)).await;
        server.anonymous_bytes()
    })?;
    cells.push(bytes_each(before, after, per_stream * STREAMS));
    Ok(())
}

/// Creates watchers on a new stream. They exist until the result is dropped.
async fn watch(connection: &tests::Client, stream: u64, count: u64) -> Outcome<impl Sized> {
    let request =
        |number: u64| create_watch(key_watcher(requests::key("w/", number * STREAMS + stream)));
    let (requests, mut responses) = connection.stream("Watch/Watch", request(0)).await?;
    let send = async {
        for number in 1..count {
            requests.send(request(number)).await?;
        }
        Outcome::Ok(())
    };
    let receive = async {
        for _ in 0..count {
            let response: WatchResponse = responses
                .message()
                .await?
                .ok_or("a watch stream has ended")?;
            if response.canceled {
                return Err(format!("a watcher was refused: {}", response.cancel_reason).into());
            }
        }
        Ok(())
    };
    try_join(send, receive).await?;
    Ok((requests, responses))
}
