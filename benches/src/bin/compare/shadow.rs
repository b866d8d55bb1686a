//! Measures a shadow of etcd: its effect on the source against that of an ordinary watcher, its lag, one huge deletion, and its costly reads.
//!
//! ```text
//! compare shadow --quorate PATH --etcd PATH [--only effect|lag|deletion|cost] [--rounds 3] [--scale 1.0]
//! ```
mod cost;

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::{Duration, Instant};

use quorate_benches::requests::Requests;
use quorate_benches::{Load, Outcome, Pace, RunningLoad, Settings, median, runtime};
use quorate_integration_tests::cluster::{LinkRules, Network};
use quorate_integration_tests::requests::{
    delete_between, put_request, range_between, watch_request, watcher_between,
};
use quorate_integration_tests::{Client, Server, ServerSetup, free_port};
use quorate_proto::etcdserverpb::{self as pb};

const PUTS_PER_SECOND: u64 = 2_000;
/// Number of keys in the deletion, at scale 1.
const DELETED_KEYS: u64 = 1_000_000;
/// Interval of the puts whose lag is measured.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
/// Time for which the shadow is watched after the last of them.
const PROBE_PATIENCE: Duration = Duration::from_secs(2);
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&[])?;
    if settings.wants("effect") {
        let mut ratios = Vec::new();
        for _ in 0..settings.rounds {
            let watched = p99_ms(&settings, false)?;
            let shadowed = p99_ms(&settings, true)?;
            println!(
                "p99 of the source: {watched:.2} ms with a watcher, {shadowed:.2} ms with a shadow"
            );
            ratios.push(shadowed / watched);
        }
        println!("with a shadow / with a watcher: p99 {:.2}", median(ratios));
    }
    if settings.wants("lag") {
        [0, 100]
            .into_iter()
            .try_for_each(|round_trip_ms| lag(&settings, round_trip_ms))?;
    }
    if settings.wants("deletion") {
        deletion(&settings)?;
    }
    if settings.wants("cost") {
        cost::measure(&settings)?;
    }
    Ok(())
}

fn start_source(settings: &Settings) -> Outcome<(Server, ServerSetup)> {
    let setup = ServerSetup::new(&settings.servers[1].1)?;
    Ok((setup.start()?, setup))
}

fn start_shadow(settings: &Settings, source: &str) -> Outcome<(Server, ServerSetup)> {
    let setup =
        ServerSetup::new(&settings.servers[0].1)?.with_args(&[&format!("--shadow-of={source}")]);
    Ok((setup.start()?, setup))
}

fn start_load(source: &ServerSetup) -> RunningLoad {
    let puts = Requests::puts("key", 100_000, 256);
    Load::new(puts, Pace::Rate(PUTS_PER_SECOND), 4).start(&source.endpoint())
}

/// Watches the keys from `first` on for a time, and returns the arrival of each revision.
async fn watch(
    endpoint: &str,
    first: &'static str,
    time: Duration,
) -> Outcome<BTreeMap<i64, Instant>> {
    let create = watcher_between(first, "\0");
    let request = watch_request(create);
    let client = Client::connect(endpoint).await?;
    let (_sender, mut responses) = client
        .stream::<_, pb::WatchResponse>("Watch/Watch", request)
        .await?;
    let deadline = tokio::time::Instant::now() + time;
    let mut arrivals = BTreeMap::new();
    while let Ok(response) = tokio::time::timeout_at(deadline, responses.message()).await {
        let events = response?.ok_or("the watch has ended")?.events.into_iter();
        arrivals.extend(events.filter_map(|event| Some((event.kv?.mod_revision, Instant::now()))));
    }
    Ok(arrivals)
}

fn p99_ms(settings: &Settings, has_shadow: bool) -> Outcome<f64> {
    let (_server, source) = start_source(settings)?;
    let shadow = has_shadow
        .then(|| start_shadow(settings, &source.endpoint()))
        .transpose()?;
    let load = start_load(&source);
    let time = settings.period(20.0);
    match shadow {
        Some(_) => sleep(time),
        None => drop(runtime()?.block_on(watch(&source.endpoint(), "\0", time))?),
    }
    Ok(load.take_report().percentile_ms(99))
}

