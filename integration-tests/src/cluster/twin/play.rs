//! The steps of a scenario on one cluster, with their measurements.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use prost::Message;
use quorate_proto::etcdserverpb as pb;

use super::judge::{CALL_INTERVAL, Phase};
use super::meter::Meter;
use super::scenario::{Scenario, Step};
use super::{Twin, calls, contents, faults};
use crate::cluster::endpoint::ClientSetup;
use crate::cluster::operations::{enable_auth, take_leadership};
use crate::cluster::probe::{ProbeOptions, Route};
use crate::cluster::{Cluster, ClusterSetup, Place, Probe};
use crate::requests::{put_request, range_between, range_request};
use crate::{Authority, Binary, Client, Failure, Outcome};

const PASSWORD: &str = "secret";
/// Time limit of a client's call. Source: the default of etcdctl's `--command-timeout`.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Time in which members must serve after a step.
const SERVE_TIMEOUT: Duration = Duration::from_secs(25);
const RETRY: Duration = Duration::from_millis(200);
/// Time in which the clients connect before a step.
const WARM_UP: Duration = Duration::from_millis(700);
/// Range with the keys of the data set.
const DATA_KEYS: Range<&str> = "/registry/".."/small0";
/// Number of keys in one read of a member's data.
const PAGE_KEYS: i64 = 5_000;

/// Result of a scenario on one cluster.
#[derive(Debug, Default)]
pub(super) struct Play {
    /// The steps up to the first that has failed, by their number.
    pub(super) phases: BTreeMap<usize, Phase>,
    /// The measurements as text, and the logs of the members.
    pub(super) log: String,
}

/// Name and result of each call that a step makes in the same order on both clusters. The text of a success must be the same on
/// both, and is empty if the contents may differ.
pub(super) type CallResults = Vec<(String, Outcome<String>)>;

/// State of a play.
pub(super) struct Player<'a> {
    pub(super) cluster: Cluster,
    /// The server that all members run after a migration.
    pub(super) binary: Binary,
    scenario: &'a Scenario,
    twin: &'a Twin,
    meter: Meter,
}

/// Plays a scenario with a server. During a migration, all members but the first begin with `older`.
pub(super) fn play(
    twin: &Twin,
    scenario: &Scenario,
    binary: &Binary,
    older: Option<&Binary>,
) -> Outcome<Play> {
    let dir = tempfile::Builder::new().prefix("quorate-it-").tempdir()?;
    let issue = || Authority::create(dir.path())?.issue("member");
    let clients = ClientSetup {
        tls: scenario.has_tls.then(issue).transpose()?,
        password: scenario.has_auth.then_some(PASSWORD),
        proxy: None,
    };
    let secured = |binary: &Binary| clients.tls.iter().fold(binary.clone(), Binary::with_tls);
    let mut binaries = vec![secured(older.unwrap_or(binary)); scenario.members];
    binaries[0] = secured(binary);
    let setup = ClusterSetup {
        binaries,
        members: scenario.members,
        disk: scenario.disk,
        args: scenario.args.clone(),
        seed: scenario.seed,
        is_direct: !scenario.steps.values().any(faults::cuts_links),
    };
    let mut player = Player {
        cluster: Cluster::new(&setup, &clients)?,
        binary: secured(binary),
        scenario,
        twin,
        meter: Meter::default(),
    };
    let mut play = Play::default();
    for (number, step) in &scenario.steps {
        let phase = player.measure(step)?;
        player.sleep(Duration::ZERO)?;
        let _ = writeln!(play.log, "{number} {step:?}\n{phase}");
        if play
            .phases
            .entry(*number)
            .or_insert(phase)
            .fault()
            .is_some()
        {
            break;
        }
    }
    for place in 0..=scenario.members {
        let _ = write!(
            play.log,
            "\n== member {place}\n{}",
            player.cluster.member(place).log()
        );
    }
    Ok(play)
}

