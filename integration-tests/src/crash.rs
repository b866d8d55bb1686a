//! Crash loop: puts a [`Workload`] on a server, kills it at a random time, restarts it, and checks that all acknowledged writes
//! exist.

use std::time::Duration;

use crate::binary::Binary;
use crate::failure::Outcome;
use crate::launcher::Server;
use crate::random::Random;
use crate::runtime::runtime;
use crate::server::ServerSetup;
use crate::workload::{LoadResult, Workload, WorkloadOptions};

/// One value in this number is large.
const LARGE_VALUE_ONE_IN: u64 = 40;

/// Options of a crash loop.
#[derive(Debug, Clone)]
pub struct CrashOptions {
    /// Server under test.
    pub binary: Binary,
    /// Number of kills.
    pub loops: u32,
    /// Seed of the run. The same seed gives the same requests, but not at exactly the same times.
    pub seed: u64,
    /// Number of concurrent writers.
    pub writers: u64,
    /// Shortest and longest time under load.
    pub load: (Duration, Duration),
    /// Additional arguments of every start.
    pub args: Vec<String>,
}

impl CrashOptions {
    /// Returns the default options: eight writers, and up to 600 ms of load.
    #[must_use]
    pub fn new(binary: Binary, loops: u32, seed: u64) -> CrashOptions {
        CrashOptions {
            binary,
            loops,
            seed,
            writers: 8,
            load: (Duration::from_millis(5), Duration::from_millis(600)),
            args: Vec::new(),
        }
    }
}

/// Report of a crash loop.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct CrashReport {
    /// Number of kills and restarts.
    pub loops: u32,
    /// Number of acknowledged writes, which were all found.
    pub acknowledged: u64,
    /// Number of writes without a response that were executed.
    pub unanswered_kept: u64,
    /// Number of writes without a response that were not executed.
    pub unanswered_lost: u64,
    /// Number of kills during a start.
    pub killed_in_start: u64,
}

/// Runs a crash loop on a new server.
///
/// # Errors
/// A check failed, or the server ended by itself. The text contains the reason, the loop and the seed.
pub fn crash_loop(options: &CrashOptions) -> Outcome<CrashReport> {
    let runtime = runtime()?;
    let args: Vec<&str> = options.args.iter().map(String::as_str).collect();
    let setup = ServerSetup::new(&options.binary)?.with_args(&args);
    let mut random = Random::new(options.seed);
    let workload = Workload::new(&WorkloadOptions {
        seed: random.number(),
        writers: options.writers,
        large_value_one_in: LARGE_VALUE_ONE_IN,
        has_elections: false,
    });
    let mut run = Run {
        setup,
        random,
        workload,
        killed_in_start: 0,
    };
    runtime.block_on(async {
        let mut server = run.setup.start()?;
        for number in 0..options.loops {
            let at = format!("loop {number} of seed {}", options.seed);
            let loaded = run
                .run_load(&mut server, options.load)
                .await
                .map_err(|e| e.during(&at))?;
            server = run.restart().map_err(|e| e.during(&at))?;
            let checked = run.workload.check(&run.setup.endpoint(), loaded).await;
            checked.map_err(|e| e.during(&at))?;
        }
        server.kill()
    })?;
    Ok(CrashReport {
        loops: options.loops,
        acknowledged: run.workload.verified.acknowledged,
        unanswered_kept: run.workload.verified.unanswered_kept,
        unanswered_lost: run.workload.verified.unanswered_lost,
        killed_in_start: run.killed_in_start,
    })
}

struct Run {
    setup: ServerSetup,
    random: Random,
    workload: Workload,
    killed_in_start: u64,
}

impl Run {
    /// Runs the workload for a random time, and then kills or stops the server.
    async fn run_load(
        &mut self,
        server: &mut Server,
        between: (Duration, Duration),
    ) -> Outcome<LoadResult> {
        let endpoints = [self.setup.endpoint()];
        let load = self.workload.begin(&endpoints, &endpoints[0]).await?;
        tokio::time::sleep(self.random.between(between.0, between.1)).await;
        load.expect_outage();
        if self.random.one_in(8) {
            server.terminate()?;
        } else {
            server.kill()?;
        }
        self.workload.finish(load).await
    }

    /// Restarts the server. Sometimes it is killed during a start first.
    fn restart(&mut self) -> Outcome<Server> {
        while self.random.one_in(4) {
            let mut server = self.setup.spawn()?;
            std::thread::sleep(
                self.random
                    .between(Duration::ZERO, Duration::from_millis(200)),
            );
            server.kill()?;
            self.killed_in_start += 1;
        }
        self.setup.start()
    }
}
