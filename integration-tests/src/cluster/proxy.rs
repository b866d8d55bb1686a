//! Links between members. All their traffic goes through a proxy, with separate rules for each direction.
//!
//! The proxy listens on a port for each member, which the others use as the address of that member, and forwards the bytes to the
//! member's real port. It finds the connecting member in the system's table of connections. A connection from A to B follows the
//! rules from A to B in one direction, and those from B to A in the other.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::connection_owners::ConnectionOwners;
use crate::failure::Outcome;
use crate::random::Random;
use crate::runtime::runtime;

/// Maximum number of bytes per read.
const CHUNK_BYTES: usize = 16 * 1_024;
/// Maximum number of chunks in transit per direction of a connection. After that, the sender must wait.
const CHUNKS_MAX: usize = 64;
/// Delay of a lost packet until it is sent again.
const RESEND: (Duration, Duration) = (Duration::from_millis(200), Duration::from_millis(400));
/// One loss in this many ends the connection.
const LOSSES_PER_RESET: u64 = 50;
/// Maximum number of attempts to find the owner of a new connection, and the pause between them.
const OWNER_LOOKUPS_MAX: usize = 5;
const OWNER_LOOKUP_PAUSE: Duration = Duration::from_millis(5);

/// Handling of the bytes on a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum LinkMode {
    /// The bytes arrive.
    #[default]
    Open,
    /// The bytes wait, and no new connection can be made.
    Cut,
    /// The bytes are dropped without notice to the sender. When the link works again, connections that have lost bytes end, since
    /// no real network continues a connection without them.
    Swallow,
}

/// Rules of one direction between two members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct LinkRules {
    /// Handling of the bytes.
    pub way: LinkMode,
    /// Minimum delay.
    pub delay: Duration,
    /// Maximum random addition to the delay.
    pub jitter: Duration,
    /// Number of chunks per thousand that are lost and sent again.
    pub loss_per_mille: u64,
    /// Maximum number of bytes per second, or 0 for no limit.
    pub bytes_per_s: u64,
    /// Number of chunks per thousand in which one bit is flipped.
    pub flips_per_mille: u64,
    /// Counter of resets. Connections are dropped when it changes.
    resets: u64,
}

impl LinkRules {
    /// No effect on the bytes.
    pub const OPEN: LinkRules = LinkRules {
        way: LinkMode::Open,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        loss_per_mille: 0,
        bytes_per_s: 0,
        flips_per_mille: 0,
        resets: 0,
    };
    /// The bytes wait.
    pub const CUT: LinkRules = LinkRules {
        way: LinkMode::Cut,
        ..LinkRules::OPEN
    };
    /// The bytes are dropped.
    pub const SWALLOW: LinkRules = LinkRules {
        way: LinkMode::Swallow,
        ..LinkRules::OPEN
    };

    /// Delays the bytes by `delay_ms`, and by up to `jitter_ms` more.
    #[must_use]
    pub const fn slow(delay_ms: u64, jitter_ms: u64) -> LinkRules {
        LinkRules {
            delay: Duration::from_millis(delay_ms),
            jitter: Duration::from_millis(jitter_ms),
            ..LinkRules::OPEN
        }
    }

    /// Loses this many chunks per thousand, which are sent again.
    #[must_use]
    pub const fn lossy(per_mille: u64) -> LinkRules {
        LinkRules {
            loss_per_mille: per_mille,
            ..LinkRules::OPEN
        }
    }

    /// Flips a bit in this many chunks per thousand.
    #[must_use]
    pub const fn flipping(per_mille: u64) -> LinkRules {
        LinkRules {
            flips_per_mille: per_mille,
            ..LinkRules::OPEN
        }
    }

    /// Limits the number of bytes per second.
    #[must_use]
    pub const fn narrow(bytes_per_s: u64) -> LinkRules {
        LinkRules {
            bytes_per_s,
            ..LinkRules::OPEN
        }
    }
}

/// Place of a member in a cluster.
pub type Place = usize;
type Link = (Place, Place);

#[derive(Debug)]
struct Shared {
    links: Mutex<BTreeMap<Link, watch::Sender<LinkRules>>>,
    connection_owners: ConnectionOwners,
    random: Mutex<Random>,
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    fn subscribe(&self, link: Link) -> watch::Receiver<LinkRules> {
        let mut links = locked(&self.links);
        let sender = links
            .entry(link)
            .or_insert_with(|| watch::channel(LinkRules::default()).0);
        sender.subscribe()
    }

    fn random(&self) -> Random {
        Random::new(locked(&self.random).number())
    }
}

