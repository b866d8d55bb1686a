//! Runs the queue in front of a model of the raft loop, in steps of a millisecond.
use std::collections::BTreeMap;
use std::ops::Range;

use quorate_random::SplitMix64;

use super::*;

const STEP_US: u64 = 1_000;
const TIMEOUT_US: u64 = 2_000_000;
/// Small calls that the model does in one step. The limits are a tenth of the real ones, like this speed.
const CALLS_PER_STEP: u64 = 8;

fn limits() -> AdmissionLimits {
    let real = AdmissionLimits::new(1, 7_000);
    AdmissionLimits {
        burst: real.burst / 10,
        // About 6 ms of work, as on a fast processor.
        window_min: real.window_min / 5,
        backlog_calls: real.backlog_calls / 10,
        ..real
    }
}

#[derive(Clone, Debug, Default)]
struct Client {
    flow: Flow,
    cost: u64,
    /// Calls in a second that it makes whatever becomes of them.
    rate: u64,
    /// Number of calls that it keeps open.
    concurrency: u64,
    open: u64,
    latencies_us: Vec<u64>,
    refusals: BTreeMap<AdmissionError, u64>,
}

impl Client {
    fn at_rate(connection: u64, rate: u64) -> Self {
        Self {
            flow: Flow {
                connection,
                group: 0,
            },
            cost: OPERATION_COST,
            rate,
            ..Self::default()
        }
    }

    fn waiting(connection: u64, concurrency: u64) -> Self {
        Self {
            concurrency,
            ..Self::at_rate(connection, 0)
        }
    }

    fn refuse(&mut self, refusal: AdmissionError) {
        self.open -= 1;
        *self.refusals.entry(refusal).or_default() += 1;
    }

    fn slowest_ms(&self) -> u64 {
        self.latencies_us.iter().max().unwrap() / 1_000
    }
}

/// Client of a call, and the time at which it made the call.
type Call = (usize, u64);

struct Model {
    admission: Admission<Call>,
    clients: Vec<Client>,
    log: VecDeque<(Call, Admitted)>,
    /// Time that a call waits for the disk, without any work.
    sync_us: u64,
    stall_us: Range<u64>,
    now_us: u64,
    done_cost: u64,
    /// Cost that the raft loop has had time for, and not used yet.
    credit: u64,
}

impl Model {
    fn new(clients: impl IntoIterator<Item = Client>) -> Self {
        Self {
            admission: Admission::new(limits()),
            clients: clients.into_iter().collect(),
            log: VecDeque::new(),
            sync_us: STEP_US,
            stall_us: 0..0,
            now_us: 0,
            done_cost: 0,
            credit: 0,
        }
    }

    /// Clears the results of the clients, runs for a time, and returns the part of the capacity that was used, in percent.
    fn run(&mut self, steps: u64) -> u64 {
        for client in &mut self.clients {
            client.latencies_us.clear();
            client.refusals.clear();
        }
        let before = self.done_cost;
        for _ in 0..steps {
            self.now_us += STEP_US;
            self.admission.handle_time(self.now_us);
            if !self.stall_us.contains(&self.now_us) {
                self.work();
            }
            for (client, _) in self.admission.sweep() {
                self.clients[client].refuse(AdmissionError::Expired);
            }
            (0..self.clients.len()).for_each(|client| self.send(client));
            while let Some((call, verdict)) = self.admission.pop() {
                match verdict {
                    Ok(admitted) => self.log.push_back((call, admitted)),
                    Err(refusal) => self.clients[call.0].refuse(refusal),
                }
            }
        }
        (self.done_cost - before) * 100 / (steps * CALLS_PER_STEP * OPERATION_COST)
    }

    fn work(&mut self) {
        self.credit += CALLS_PER_STEP * OPERATION_COST;
        while let Some(&((client, sent_us), ref admitted)) = self.log.front()
            && admitted.at_us + self.sync_us <= self.now_us
        {
            let client = &mut self.clients[client];
            if client.cost > self.credit {
                return self.adjust();
            }
            self.admission.finish(self.log.pop_front().unwrap().1);
            self.credit -= client.cost;
            self.done_cost += client.cost;
            client.open -= 1;
            client.latencies_us.push(self.now_us - sent_us);
        }
        self.credit = 0;
        self.adjust();
    }

