use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use quorate_core::Token;

use super::*;

#[test]
fn submissions_over_limit_stay_with_caller() {
    let queue = Queue::default();
    let mut many: Vec<_> = (0..MAX_SUBMISSIONS as u64 + 2)
        .map(|t| Submission::ReadIndex { token: Token(t) })
        .collect();
    queue.submit(&mut many);
    assert_eq!(many.len(), 2);
    let mut taken = InboxBatch::default();
    queue.wait_and_take(Instant::now(), None, false, &mut taken);
    assert_eq!(taken.submissions.len(), MAX_SUBMISSIONS);
    assert_eq!(
        taken.submissions[1],
        Submission::ReadIndex { token: Token(1) }
    );
}

#[test]
fn sleeping_raft_thread_is_woken_by_an_event() {
    let queue = Queue::default();
    let other = queue.clone();
    let thread = thread::spawn(move || other.push(Event::Compacted));
    let mut taken = InboxBatch::default();
    queue.wait_and_take(
        Instant::now() + Duration::from_secs(60),
        None,
        false,
        &mut taken,
    );
    assert_eq!(taken.events.len(), 1);
    thread.join().unwrap();
}

/// Runner that takes all input, and records the number of items in each run.
struct CountingRunner {
    queue: Queue,
    runs: Mutex<Vec<usize>>,
    submits_more: bool,
}

impl InlineRunner for CountingRunner {
    fn run_inline(&self, _: u32) {
        let mut taken = InboxBatch::default();
        self.queue.try_take(&mut taken);
        let count = taken.submissions.len() + taken.messages.len() + taken.events.len();
        self.runs.lock().push(count);
        if self.submits_more {
            // Input from the thread that runs the iteration waits for this thread, and wakes no other one.
            self.queue
                .submit(&mut vec![Submission::ReadIndex { token: Token(9) }]);
            assert!(!self.queue.release(true, true, false));
            self.queue.try_take(&mut InboxBatch::default());
        }
        assert!(self.queue.release(true, true, false));
    }
}

fn queue_with_counting_runner(submits_more: bool) -> (Queue, Arc<CountingRunner>) {
    let queue = Queue::default();
    let runner = Arc::new(CountingRunner {
        queue: queue.clone(),
        runs: Mutex::default(),
        submits_more,
    });
    let weak: Weak<dyn InlineRunner> = Arc::<CountingRunner>::downgrade(&runner);
    queue.set_inline_runner(weak);
    (queue, runner)
}

fn read(token: u64) -> Vec<Submission> {
    vec![Submission::ReadIndex {
        token: Token(token),
    }]
}

#[test]
fn submitter_runs_small_work_inline_when_raft_thread_is_idle() {
    let (queue, runner) = queue_with_counting_runner(true);
    queue.submit(&mut read(1));
    assert!(runner.runs.lock().is_empty(), "help was not asked for");
    queue.wait_and_take(Instant::now(), None, true, &mut InboxBatch::default());
    queue.submit(&mut read(2));
    assert!(
        runner.runs.lock().is_empty(),
        "the engine's thread is at it"
    );
    assert!(queue.release(false, true, false));
    queue.submit(&mut read(3));
    assert_eq!(*runner.runs.lock(), [2]);
    let mut many: Vec<_> = (0..=MAX_INLINE_ITEMS as u64).flat_map(read).collect();
    queue.submit(&mut many);
    queue.push(Event::Compacted);
    queue.push_messages(vec![Message::default()]);
    assert_eq!(*runner.runs.lock(), [2], "it is too much, and too rare");
    let mut taken = InboxBatch::default();
    queue.wait_and_take(Instant::now(), None, true, &mut taken);
    assert_eq!(taken.submissions.len(), MAX_INLINE_ITEMS + 1);
    assert_eq!((taken.events.len(), taken.messages.len()), (1, 1));
}