/// Proxy of a cluster, on a separate thread.
#[derive(Debug)]
pub struct Network {
    shared: Arc<Shared>,
    listeners: mpsc::UnboundedSender<(Place, std::net::TcpListener, SocketAddr)>,
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Network {
    /// Creates a proxy without listeners.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn new(seed: u64) -> Outcome<Network> {
        let shared = Arc::new(Shared {
            links: Mutex::default(),
            connection_owners: ConnectionOwners::new()?,
            random: Mutex::new(Random::new(seed)),
        });
        let (listeners, new_listeners) = mpsc::unbounded_channel();
        let (end, ended) = oneshot::channel();
        let runtime = runtime()?;
        let of_thread = Arc::clone(&shared);
        let thread = thread::Builder::new()
            .name("proxy".to_owned())
            .spawn(move || {
                runtime.block_on(async {
                    tokio::select! {
                        () = serve(of_thread, new_listeners) => {}
                        _ = ended => {}
                    }
                });
            })?;
        Ok(Network {
            shared,
            listeners,
            end: Some(end),
            thread: Some(thread),
        })
    }

    /// Opens the listener for a member.
    ///
    /// # Errors
    /// The port is in use.
    pub fn open_listener(&self, place: Place, port: u16, to: u16) -> Outcome {
        let listener = std::net::TcpListener::bind(("127.0.0.1", port))?;
        listener.set_nonblocking(true)?;
        let to = SocketAddr::from(([127, 0, 0, 1], to));
        // The receiving thread ends only when this value is dropped.
        let _ = self.listeners.send((place, listener, to));
        Ok(())
    }

    /// Sets the process of a member.
    pub fn set_process(&self, place: Place, pid: u32) {
        self.shared.connection_owners.set_process(place, pid);
    }

    /// Sets the rules from one member to another, only in this direction.
    pub fn set(&self, from: Place, to: Place, rules: LinkRules) {
        self.change(from, to, |old| {
            *old = LinkRules {
                resets: old.resets,
                ..rules
            };
        });
    }

    fn change(&self, from: Place, to: Place, change: impl FnOnce(&mut LinkRules)) {
        let link = (from, to);
        drop(self.shared.subscribe(link));
        if let Some(sender) = locked(&self.shared.links).get(&link) {
            sender.send_modify(change);
        }
    }

    /// Drops all connections between two members.
    pub fn reset(&self, one: Place, other: Place) {
        self.change(one, other, |rules| rules.resets += 1);
        self.change(other, one, |rules| rules.resets += 1);
    }

    /// Repairs all links.
    pub fn heal(&self) {
        let links: Vec<Link> = locked(&self.shared.links).keys().copied().collect();
        for (from, to) in links {
            self.set(from, to, LinkRules::OPEN);
        }
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        drop(self.end.take());
        if let Some(thread) = self.thread.take() {
            // A panic of the thread was already printed.
            let _ = thread.join();
        }
    }
}

async fn serve(
    shared: Arc<Shared>,
    mut listeners: mpsc::UnboundedReceiver<(Place, std::net::TcpListener, SocketAddr)>,
) {
    while let Some((place, listener, to)) = listeners.recv().await {
        let Ok(listener) = TcpListener::from_std(listener) else {
            continue;
        };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            while let Ok((stream, from)) = listener.accept().await {
                let shared = Arc::clone(&shared);
                tokio::spawn(
                    async move { proxy_connection(&shared, stream, from, place, to).await },
                );
            }
        });
    }
    std::future::pending().await
}

/// Forwards a connection until it ends.
async fn proxy_connection(
    shared: &Shared,
    stream: TcpStream,
    from: SocketAddr,
    to: Place,
    target_address: SocketAddr,
) {
    let Ok(local) = stream.local_addr() else {
        return;
    };
    let Some(dialer) = find_connecting_member(shared, from, local).await else {
        return;
    };
    let forward = shared.subscribe((dialer, to));
    let back = shared.subscribe((to, dialer));
    if !wait_open(forward.clone(), back.clone()).await {
        return;
    }
    let Ok(target) = TcpStream::connect(target_address).await else {
        return;
    };
    // Only the rules should delay the bytes.
    let _ = (stream.set_nodelay(true), target.set_nodelay(true));
    let (read, write) = stream.into_split();
    let (target_read, target_write) = target.into_split();
    let both = async {
        tokio::try_join!(
            copy_with_rules(read, target_write, forward.clone(), shared.random()),
            copy_with_rules(target_read, write, back.clone(), shared.random()),
        )
    };
    tokio::select! {
        _ = both => {}
        () = wait_reset(forward.clone()) => {}
        () = wait_reset(back.clone()) => {}
    }
}