impl Player<'_> {
    /// Returns the places of the members. The next place is free for a further one.
    pub(super) fn places(&self) -> Range<Place> {
        0..self.scenario.members
    }

    /// Returns true if clients need neither TLS nor a login.
    pub(super) fn is_plain(&self) -> bool {
        !self.scenario.has_tls && !self.scenario.has_auth
    }

    pub(super) fn client(&self, place: Place) -> Outcome<Client> {
        self.cluster.endpoints()[place].direct_client()
    }

    /// Makes a call with a generous time limit.
    pub(super) fn call<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        place: Place,
        method: &str,
        request: Q,
    ) -> Outcome<A> {
        self.cluster
            .block_on(async { Ok(self.client(place)?.call(method, request).await?) })
    }

    /// Puts a key through the first member, and returns the revision.
    pub(super) fn put(&self, key: &'static str, value: impl Into<bytes::Bytes>) -> Outcome<i64> {
        let request = put_request(key, value);
        let response: pb::PutResponse = self.call(0, "KV/Put", request)?;
        Ok(response.header.unwrap_or_default().revision)
    }

    /// Waits for a time, and fails if the run is interrupted.
    pub(super) fn sleep(&self, time: Duration) -> Outcome {
        if (self.twin.is_interrupted)() {
            return Err(Failure::new("the run is interrupted"));
        }
        thread::sleep(time);
        Ok(())
    }

    /// Kills those of some members that run.
    pub(super) fn kill(&mut self, places: impl IntoIterator<Item = Place>) -> Outcome {
        for place in places {
            if self.runs(place)? {
                self.cluster.kill(place)?;
            }
        }
        Ok(())
    }

    /// Shuts a member down cleanly.
    pub(super) fn stop(&mut self, place: Place) -> Outcome {
        if self.runs(place)? {
            self.cluster.begin_stop(place)?;
            self.cluster.end_stop(place)?;
        }
        Ok(())
    }

    /// Waits until some members serve linearizable reads. Like a service manager, it starts those that are down or exit.
    pub(super) fn serve(&mut self, places: Range<Place>) -> Outcome {
        let read = range_request("none");
        self.retry(|player| {
            for place in places.clone() {
                if !player.runs(place)? {
                    player.cluster.begin_start(place)?;
                }
            }
            for place in places.clone() {
                let response: pb::RangeResponse = player
                    .cluster
                    .call(place, "KV/Range", read.clone())
                    .map_err(|status| {
                        Failure::from(status).during(&format!("member {place} does not serve"))
                    })?;
                player
                    .cluster
                    .set_id(place, response.header.unwrap_or_default().member_id);
            }
            Ok(())
        })
    }

    pub(super) fn retry<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Outcome<T>,
    ) -> Outcome<T> {
        let deadline = Instant::now() + SERVE_TIMEOUT;
        loop {
            match attempt(self) {
                Err(_) if Instant::now() < deadline => self.sleep(RETRY)?,
                outcome => return outcome,
            }
        }
    }

    fn runs(&mut self, place: Place) -> Outcome<bool> {
        self.meter.sample(&self.cluster);
        self.meter.exits += u32::from(self.cluster.has_ended(place)?);
        Ok(self.cluster.member(place).is_running())
    }

    fn measure(&mut self, step: &Step) -> Outcome<Phase> {
        // Other clients would change the results of a step's own calls.
        let has_clients = !matches!(
            step,
            Step::Fill | Step::Calls(_) | Step::Contents { .. } | Step::ExceedQuota
        );
        let probe = has_clients.then(|| self.start_clients()).transpose()?;
        let logged = Vec::from_iter(self.logs().map(|log| log.len()));
        self.meter = Meter::start(&self.cluster);
        let begun = Instant::now();
        let calls = self
            .run(step)
            .and_then(|calls| self.serve(self.places()).map(|()| calls));
        self.meter.sample(&self.cluster);
        let mut phase = Phase::of_costs(self.scenario, step, begun.elapsed(), &self.meter);
        let new_lines = |(log, from): (String, usize)| log.get(from..).unwrap_or(&log).to_owned();
        phase.add_turns(&String::from_iter(self.logs().zip(logged).map(new_lines)));
        if let Some(probe) = probe {
            phase.add_clients(&probe.into_observed()?);
        }
        match calls.and_then(|calls| self.read_data(&mut phase).map(|()| calls)) {
            Ok(calls) => phase.calls = calls,
            Err(failure) => phase.failure = Some(failure),
        }
        Ok(phase)
    }

    fn logs(&self) -> impl Iterator<Item = String> {
        self.places().map(|place| self.cluster.member(place).log())
    }

    fn routes(&self) -> Vec<Route> {
        let mut routes = Vec::from_iter(self.places().map(Route::Endpoint));
        routes.extend([Route::FirstReachable, Route::RoundRobin, Route::Balancer]);
        routes.extend(self.is_plain().then_some(Route::Json));
        routes
    }

    fn start_clients(&self) -> Outcome<Probe> {
        let options = ProbeOptions {
            routes: self.routes(),
            interval: CALL_INTERVAL,
            timeout: CALL_TIMEOUT,
            is_application: true,
        };
        let probe = Probe::start_with(&self.cluster.endpoints(), options)?;
        self.sleep(WARM_UP)?;
        Ok(probe)
    }

    fn run(&mut self, step: &Step) -> Outcome<CallResults> {
        match step {
            Step::Fill => {
                self.cluster.found()?;
                if self.scenario.has_auth {
                    enable_auth(&self.cluster, PASSWORD)?;
                }
                self.retry(|player| player.lead_and_write())?;
                self.run_workload(None)?;
            }
            Step::Workload(name) => self.run_workload(Some(name))?,
            // The versions of etcd refuse different calls, so a migration compares only the members' data.
            Step::Calls(seed) if self.scenario.migration.is_some() => {
                drop(calls::run(self, *seed)?)
            }
            Step::Calls(seed) => return calls::run(self, *seed),
            Step::Contents { seed, actions } => return contents::run(self, *seed, *actions),
            Step::Faults(faults, seconds) => faults::run(self, faults, *seconds)?,
            Step::ExceedQuota => return faults::exceed_quota(self),
            Step::Runbook(runbook) => runbook.run(self)?,
            Step::LoseLeader => {
                self.kill([0])?;
                self.serve(1..self.places().end)?;
            }
        }
        Ok(Vec::new())
    }

    fn run_workload(&self, name: Option<&str>) -> Outcome {
        (self.twin.run_workload)(&|| self.client(0), &self.scenario.data, name)
    }

    /// Makes the first member the leader, and returns the revision of a write.
    fn lead_and_write(&self) -> Outcome<i64> {
        if self.cluster.leader() != Some(0) && take_leadership(&self.cluster, 0).is_none() {
            return Err(Failure::new("the first member cannot become the leader"));
        }
        self.put("step", "done")
    }

    /// Adds to a phase which data the members have after a further write.
    fn read_data(&mut self, phase: &mut Phase) -> Outcome {
        let read = pb::RangeRequest {
            count_only: self.scenario.has_workloads(),
            ..range_between(DATA_KEYS.start, DATA_KEYS.end)
        };
        self.retry(|player| {
            let revision = player.lead_and_write()?;
            // These reads fill the caches, which a single member's workloads should find empty.
            let compared = player.places().filter(|_| player.scenario.members > 1);
            phase.hashes = compared
                .map(|place| player.hash_keys(place, revision))
                .collect::<Outcome<_>>()?;
            let data: pb::RangeResponse = player.call(0, "KV/Range", read.clone())?;
            let mut hasher = DefaultHasher::new();
            data.kvs
                .iter()
                .for_each(|kv| (&kv.key, &kv.value).hash(&mut hasher));
            phase.keys = data.count;
            phase.values = (!read.count_only).then(|| hasher.finish());
            Ok(())
        })
    }

    /// Returns a hash of the keys at a revision. `HashKV` would include overwritten values, which etcd keeps when they are damaged.
    fn hash_keys(&self, place: Place, revision: i64) -> Outcome<u64> {
        let mut request = pb::RangeRequest {
            limit: PAGE_KEYS,
            revision,
            ..range_between("\0", "\0")
        };
        let mut hasher = DefaultHasher::new();
        loop {
            let page: pb::RangeResponse =
                self.call(place, "KV/Range", request.clone())
                    .map_err(|failure| {
                        failure.during(&format!("reading member {place} at revision {revision}"))
                    })?;
            page.kvs
                .iter()
                .for_each(|kv| hasher.write(&kv.encode_to_vec()));
            match page.kvs.last().filter(|_| page.more) {
                Some(last) => request.key = [&last.key[..], &[0]].concat().into(),
                None => return Ok(hasher.finish()),
            }
        }
    }
}
