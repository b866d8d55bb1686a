//! Lookups that outlive their callers, so that a retry profits from the attempt before it.
//!
//! Otherwise each retry would discard the same slow work. Lookups run on the `lookup` pool, one per name. Each dialer or listener can look
//! up 1,024 names at once (`NAMES_MAX`), and further lookups fail. For the same reason, transfers time out only when they stall
//! (`docs/reference/timeouts.md`).
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use quorate_threads::{PoolOptions, STACK_BYTES, ThreadPool};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// Duration of a lookup after which callers get the previous answer. It is below the timeouts of requests.
///
/// Source: RFC 8767, section 5, describes this client response timer.
const FRESH_WAIT: Duration = Duration::from_millis(250);
/// Age at which an answer is no longer used. It exceeds the pauses between retries.
const ANSWER_AGE_MAX: Duration = Duration::from_secs(300);
/// Maximum number of remembered names, and so of threads.
const NAMES_MAX: usize = 1024;
const THREAD_NAME: &str = "lookup";

/// Threads of all lookups. Like the system's resolver they belong to the process, because a lookup outlives its callers.
static THREADS: LazyLock<ThreadPool> = LazyLock::new(|| {
    ThreadPool::new(PoolOptions {
        name: THREAD_NAME,
        stack_bytes: STACK_BYTES,
        threads_max: usize::MAX,
    })
});

/// Starts a thread that stays until the process ends, so that lookups go on when the system refuses new threads.
///
/// # Errors
/// The system refuses the thread.
pub fn keep_lookup_thread() -> io::Result<()> {
    THREADS.keep_threads(1)
}

/// Runs at most one lookup per name at a time, and lets it finish even if no caller waits. Clones share their lookups.
///
/// This is not a cache: while the name servers respond promptly, each caller gets a new answer.
#[derive(Clone)]
pub struct SharedLookups<T> {
    resolve: Arc<Resolve<T>>,
    names: Arc<Mutex<BTreeMap<String, watch::Sender<Lookup<T>>>>>,
}

type Resolve<T> = dyn Fn(&str) -> io::Result<Vec<T>> + Send + Sync;

/// State of one name.
struct Lookup<T> {
    running_since: Option<Instant>,
    /// End and result of the last lookup that has finished.
    last: Option<(Instant, io::Result<Vec<T>>)>,
}

impl SharedLookups<SocketAddr> {
    /// Returns lookups of host names by the system's resolver. The addresses have the port 0.
    pub fn of_hosts() -> Self {
        Self::new(|host| Ok((host, 0).to_socket_addrs()?.collect()))
    }
}

impl SharedLookups<String> {
    /// Returns reverse lookups of IP addresses. Each runs on a lookup thread, which has no tokio runtime, and so builds
    /// its own.
    pub fn of_addresses() -> Self {
        Self::new(|address| {
            let address: IpAddr = address.parse().map_err(io::Error::other)?;
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            runtime.block_on(crate::lookup_addr(address))
        })
    }
}