    fn adjust(&mut self) {
        let busy_us = self.done_cost * STEP_US / (CALLS_PER_STEP * OPERATION_COST);
        self.admission.adjust_window(busy_us);
    }

    fn send(&mut self, at: usize) {
        let client = &mut self.clients[at];
        let now_us = self.now_us;
        let made = |us: u64| us * client.rate / 1_000_000;
        let due = made(now_us) - made(now_us - STEP_US);
        for _ in 0..due + client.concurrency.saturating_sub(client.open) {
            client.open += 1;
            let flow = client.flow;
            let cost = client.cost;
            let call = (at, now_us);
            if let Some(admitted) = self.admission.try_admit(cost) {
                self.log.push_back((call, admitted));
            } else if let Err(why) = self.admission.check(flow) {
                client.refuse(why);
            } else {
                self.admission.push(flow, cost, Some(TIMEOUT_US), call);
            }
        }
    }

    fn refused(&self, is_counted: impl Fn(AdmissionError) -> bool) -> u64 {
        let all = self.clients.iter().flat_map(|client| &client.refusals);
        all.filter(|(why, _)| is_counted(**why)).map(|r| r.1).sum()
    }
}

/// Returns a polite client, and ten that together offer a multiple of the capacity.
fn overload(times: u64) -> Model {
    let heavy = (1..=10).map(|id| Client::at_rate(id, times * CALLS_PER_STEP * 100));
    Model::new([Client::at_rate(0, 100)].into_iter().chain(heavy))
}

#[test]
fn overload_keeps_throughput_and_does_not_delay_a_polite_client() {
    for times in [2, 4, 10] {
        let mut model = overload(times);
        model.run(1_000);
        assert!(model.clients[0].refusals.is_empty());
        assert!(model.run(1_000) >= 99, "{times}");
        let [polite, heavy @ ..] = &model.clients[..] else {
            unreachable!()
        };
        assert!(polite.refusals.is_empty() && polite.slowest_ms() <= 10);
        for client in heavy {
            assert!(client.slowest_ms() <= 110, "{}", client.slowest_ms());
            assert!(client.latencies_us.len().abs_diff(790) <= 40);
        }
        // A refusal on arrival is the cheap one.
        let late = model.refused(|why| why == AdmissionError::Late);
        assert!(late * 20 <= model.refused(|why| why == AdmissionError::OverShare));
    }
}

#[test]
fn new_flow_in_an_overload_is_refused_on_arrival_only_beyond_the_largest_share() {
    let mut model = overload(4);
    model.run(1_000);
    let flow = Client::at_rate(99, 0).flow;
    model.admission.push(flow, OPERATION_COST, None, (0, 0));
    // Each heavy client gets 79 calls in a period.
    let mut check = |calls| model.admission.check_behind(flow, calls * OPERATION_COST);
    assert_eq!(check(100), Ok(()));
    assert_eq!(check(200), Err(AdmissionError::OverShare));
}

#[test]
fn overload_ends_soon_after_its_load() {
    let mut model = overload(4);
    model.run(1_000);
    model.clients.iter_mut().for_each(|client| client.rate = 0);
    model.run(400);
    assert_eq!(model.admission.in_progress(), 0);
    model.clients[1].concurrency = 1_600;
    assert!(model.run(500) >= 99);
    assert_eq!(model.refused(|_| true), 0);
}

#[test]
fn large_or_parallel_client_is_not_refused_among_many_small_ones() {
    let large = Client {
        cost: 100 * OPERATION_COST,
        ..Client::waiting(0, 1)
    };
    for unequal in [large, Client::waiting(0, 100)] {
        let small = (1..=1_000).map(|id| Client::waiting(id, 1));
        let mut model = Model::new([unequal].into_iter().chain(small));
        assert!(model.run(2_500) >= 95);
        assert_eq!(model.refused(|_| true), 0);
        assert!(model.clients[0].latencies_us.len() >= 3);
    }
}