#[test]
fn tick_waits_for_current_inline_run_and_precedes_next_one() {
    let (queue, runner) = queue_with_counting_runner(false);
    queue.wait_and_take(Instant::now(), None, true, &mut InboxBatch::default());
    queue.shared.inbox.lock().owner = Owner::InlineThread;
    let other = queue.clone();
    let thread = thread::spawn(move || {
        let mut taken = InboxBatch::default();
        other.wait_and_take(Instant::now(), None, true, &mut taken);
        taken.submissions.len()
    });
    while !queue.shared.inbox.lock().waits_for_owner {
        thread::yield_now();
    }
    queue.submit(&mut read(1));
    assert!(queue.release(true, true, false), "it would rather stay");
    assert_eq!(thread.join().unwrap(), 1);
    assert!(runner.runs.lock().is_empty());
}

#[test]
fn raft_thread_is_notified_of_exit_during_inline_run() {
    let queue = Queue::default();
    queue.wait_and_take(Instant::now(), None, true, &mut InboxBatch::default());
    assert!(queue.release(true, true, true));
    let mut taken = InboxBatch::default();
    queue.wait_and_take(
        Instant::now() + Duration::from_secs(600),
        None,
        true,
        &mut taken,
    );
    assert!(taken.is_empty());
}

#[test]
fn queue_limits_messages_but_accepts_single_one_of_any_size() {
    let of = |bytes: usize| Message {
        entries: vec![quorate_proto::raftpb::Entry {
            data: Some(vec![0; bytes].into()),
            ..Default::default()
        }],
        ..Message::default()
    };
    let queue = Queue::default();
    let huge = of(MAX_MESSAGE_BYTES + 1);
    assert_eq!(queue.push_messages(vec![huge, of(1), of(0)]), 2);
    queue.wait_and_take(Instant::now(), None, false, &mut InboxBatch::default());
    let many = vec![Message::default(); MAX_MESSAGES + 3];
    assert_eq!(queue.push_messages(many), 3);
    for _ in 0..3 {
        queue.push_unreachable(MemberId(1));
    }
    let mut taken = InboxBatch::default();
    queue.wait_and_take(Instant::now(), None, false, &mut taken);
    assert_eq!(
        (taken.messages.len(), taken.events.len()),
        (MAX_MESSAGES, 1)
    );
}

/// Runner that records all input, and checks that no two iterations run at once.
struct RecordingRunner {
    queue: Queue,
    is_running: AtomicBool,
    inline_runs: AtomicUsize,
    seen: Mutex<Vec<u64>>,
}

impl RecordingRunner {
    fn record(&self, taken: &mut InboxBatch) {
        assert!(
            !self.is_running.swap(true, Ordering::SeqCst),
            "two turns at once"
        );
        let mut seen = self.seen.lock();
        for submission in taken.submissions.drain(..) {
            let Submission::ReadIndex { token } = submission else {
                panic!("nothing else was put in");
            };
            seen.push(token.0);
        }
        seen.extend(taken.messages.drain(..).map(|m| m.index()));
        drop(seen);
        assert!(self.is_running.swap(false, Ordering::SeqCst));
    }
}

fn queue_with_recording_runner() -> (Queue, Arc<RecordingRunner>) {
    let queue = Queue::default();
    let runner = Arc::new(RecordingRunner {
        queue: queue.clone(),
        is_running: AtomicBool::new(false),
        inline_runs: AtomicUsize::new(0),
        seen: Mutex::default(),
    });
    let weak: Weak<dyn InlineRunner> = Arc::<RecordingRunner>::downgrade(&runner);
    queue.set_inline_runner(weak);
    (queue, runner)
}

impl InlineRunner for RecordingRunner {
    fn run_inline(&self, iterations_max: u32) {
        let mut iterations = 0;
        loop {
            iterations += 1;
            let mut taken = InboxBatch::default();
            self.queue.try_take(&mut taken);
            assert!(taken.events.is_empty(), "that is not for helpers");
            self.record(&mut taken);
            self.inline_runs.fetch_add(1, Ordering::SeqCst);
            if self.queue.release(iterations < iterations_max, true, false) {
                return;
            }
        }
    }
}