/// Waits until the rules allow a connection.
async fn wait_open(
    mut forward: watch::Receiver<LinkRules>,
    mut back: watch::Receiver<LinkRules>,
) -> bool {
    let is_open = |rules: &LinkRules| rules.way == LinkMode::Open;
    loop {
        let delay = match forward.wait_for(is_open).await {
            Ok(rules) => rules.delay,
            Err(_) => return false,
        };
        sleep(delay).await;
        if back.wait_for(is_open).await.is_err() {
            return false;
        }
        if is_open(&forward.borrow()) {
            return true;
        }
    }
}

/// Waits until connections must be dropped.
async fn wait_reset(mut rules: watch::Receiver<LinkRules>) {
    let now = rules.borrow().resets;
    // Without a sender there are no more resets.
    if rules.wait_for(|rules| rules.resets != now).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// The connection can carry no more bytes.
struct ConnectionBroken;

/// Forwards one direction of a connection until it ends, and then closes it on the other side.
async fn copy_with_rules(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut rules: watch::Receiver<LinkRules>,
    mut random: Random,
) -> Result<(), ConnectionBroken> {
    let (queue, mut queued) = mpsc::channel::<(Instant, Vec<u8>)>(CHUNKS_MAX);
    let now = rules.clone();
    let collection = async move {
        let mut arrival = Instant::now();
        let mut chunk = vec![0; CHUNK_BYTES];
        loop {
            let len = from.read(&mut chunk).await.map_err(|_| ConnectionBroken)?;
            if len == 0 {
                return Ok(());
            }
            let rules = *now.borrow();
            let time = travel_time(&rules, len, &mut random).ok_or(ConnectionBroken)?;
            flip_bit(&rules, &mut chunk[..len], &mut random);
            // The bytes of a connection stay in order.
            arrival = arrival.max(Instant::now() + time);
            let sent = queue.send((arrival, chunk[..len].to_vec())).await;
            sent.map_err(|_| ConnectionBroken)?;
        }
    };
    let delivery = async move {
        while let Some((arrival, chunk)) = queued.recv().await {
            sleep_until(arrival).await;
            let open = rules.wait_for(|rules| rules.way != LinkMode::Cut).await;
            if open.map_err(|_| ConnectionBroken)?.way == LinkMode::Swallow {
                tokio::select! {
                    _ = rules.wait_for(|rules| rules.way != LinkMode::Swallow) => {}
                    () = discard(&mut queued) => {}
                }
                return Err(ConnectionBroken);
            }
            to.write_all(&chunk).await.map_err(|_| ConnectionBroken)?;
        }
        to.shutdown().await.map_err(|_| ConnectionBroken)
    };
    tokio::try_join!(collection, delivery).map(drop)
}

/// Discards all chunks, forever.
async fn discard(queued: &mut mpsc::Receiver<(Instant, Vec<u8>)>) {
    while queued.recv().await.is_some() {}
    std::future::pending().await
}

/// Flips a bit of some chunks.
fn flip_bit(rules: &LinkRules, chunk: &mut [u8], random: &mut Random) {
    if rules.flips_per_mille > random.below(1_000) {
        let len = u64::try_from(chunk.len()).unwrap_or(1);
        let at = usize::try_from(random.below(len)).unwrap_or_default();
        chunk[at] ^= 1 << random.below(8);
    }
}

/// Returns the delay of a chunk, or `None` if the connection breaks.
fn travel_time(rules: &LinkRules, len: usize, random: &mut Random) -> Option<Duration> {
    let mut time = rules.delay + random.between(Duration::ZERO, rules.jitter);
    if rules.loss_per_mille > 0 && random.below(1_000) < rules.loss_per_mille {
        if random.one_in(LOSSES_PER_RESET) {
            return None;
        }
        time += random.between(RESEND.0, RESEND.1);
    }
    let bytes = u64::try_from(len).unwrap_or(u64::MAX);
    let on_the_way = bytes
        .saturating_mul(1_000_000)
        .checked_div(rules.bytes_per_s);
    time += Duration::from_micros(on_the_way.unwrap_or_default());
    Some(time)
}

/// Returns the member whose process opened a connection.
async fn find_connecting_member(
    shared: &Shared,
    from: SocketAddr,
    local: SocketAddr,
) -> Option<Place> {
    for _ in 0..OWNER_LOOKUPS_MAX {
        let found = shared.connection_owners.find(from, local).await;
        if found.is_some() {
            return found;
        }
        sleep(OWNER_LOOKUP_PAUSE).await;
    }
    None
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;
    use crate::ports::free_port;

    /// Time limit for bytes that must arrive.
    const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(20);
    /// Time to wait for bytes that must not arrive.
    const SILENCE_TIME: Duration = Duration::from_millis(100);

    /// Returns a connection through a network in which this process is both member 0 and member 1.
    fn connect() -> (Network, TcpStream, TcpStream) {
        let network = Network::new(1).unwrap();
        network.set_process(1, std::process::id());
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = free_port();
        network
            .open_listener(0, port, target.local_addr().unwrap().port())
            .unwrap();
        let near = TcpStream::connect(("127.0.0.1", port)).unwrap();
        let (far, _) = target.accept().unwrap();
        (network, near, far)
    }

    fn send_byte_and_wait(from: &mut TcpStream, to: &mut TcpStream, wait: Duration) -> bool {
        from.write_all(b"x").unwrap();
        receives_byte(to, wait)
    }

    fn receives_byte(to: &mut TcpStream, wait: Duration) -> bool {
        to.set_read_timeout(Some(wait)).unwrap();
        to.read(&mut [0]).is_ok_and(|len| len == 1)
    }

    #[test]
    fn one_way_cut_delays_bytes_until_link_heals() {
        let (network, mut near, mut far) = connect();
        assert!(
            send_byte_and_wait(&mut near, &mut far, ARRIVAL_TIMEOUT)
                && send_byte_and_wait(&mut far, &mut near, ARRIVAL_TIMEOUT)
        );
        network.set(1, 0, LinkRules::CUT);
        assert!(!send_byte_and_wait(&mut near, &mut far, SILENCE_TIME));
        assert!(send_byte_and_wait(&mut far, &mut near, ARRIVAL_TIMEOUT));
        network.heal();
        assert!(receives_byte(&mut far, ARRIVAL_TIMEOUT));
    }

    #[test]
    fn no_bytes_arrive_after_lost_bytes() {
        let (network, mut near, mut far) = connect();
        network.set(1, 0, LinkRules::SWALLOW);
        assert!(!send_byte_and_wait(&mut near, &mut far, SILENCE_TIME));
        assert!(send_byte_and_wait(&mut far, &mut near, ARRIVAL_TIMEOUT));
        network.heal();
        // The connection may have ended already.
        let _ = near.write_all(b"y");
        far.set_read_timeout(Some(ARRIVAL_TIMEOUT)).unwrap();
        let len = far.read(&mut [0; 8]).unwrap_or(0);
        assert_eq!(len, 0, "a byte arrives although the one before it is lost");
    }

    #[test]
    fn flip_rule_changes_one_bit_until_link_heals() {
        let (network, mut near, mut far) = connect();
        network.set(1, 0, LinkRules::flipping(1_000));
        near.write_all(&[0; 8]).unwrap();
        let mut got = [0; 8];
        far.set_read_timeout(Some(ARRIVAL_TIMEOUT)).unwrap();
        far.read_exact(&mut got).unwrap();
        let bits: u32 = got.iter().map(|byte| byte.count_ones()).sum();
        assert_eq!(bits, 1, "{got:?}");
        network.heal();
        near.write_all(&[0; 8]).unwrap();
        far.read_exact(&mut got).unwrap();
        assert_eq!(got, [0; 8]);
    }

    #[test]
    fn slow_link_delays_bytes_and_reset_closes_connection() {
        let (network, mut near, mut far) = connect();
        network.set(1, 0, LinkRules::slow(300, 0));
        assert!(!send_byte_and_wait(&mut near, &mut far, SILENCE_TIME));
        assert!(receives_byte(&mut far, ARRIVAL_TIMEOUT));
        network.heal();
        network.reset(0, 1);
        near.set_read_timeout(Some(ARRIVAL_TIMEOUT)).unwrap();
        assert_eq!(near.read(&mut [0; 8]).unwrap_or(0), 0);
    }

    #[test]
    fn cut_link_and_unknown_process_block_new_connections() {
        let (network, _near, _far) = connect();
        let target = TcpListener::bind("127.0.0.1:0").unwrap();
        target.set_nonblocking(true).unwrap();
        let proxy_port = free_port();
        let port = target.local_addr().unwrap().port();
        network.set(0, 2, LinkRules::CUT);
        network.set(1, 2, LinkRules::CUT);
        network.open_listener(2, proxy_port, port).unwrap();
        let _waiting = TcpStream::connect(("127.0.0.1", proxy_port)).unwrap();
        thread::sleep(SILENCE_TIME);
        assert!(target.accept().is_err(), "the wire is cut");
        network.heal();
        target.set_nonblocking(false).unwrap();
        target.accept().unwrap();
        // Without a known process, nobody is found as the owner of the connection.
        network.set_process(1, u32::MAX);
        let mut unknown = TcpStream::connect(("127.0.0.1", proxy_port)).unwrap();
        unknown.set_read_timeout(Some(ARRIVAL_TIMEOUT)).unwrap();
        assert_eq!(unknown.read(&mut [0; 8]).unwrap_or(0), 0);
    }
}