#[test]
fn few_calls_are_admitted_while_others_wait_to_be_read() {
    let mut admission = Admission::<()>::new(limits());
    let admit_all = |admission: &mut Admission<()>| {
        std::iter::from_fn(|| admission.try_admit(OPERATION_COST)).count()
    };
    assert_eq!(admission.handle_input_backlog(), Ok(()));
    assert_eq!(admit_all(&mut admission), 8);
    admission.handle_time(BACKLOG_US);
    assert!(admit_all(&mut admission) > 100);

    let mut overloaded = overload(4);
    overloaded.run(1_000);
    let refusal = overloaded.admission.handle_input_backlog();
    assert_eq!(refusal, Err(AdmissionError::OverShare));
}

#[test]
fn groups_of_a_connection_share_its_part() {
    let of_group = |group, rate| {
        let mut client = Client::at_rate(1, rate);
        client.flow.group = group;
        client
    };
    let other = Client::at_rate(2, 10_000);
    let clients = [(1, 100), (2, 5_000), (3, 20_000)].map(|(group, rate)| of_group(group, rate));
    let mut model = Model::new(clients.into_iter().chain([other]));
    model.run(1_000);
    model.run(1_000);
    assert!(model.clients[0].refusals.is_empty() && model.clients[0].slowest_ms() <= 15);
    for (client, share) in model.clients.iter().zip([100, 1_950, 1_950, 4_000]) {
        assert!(client.latencies_us.len().abs_diff(share) <= share / 20);
    }
}

#[test]
fn large_calls_count_by_their_bytes_and_are_refused_although_they_are_few() {
    let large = Client {
        cost: 20 * OPERATION_COST,
        ..Client::at_rate(1, 800)
    };
    let mut model = Model::new([large, Client::waiting(2, 100)]);
    model.run(2_000);
    assert!(model.run(1_000) >= 99);
    let [large, small] = &model.clients[..] else {
        unreachable!()
    };
    assert!(large.latencies_us.len().abs_diff(200) <= 10 && large.slowest_ms() <= 120);
    assert!(!large.refusals.is_empty() && small.refusals.is_empty());
}

#[test]
fn clients_that_wait_for_their_responses_are_not_refused_even_after_a_stall() {
    for connections in [1, 16, 160] {
        let clients = (0..connections).map(|id| Client::waiting(id, 1_600 / connections));
        let mut model = Model::new(clients);
        model.stall_us = 600_000..1_900_000;
        assert!(model.run(500) >= 99);
        assert_eq!(model.refused(|_| true), 0);
        model.run(2_000);
        assert_eq!(model.refused(|_| true), 0);
        assert!(model.admission.window.cost <= 2 * limits().window_min);
    }
}

#[test]
fn overload_during_a_stall_admits_no_call_that_is_about_to_expire() {
    let mut model = overload(4);
    model.admission.limits.backlog_calls = usize::MAX;
    model.stall_us = 0..2_500_000;
    model.run(2_600);
    assert!(model.run(200) >= 99);
    let slowest_ms = model.clients.iter().map(Client::slowest_ms).max();
    assert!(slowest_ms < Some(1_700), "{slowest_ms:?}");
}

#[test]
fn few_clients_never_wait() {
    let mut model = Model::new([Client::waiting(1, 100)]);
    model.sync_us = 20_000;
    model.run(200);
    assert_eq!(model.admission.sequence, 0);
}

#[test]
fn window_grows_while_the_disk_is_slow_and_shrinks_afterwards() {
    let mut model = Model::new([Client::waiting(1, 400)]);
    model.sync_us = 300_000;
    model.run(2_000);
    assert_eq!((model.log.len(), model.refused(|_| true)), (400, 0));
    model.sync_us = STEP_US;
    model.run(500);
    assert!(model.log.len() <= 64);
}

#[test]
fn waiting_calls_end_if_nothing_is_committed() {
    let mut model = Model::new([Client::waiting(1, 500)]);
    model.stall_us = 0..u64::MAX;
    model.run(2_200);
    assert!(model.refused(|_| true) >= 340);
}

#[test]
fn calls_that_were_lost_with_a_leader_do_not_block_the_others() {
    let mut model = Model::new([Client::waiting(1, 500)]);
    model.stall_us = 0..1_000_000;
    model.run(1_000);
    model.log.clear();
    model.run(120);
    assert!(model.run(100) >= 99);
    assert_eq!(model.refused(|_| true), 0);
}