/// Measures the time from the source's response to a put until a watcher of the shadow has it.
fn lag(settings: &Settings, round_trip_ms: u64) -> Outcome<()> {
    let (_server, source) = start_source(settings)?;
    let network = Network::new(1)?;
    let port = free_port();
    let endpoint = source.endpoint();
    network.open_listener(
        0,
        port,
        endpoint.rsplit(':').next().unwrap_or_default().parse()?,
    )?;
    let (server, shadow) = match round_trip_ms {
        0 => start_shadow(settings, &endpoint)?,
        _ => {
            let setup = ServerSetup::new(&settings.servers[0].1)?;
            let mut server = setup.spawn_with(&[&format!("--shadow-of=127.0.0.1:{port}")])?;
            network.set_process(1, server.pid());
            network.set(0, 1, LinkRules::slow(round_trip_ms / 2, 0));
            network.set(1, 0, LinkRules::slow(round_trip_ms / 2, 0));
            server.wait_ready()?;
            (server, setup)
        }
    };
    let _load = start_load(&source);
    let time = settings.period(20.0);
    let watched = shadow.endpoint();
    let both = futures_util::future::try_join(
        watch(&watched, "probe", time + PROBE_PATIENCE),
        probe(&endpoint, time),
    );
    let (arrivals, responses) = runtime()?.block_on(both)?;
    let lag = |(revision, time): (i64, Instant)| {
        Some(arrivals.get(&revision)?.saturating_duration_since(time))
    };
    let lags: Option<Vec<_>> = responses.into_iter().map(lag).collect();
    let mut lags = lags.ok_or("the shadow does not keep up")?;
    lags.sort_unstable();
    let p50 = lags[lags.len() / 2];
    let p99 = lags[lags.len() * 99 / 100];
    let mib = server.resident_bytes()? >> 20;
    println!(
        "lag with a round trip of {round_trip_ms} ms: p50 {p50:.1?}, p99 {p99:.1?}; {mib} MiB"
    );
    Ok(())
}

/// Puts a key again and again for a time, and returns each revision with the time of its response.
async fn probe(endpoint: &str, time: Duration) -> Outcome<Vec<(i64, Instant)>> {
    let client = Client::connect(endpoint).await?;
    let begun = Instant::now();
    let mut responses = Vec::new();
    // The watch begins meanwhile.
    tokio::time::sleep(PROBE_PATIENCE / 10).await;
    while responses.is_empty() || begun.elapsed() < time {
        let put = put_request("probe", "");
        let response: pb::PutResponse = client.call("KV/Put", put).await?;
        responses.push((response.header.unwrap_or_default().revision, Instant::now()));
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
    Ok(responses)
}

/// Deletes many keys in one revision, and measures the time until the shadow has that.
fn deletion(settings: &Settings) -> Outcome<()> {
    let (_server, source) = start_source(settings)?;
    let (server, shadow) = start_shadow(settings, &source.endpoint())?;
    let keys = settings.scaled(DELETED_KEYS);
    let (fill, count) = Requests::fill("key", 0..keys, 16, None);
    let load = Load {
        count,
        retries: true,
        ..Load::new(fill, Pace::Clients(4), 1)
    };
    load.start(&source.endpoint()).finish()?;
    runtime()?.block_on(async {
        wait_for_keys(&shadow, keys).await?;
        let all = delete_between("key", "kez");
        let client = Client::connect(&source.endpoint()).await?;
        let _: pb::DeleteRangeResponse = client.call("KV/DeleteRange", all).await?;
        let begun = Instant::now();
        wait_for_keys(&shadow, 0).await?;
        let copies = shadow.log().matches("copied the source").count();
        let mib = server.resident_bytes()? >> 20;
        println!(
            "deletion of {keys} keys: followed after {:.1?}; snapshots: {copies}; {mib} MiB",
            begun.elapsed()
        );
        Ok(())
    })
}

/// Waits until a linearizable read of the shadow counts so many keys.
async fn wait_for_keys(shadow: &ServerSetup, keys: u64) -> Outcome<()> {
    let client = Client::lazy(&shadow.endpoint())?;
    let begun = Instant::now();
    let all = pb::RangeRequest {
        count_only: true,
        ..range_between("key", "kez")
    };
    while begun.elapsed() < FOLLOW_TIMEOUT {
        match client
            .call::<_, pb::RangeResponse>("KV/Range", all.clone())
            .await
        {
            Ok(read) if read.count.unsigned_abs() == keys => return Ok(()),
            _ => tokio::time::sleep(PROBE_INTERVAL).await,
        }
    }
    Err(format!("the shadow does not follow:\n{}", shadow.log()).into())
}