impl<T: Clone + Send + Sync + 'static> SharedLookups<T> {
    /// Returns lookups by `resolve`, which may block but must limit its own time.
    pub fn new(resolve: impl Fn(&str) -> io::Result<Vec<T>> + Send + Sync + 'static) -> Self {
        Self {
            resolve: Arc::new(resolve),
            names: Arc::default(),
        }
    }

    /// Starts or joins the lookup of `name`, and returns its answer. Once that lookup has run for `FRESH_WAIT`, returns
    /// the previous answer instead, if there is one younger than `ANSWER_AGE_MAX`.
    ///
    /// # Errors
    /// If the lookup fails, or cannot be started.
    ///
    /// # Cancel safety
    /// Cancel safe: the lookup continues.
    pub async fn lookup(&self, name: &str) -> io::Result<Vec<T>> {
        let (mut receiver, since) = self.start(name)?;
        // The start time identifies the lookup. A different value means that it has ended, even if the next has begun.
        let has_ended = |lookup: &Lookup<T>| lookup.running_since != Some(since);
        let is_slow = timeout_at(since + FRESH_WAIT, receiver.wait_for(has_ended))
            .await
            .is_err();
        let has_result =
            |lookup: &Lookup<T>| has_ended(lookup) || (is_slow && lookup.has_recent_answer());
        let lookup = receiver
            .wait_for(has_result)
            .await
            .map_err(io::Error::other)?;
        match &lookup.last {
            Some((_, Ok(answer))) => Ok(answer.clone()),
            Some((_, Err(error))) => Err(io::Error::new(error.kind(), error.to_string())),
            None => unreachable!("a lookup ends with a result"),
        }
    }

    /// Starts a lookup of `name` on the thread pool, unless one is running. Returns a receiver of the name's state, and
    /// the time at which its lookup began.
    fn start(&self, name: &str) -> io::Result<(watch::Receiver<Lookup<T>>, Instant)> {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if names.len() >= NAMES_MAX && !names.contains_key(name) {
            // Make room by forgetting the answers of all names without a running lookup.
            names.retain(|_, lookup| lookup.borrow().running_since.is_some());
            if names.len() >= NAMES_MAX {
                return Err(io::Error::other("too many lookups are running"));
            }
        }
        let state = names.entry(name.to_owned()).or_insert_with(|| {
            watch::Sender::new(Lookup {
                running_since: None,
                last: None,
            })
        });
        let running_since = state.borrow().running_since;
        if let Some(since) = running_since {
            return Ok((state.subscribe(), since));
        }
        let since = Instant::now();
        state.send_modify(|lookup| lookup.running_since = Some(since));
        let resolve = self.resolve.clone();
        let name = name.to_owned();
        let shared = state.clone();
        let spawned = THREADS.spawn(THREAD_NAME, move || {
            shared.send_replace(Lookup::ended(resolve(&name)));
        });
        if let Err(error) = spawned {
            state.send_replace(Lookup::ended(Err(error)));
        }
        Ok((state.subscribe(), since))
    }
}

impl<T> fmt::Debug for SharedLookups<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedLookups")
    }
}

impl<T> Lookup<T> {
    fn ended(result: io::Result<Vec<T>>) -> Self {
        Self {
            running_since: None,
            last: Some((Instant::now(), result)),
        }
    }

    fn has_recent_answer(&self) -> bool {
        matches!(&self.last, Some((at, Ok(_))) if at.elapsed() < ANSWER_AGE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::timeout;

    use super::*;

    const NAME: &str = "m1.test";

    /// Lookups that each wait until the test supplies a result.
    struct Scripted(SharedLookups<u8>, mpsc::Sender<io::Result<Vec<u8>>>);

    impl Scripted {
        fn new() -> Self {
            let (sender, results) = mpsc::channel();
            let results = Mutex::new(results);
            let resolve =
                move |_: &str| results.lock().unwrap().recv().map_err(io::Error::other)?;
            Self(SharedLookups::new(resolve), sender)
        }

        async fn finish(&self, result: io::Result<Vec<u8>>) {
            let (mut state, _) = self.0.start(NAME).unwrap();
            self.1.send(result).unwrap();
            state.changed().await.unwrap();
        }

        async fn assert_waits(&self, time: Duration) {
            assert!(timeout(time, self.0.lookup(NAME)).await.is_err());
        }
    }

    #[tokio::test]
    async fn abandoned_attempts_share_one_lookup_whose_answer_serves_the_next() {
        let lookups = Scripted::new();
        for _ in 0..10 {
            lookups.assert_waits(Duration::from_millis(1)).await;
        }
        assert_eq!(Arc::strong_count(&lookups.0.resolve), 2, "one thread");
        for address in [1, 2] {
            lookups.finish(Ok(vec![address])).await;
            assert_eq!(lookups.0.lookup(NAME).await.unwrap(), [address]);
        }
    }

    #[tokio::test]
    async fn answer_is_not_used_after_a_failure_or_when_it_is_old() {
        let lookups = Scripted::new();
        lookups.finish(Ok(vec![1])).await;
        lookups.finish(Err(io::ErrorKind::NotFound.into())).await;
        lookups.assert_waits(FRESH_WAIT * 2).await;
        let old = Some((Instant::now() - ANSWER_AGE_MAX, Ok(vec![1])));
        lookups.0.names.lock().unwrap()[NAME].send_modify(|lookup| lookup.last = old);
        lookups.assert_waits(FRESH_WAIT).await;
    }

    #[tokio::test]
    async fn number_of_names_is_limited() {
        let lookups = SharedLookups::new(|name| Ok(vec![name.to_owned()]));
        for name in (0..=NAMES_MAX).map(|n| n.to_string()) {
            assert_eq!(lookups.lookup(&name).await.unwrap(), [name]);
        }
        assert!(lookups.names.lock().unwrap().len() <= NAMES_MAX);
    }
}