#[test]
fn burst_of_large_calls_does_not_pile_up_in_a_stalled_raft_loop() {
    let limits = AdmissionLimits::new(2, 7_000).shared_within(2, (256 << 20) / 6);
    let mut admission = Admission::new(limits);
    for _ in 0..30 {
        admission.push(Flow::default(), 1 << 20, None, ());
    }
    let mut admitted = 0;
    for step in 0..3_000 {
        admission.handle_time(step * STEP_US);
        admission.sweep();
        admitted += std::iter::from_fn(|| admission.pop()).count();
    }
    // With a memory limit of 256 MiB, the raft loop lets 8 MiB wait for a flush.
    assert!((1..=8).contains(&admitted), "{admitted}");
}

#[test]
fn each_call_ends_once_and_in_the_order_of_its_flow_within_small_limits() {
    for seed in 0..200 {
        let mut rng = SplitMix64::new(seed);
        let limits = AdmissionLimits {
            burst: rng.below(100),
            window_min: 1 + rng.below(20),
            window_max: 20 + rng.below(100),
            latency_us: 1 + rng.below(5_000),
            wait_us: 1 + rng.below(20_000),
            backlog_calls: rng.index(20),
            backlog_max: 1 + rng.below(500),
            timeout_us: 1 + rng.below(200_000),
        };
        check_random_calls(&mut rng, limits);
    }
}

fn check_random_calls(rng: &mut SplitMix64, limits: AdmissionLimits) {
    const COST_MAX: u64 = 30;
    let mut admission = Admission::<u64>::new(limits);
    let mut waiting = BTreeMap::<u64, (Ticket, u64)>::new();
    let mut admitted = VecDeque::new();
    let mut now_us = 0;
    let mut probes = 0;
    for id in 0..600 {
        now_us += rng.below(1_000);
        admission.handle_time(now_us);
        let connection = rng.below(4);
        let group = rng.below(3);
        let cost = 1 + rng.below(COST_MAX);
        let flow = Flow { connection, group };
        let timeout_us = Some(rng.below(100_000));
        match rng.below(10) {
            0..4 => match admission.try_admit(cost) {
                Some(call) => admitted.push_back(call),
                None if admission.check(flow).is_err() => {}
                None => {
                    waiting.insert(id, (admission.push(flow, cost, timeout_us, id), cost));
                }
            },
            4 if !waiting.is_empty() => {
                let id = *waiting.keys().nth(rng.index(waiting.len())).unwrap();
                let (ticket, _) = waiting.remove(&id).unwrap();
                assert_eq!(admission.cancel(ticket), Some(id));
                assert_eq!(admission.cancel(ticket), None);
            }
            5 if !admitted.is_empty() => admission.abandon(admitted.pop_back().unwrap()),
            _ => {
                if let Some(call) = admitted.pop_front() {
                    admission.finish(call);
                }
                admission.adjust_window(now_us / 8);
            }
        }
        for id in admission.sweep() {
            waiting.remove(&id).unwrap();
        }
        probes += u64::from(admission.may_probe && !waiting.is_empty());
        while let Some((id, verdict)) = admission.pop() {
            let (ticket, _) = waiting.remove(&id).unwrap();
            assert!(waiting.range(..id).all(|(_, (t, _))| t.flow != ticket.flow));
            admitted.extend(verdict.ok());
        }
        let in_progress: u64 = admitted.iter().map(|call| call.cost).sum();
        assert!(admission.in_progress() >= in_progress && admission.expected == admitted.len());
        let window_max = limits.window_max.max(limits.burst) * 5 / 4;
        assert!(in_progress < window_max + (1 + probes) * COST_MAX);
        assert!(
            waiting.is_empty()
                || !admitted.is_empty() && admission.in_progress() >= admission.room()
        );
        assert_eq!(admission.waiting_calls(), waiting.len());
        let waiting_cost: u64 = waiting.values().map(|(_, cost)| cost).sum();
        assert_eq!(admission.waiting_cost, waiting_cost);
        assert!(waiting_cost < 2 * limits.backlog_max + COST_MAX);
    }
}
