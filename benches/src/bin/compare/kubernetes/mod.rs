//! Compares three members with TLS under the load of a Kubernetes control plane.
//!
//! ```text
//! compare kubernetes --quorate PATH --etcd PATH [--server quorate|etcd] [--only idle|small|threads|large|beyond] [--seconds 300]
//!                    [--scale 1.0] [--rate 1.0] [--data DIR] [--rounds 3]
//! ```
//!
//! `--scale` multiplies the number of objects, and `--rate` that of the calls. The period of `--seconds` has one compaction.
mod control_plane;
mod objects;
mod watch_cache;

use std::time::Duration;

use quorate_benches::{Outcome, Results, Server, ServerOptions, Settings, Usage, machine, runtime};
use quorate_integration_tests::Authority;
use tokio::task::LocalSet;
use tokio::time::sleep;

use self::control_plane::{COMPACTION_S, ControlPlane, Samples};

/// Data and calls of a cluster.
#[derive(Clone, Copy)]
struct Size {
    objects: u64,
    are_mostly_small: bool,
    updates_per_s: u64,
    renewals_per_s: u64,
    events_per_s: u64,
    gets_per_s: u64,
    page_interval_s: u64,
}

impl Size {
    /// Returns the size with its calls multiplied by a factor.
    fn at_rate(self, factor: f64) -> Self {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "it saturates"
        )]
        let times = |per_s: u64| ((per_s as f64 * factor).round() as u64).max(1);
        Self {
            updates_per_s: times(self.updates_per_s),
            renewals_per_s: times(self.renewals_per_s),
            events_per_s: times(self.events_per_s),
            gets_per_s: times(self.gets_per_s),
            ..self
        }
    }
}

const SMALL: Size = Size {
    objects: 4_000,
    are_mostly_small: true,
    updates_per_s: 12,
    renewals_per_s: 12,
    events_per_s: 4,
    gets_per_s: 18,
    page_interval_s: 10,
};
/// 5,000 nodes, and 8 GB with the history.
const LARGE: Size = Size {
    objects: 680_000,
    are_mostly_small: false,
    updates_per_s: 150,
    renewals_per_s: 500,
    events_per_s: 50,
    gets_per_s: 100,
    page_interval_s: 2,
};
/// 30 GB, which only Quorate gets.
const BEYOND: Size = Size {
    objects: 2_680_000,
    ..LARGE
};
/// Name, load and number of threads of each case. Without a number, a server has a thread for each processor.
const CASES: [(&str, Option<Size>, Option<usize>); 5] = [
    ("idle", None, None),
    ("small", Some(SMALL), None),
    (MANY_THREADS, Some(SMALL), Some(64)),
    ("large", Some(LARGE), None),
    ("beyond", Some(BEYOND), None),
];

/// Case with the small load, on a host with many processors.
pub(crate) const MANY_THREADS: &str = "64 threads";
pub(crate) const TABLE: &str = "Kubernetes";
const DAY_S: f64 = 86_400.0;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data", "--seconds", "--rate"])?;
    let period = Duration::from_secs(
        settings
            .text("--seconds")
            .map_or(Ok(COMPACTION_S), str::parse)?,
    );
    let rate = settings.text("--rate").map_or(Ok(1.0), str::parse)?;
    let dir = tempfile::tempdir()?;
    let tls = Authority::create(dir.path())?.issue("member")?;
    machine::catch_interrupts()?;
    let mut results = Results::default();
    for (case, size, threads) in CASES.into_iter().filter(|(case, ..)| settings.wants(case)) {
        let size = size.map(|size| Size {
            objects: settings.scaled(size.objects),
            ..size.at_rate(rate)
        });
        settings.measure_rounds(&mut results, TABLE, case, |binary| {
            if case == "beyond"
                && settings
                    .servers
                    .iter()
                    .any(|(name, etcd)| *name == "etcd" && etcd.path() == binary.path())
            {
                return Ok(Vec::new());
            }
            let options = ServerOptions {
                tls: Some(tls.clone()),
                quota_bytes: 64 << 30,
                threads,
                ..ServerOptions::new(binary.path(), &settings.data_parent())?
            };
            measure(&Server::start_cluster(&options, 3)?, size, period)
        })?;
    }
    settings.publish(&results)
}

/// Returns the mean figures of a member in a period, and the time of a restart after it.
fn measure(
    members: &[Server],
    size: Option<Size>,
    period: Duration,
) -> Outcome<Vec<(&'static str, f64)>> {
    let run = async {
        match size {
            Some(size) => under_load(members, size, period).await,
            None => Ok((
                usages_during(members, period, async {}).await?,
                Samples::default(),
            )),
        }
    };
    // The connections end with the runtime. etcd does not stop while a client leaves its responses unread.
    let (usages, mut samples) = LocalSet::new().block_on(&runtime()?, run)?;
    let mean =
        |figure: fn(&Usage) -> f64| usages.iter().map(figure).sum::<f64>() / usages.len() as f64;
    let seconds = period.as_secs_f64();
    // The members share one device.
    let written_bytes = usages[0].device_written_bytes / usages.len() as f64;
    members[0].terminate()?;
    Ok(vec![
        ("CPU ms/s", mean(|usage| usage.cpu_us) / 1e3 / seconds),
        ("Wake-ups /s", mean(|usage| usage.wake_ups) / seconds),
        (
            "Resident memory MB",
            mean(|usage| usage.resident_bytes) / 1e6,
        ),
        (
            "Anonymous memory MB",
            mean(|usage| usage.anonymous_bytes) / 1e6,
        ),
        ("Written GB/day", written_bytes / 1e9 / seconds * DAY_S),
        ("Restart s", members[0].start_again()?.as_secs_f64()),
        ("p99 of writes ms", p99(&mut samples.writes_ms)),
        ("p99 of gets ms", p99(&mut samples.gets_ms)),
        ("p99 of events ms", p99(&mut samples.events_ms)),
        (
            "Failed calls",
            size.map_or(f64::NAN, |_| samples.failed as f64),
        ),
    ])
}

async fn under_load(
    members: &[Server],
    size: Size,
    period: Duration,
) -> Outcome<(Vec<Usage>, Samples)> {
    let plane = ControlPlane::connect(members, size).await?;
    let revision = plane.fill().await?;
    let compaction = async {
        plane.samples.take();
        sleep(period / 4).await;
        plane.compact(revision).await;
    };
    tokio::select! {
        ended = plane.run() => ended.and(Err("the load has ended".into())),
        usages = usages_during(members, period, compaction) => Ok((usages?, plane.samples.take())),
    }
}

/// Lets the members settle, and then returns their usage in a period at whose beginning `work` starts.
async fn usages_during(
    members: &[Server],
    period: Duration,
    work: impl Future<Output = ()>,
) -> Outcome<Vec<Usage>> {
    sleep((period / 4).min(Duration::from_secs(15))).await;
    let before = Usage::of_all(members)?;
    tokio::join!(work, sleep(period));
    Usage::of_all_since(members, &before)
}

fn p99(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values
        .get(values.len() * 99 / 100)
        .copied()
        .unwrap_or(f64::NAN)
}
