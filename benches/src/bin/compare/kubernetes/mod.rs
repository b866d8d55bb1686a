//! Compares three members with TLS under the load of a Kubernetes control plane.
//!
//! ```text
//! compare kubernetes --quorate PATH --etcd PATH [--server quorate|etcd] [--only idle|small|large|beyond] [--seconds 300]
//!                    [--scale 1.0] [--rate 1.0] [--data DIR] [--picture FILE]
//! ```
//!
//! `--scale` multiplies the number of objects, and `--rate` that of the calls. The period of `--seconds` has one compaction.
mod control_plane;
mod objects;
mod picture;

use std::time::Duration;

use quorate_benches::{Outcome, Server, ServerOptions, Settings, Usage, machine, runtime};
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
const CASES: [(&str, Option<Size>); 4] = [
    ("idle", None),
    ("small", Some(SMALL)),
    ("large", Some(LARGE)),
    ("beyond", Some(BEYOND)),
];

/// Names of the figures, with their units.
const FIGURES: [(&str, &str); 9] = [
    ("CPU", "ms/s"),
    ("wake-ups", "/s"),
    ("resident memory", "MB"),
    ("anonymous memory", "MB"),
    ("written to disk", "GB/day"),
    ("p99 of writes", "ms"),
    ("p99 of events", "ms"),
    ("restart", "s"),
    ("failed calls", "count"),
];
type Figures = [f64; FIGURES.len()];

const DAY_S: f64 = 86_400.0;

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data", "--seconds", "--rate", "--picture"])?;
    let period = Duration::from_secs(
        settings
            .text("--seconds")
            .map_or(Ok(COMPACTION_S), str::parse)?,
    );
    let rate = settings.text("--rate").map_or(Ok(1.0), str::parse)?;
    let dir = tempfile::tempdir()?;
    let tls = Authority::create(dir.path())?.issue_with("member", "member", |_| {})?;
    machine::catch_interrupts()?;
    for (case, size) in CASES.into_iter().filter(|(case, _)| settings.wants(case)) {
        let size = size.map(|size| Size {
            objects: settings.scaled(size.objects),
            ..size.at_rate(rate)
        });
        let mut columns = Vec::new();
        for (name, binary) in &settings.servers {
            if case != "beyond" || *name == "quorate" {
                let options = ServerOptions {
                    tls: Some(tls.clone()),
                    quota_bytes: 64 << 30,
                    ..ServerOptions::new(binary.path(), &settings.data_parent())?
                };
                let members = Server::start_cluster(&options, 3)?;
                columns.push(measure(&members, size, period)?);
            }
        }
        print_table(case, &columns);
        if let (Some(path), "small", [ours, theirs]) =
            (settings.given("--picture"), case, &columns[..])
        {
            let rows = [0, 2, 3, 4, 5, 6].map(|at| (FIGURES[at].0, ours[at] / theirs[at]));
            std::fs::write(
                path,
                picture::svg(
                    "A member under a small Kubernetes: Quorate (blue) as a share of etcd (orange)",
                    &rows,
                ),
            )?;
        }
    }
    Ok(())
}

/// Returns the mean figures of a member in a period, and the time of a restart after it.
fn measure(members: &[Server], size: Option<Size>, period: Duration) -> Outcome<Figures> {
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
    members[0].terminate()?;
    Ok([
        mean(|usage| usage.cpu_us) / 1e3 / seconds,
        mean(|usage| usage.wake_ups) / seconds,
        mean(|usage| usage.resident_bytes) / 1e6,
        mean(|usage| usage.anonymous_bytes) / 1e6,
        mean(|usage| usage.written_bytes) / 1e9 / seconds * DAY_S,
        p99(&mut samples.writes_ms),
        p99(&mut samples.events_ms),
        members[0].start_again()?.as_secs_f64(),
        samples.failed as f64,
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
    let usages = || {
        members
            .iter()
            .map(Server::usage)
            .collect::<Outcome<Vec<_>>>()
    };
    sleep((period / 4).min(Duration::from_secs(15))).await;
    let before = usages()?;
    tokio::join!(work, sleep(period));
    Ok(usages()?
        .into_iter()
        .zip(before)
        .map(|(after, before)| after.since(before))
        .collect())
}

fn p99(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values
        .get(values.len() * 99 / 100)
        .copied()
        .unwrap_or(f64::NAN)
}

fn print_table(case: &str, columns: &[Figures]) {
    println!("| {case} | a member | ratio |\n|---|---|---|");
    for (at, (name, unit)) in FIGURES.iter().enumerate() {
        let values = Vec::from_iter(columns.iter().map(|figures| figures[at]));
        let cells = Vec::from_iter(values.iter().map(|value| format!("{value:.2}")));
        let ratio = match values[..] {
            [ours, theirs] if theirs > 0.0 => format!("{:.2}x", ours / theirs),
            _ => String::new(),
        };
        if values.iter().all(|value| value.is_finite()) {
            println!("| {name}, {unit} | {} | {ratio} |", cells.join(" / "));
        }
    }
}
