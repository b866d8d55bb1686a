//! Measures the turns of a connection thread. A turn is one poll of its task set; the runtime polls the sockets between turns.
use std::cell::Cell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::{Duration, Instant};

/// A finished turn of a connection thread.
#[derive(Clone, Copy, Debug)]
pub struct ThreadTurn {
    /// Its end.
    pub ended: Instant,
    /// Its duration.
    pub took: Duration,
    connections: ConnectionTimes,
}

/// Time that the tasks of connections have run in a turn.
#[derive(Clone, Copy, Debug, Default)]
struct ConnectionTimes {
    total: Duration,
    longest: Option<(Duration, Option<SocketAddr>)>,
}

impl ThreadTurn {
    /// Describes what the thread did for most of the turn. If connections took at least half of it, the text names the
    /// client whose task had the longest poll.
    #[must_use]
    pub fn cause(&self) -> String {
        match self.connections.longest {
            Some((_, remote)) if self.connections.total >= self.took / 2 => {
                let remote =
                    remote.map_or("a Unix socket".to_owned(), |address| address.to_string());
                format!("serving connections, longest that of {remote}")
            }
            _ => "shared tasks: watch events, proposals and their results, or timers".to_owned(),
        }
    }
}

/// Measurements of the current turn.
#[derive(Debug, Default)]
pub(super) struct TurnTimer(Cell<ConnectionTimes>);

impl TurnTimer {
    /// Runs the thread's task set, and calls `on_turn` after each turn.
    pub(super) fn time_thread<F: Future>(
        &self,
        tasks: Pin<&mut F>,
        mut on_turn: impl FnMut(ThreadTurn),
    ) -> impl Future<Output = F::Output> {
        time_polls(tasks, move |ended, took| {
            on_turn(ThreadTurn {
                ended,
                took,
                connections: self.0.take(),
            });
        })
    }

    /// Runs the task of a connection, and adds the duration of each of its polls to the current turn.
    pub(super) fn time_connection<F: Future>(
        &self,
        remote: Option<SocketAddr>,
        task: Pin<&mut F>,
    ) -> impl Future<Output = F::Output> {
        time_polls(task, move |_, took| {
            self.0.update(|times| ConnectionTimes {
                total: times.total + took,
                longest: times.longest.max(Some((took, remote))),
            });
        })
    }
}

/// Runs a future, and calls `on_poll` with the end and the duration of each poll.
fn time_polls<F: Future>(
    mut future: Pin<&mut F>,
    mut on_poll: impl FnMut(Instant, Duration),
) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let begun = Instant::now();
        let poll = future.as_mut().poll(cx);
        let ended = Instant::now();
        on_poll(ended, ended - begun);
        poll
    })
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn turn_names_the_connection_that_ran_in_it() {
        const BUSY: Duration = Duration::from_millis(2);
        let timer = TurnTimer::default();
        let remote = SocketAddr::from(([127, 0, 0, 1], 7));
        let mut turns = Vec::new();
        {
            let busy = pin!(async {
                let begun = Instant::now();
                while begun.elapsed() < BUSY {}
            });
            let tasks = pin!(async {
                timer.time_connection(Some(remote), busy).await;
                tokio::task::yield_now().await;
            });
            let mut thread = pin!(timer.time_thread(tasks, |turn| turns.push(turn)));
            let cx = &mut Context::from_waker(Waker::noop());
            while thread.as_mut().poll(cx).is_pending() {}
        }
        assert!(turns[0].took >= BUSY);
        // The test's thread may have been preempted outside the connection.
        turns[0].took = BUSY;
        assert!(turns[0].cause().ends_with("127.0.0.1:7"));
        assert!(turns[1].cause().starts_with("shared tasks"));
    }
}