/// Producers add submissions and messages, and sometimes an event that only the raft thread may process. That thread
/// has a tick to process all the time. The upper half of a token is the number of its producer, and the lower half
/// counts up.
#[test]
fn no_item_is_lost_or_reordered_and_runs_never_overlap() {
    const PRODUCERS: u64 = 4;
    const EACH: u64 = 4_000;
    let (queue, runner) = queue_with_recording_runner();
    let produce = |number: u64| {
        let queue = queue.clone();
        move || {
            for at in 0..EACH {
                let token = number << 32 | at;
                if number.is_multiple_of(2) {
                    queue.submit(&mut read(token));
                } else {
                    let message = Message {
                        index: Some(token),
                        ..Message::default()
                    };
                    assert_eq!(queue.push_messages(vec![message]), 0);
                }
                if at % 97 == number {
                    queue.push(Event::Compacted);
                }
                if at % 11 == number {
                    thread::yield_now();
                }
            }
        }
    };
    let total = usize::try_from(PRODUCERS * EACH).unwrap();
    thread::scope(|scope| {
        let producers: Vec<_> = (0..PRODUCERS).map(|n| scope.spawn(produce(n))).collect();
        let mut taken = InboxBatch::default();
        let is_done = || producers.iter().all(thread::ScopedJoinHandle::is_finished);
        // This acts as the raft thread: it runs an iteration whenever there is input for it, or a tick is due. All
        // input of a producer is in the queue when the producer has ended.
        loop {
            let is_last = is_done();
            let until = Instant::now() + Duration::from_micros(50);
            queue.wait_and_take(until, None, true, &mut taken);
            taken.events.clear();
            runner.record(&mut taken);
            if is_last {
                break;
            }
        }
    });
    let seen = std::mem::take(&mut *runner.seen.lock());
    assert_eq!(seen.len(), total);
    for number in 0..PRODUCERS {
        let of_producer = seen.iter().filter(|token| *token >> 32 == number);
        assert!(
            of_producer
                .copied()
                .eq((0..EACH).map(|at| number << 32 | at))
        );
    }
    assert!(
        runner.inline_runs.load(Ordering::SeqCst) > 0,
        "nobody helped"
    );
}

/// There are no ticks, so the raft thread wakes only if the thread that leaves work behind wakes it.
#[test]
fn raft_thread_is_woken_for_work_left_by_inline_runs() {
    let (queue, ledger) = queue_with_recording_runner();
    const ROUNDS: u64 = 3_000;
    let (done, rounds) = std::sync::mpsc::channel();
    let raft_thread = {
        let queue = queue.clone();
        let ledger = ledger.clone();
        thread::spawn(move || {
            let far = Instant::now() + Duration::from_secs(600);
            let mut events = 0;
            while events < ROUNDS {
                let mut taken = InboxBatch::default();
                queue.wait_and_take(far, None, true, &mut taken);
                for _ in taken.events.drain(..) {
                    events += 1;
                    done.send(()).unwrap();
                }
                ledger.record(&mut taken);
            }
        })
    };
    let submitter = {
        let queue = queue.clone();
        thread::spawn(move || (0..ROUNDS * 4).for_each(|token| queue.submit(&mut read(token))))
    };
    for round in 0..ROUNDS {
        queue.push(Event::Compacted);
        // The next event is added only after this one was processed, so a lost wake-up shows as a timeout.
        let seen = rounds.recv_timeout(Duration::from_secs(120));
        assert!(seen.is_ok(), "event {round} was not taken");
    }
    submitter.join().unwrap();
    raft_thread.join().unwrap();
}

#[test]
fn pause_ends_without_input_and_does_not_block_inline_runs() {
    let pause = Some(Duration::from_millis(1));
    let far = Instant::now() + Duration::from_secs(600);
    let queue = Queue::default();
    queue.wait_and_take(far, pause, true, &mut InboxBatch::default());
    let inbox = || queue.shared.inbox.lock();
    inbox().owner = Owner::InlineThread;
    let is_back = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            queue.wait_and_take(far, pause, true, &mut InboxBatch::default());
            is_back.store(true, Ordering::SeqCst);
        });
        thread::sleep(Duration::from_millis(30));
        let keeps_others = is_back.load(Ordering::SeqCst) || inbox().waits_for_owner;
        assert!(queue.release(true, true, false));
        assert!(!keeps_others);
    });
    assert!(inbox().owner == Owner::RaftThread);
}
