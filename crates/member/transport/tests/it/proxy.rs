//! Proxy that simulates network faults.
use std::sync::Arc;
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

/// Condition of the simulated network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NetworkCondition {
    Healthy,
    /// Delays each chunk by this time.
    Slow(Duration),
    /// Drops all bytes but keeps the connections.
    DropBytes,
    /// Flips one bit in each part of at most this length.
    FlipBits(usize),
    /// Truncates each chunk to this length.
    Truncate(usize),
    /// Reads no bytes.
    Stalled,
}

/// Forwards connections to an address.
pub(crate) struct Proxy {
    pub(crate) url: String,
    condition: watch::Sender<NetworkCondition>,
    connections: Arc<Mutex<Vec<tokio::task::AbortHandle>>>,
    /// True while new connections are rejected.
    closed: watch::Sender<bool>,
}

impl Proxy {
    pub(crate) fn start(runtime: &Runtime, to: &str) -> Self {
        let _context = runtime.enter();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let listener = TcpListener::from_std(listener).unwrap();
        let to = to.strip_prefix("http://").unwrap().to_owned();
        let condition = watch::Sender::new(NetworkCondition::Healthy);
        let closed = watch::Sender::new(false);
        let connections = Arc::new(Mutex::new(Vec::new()));
        let conditions = condition.clone();
        let is_closed = closed.subscribe();
        let open_connections = Arc::clone(&connections);
        runtime.spawn(async move {
            loop {
                let (socket, _) = listener.accept().await.unwrap();
                if *is_closed.borrow() {
                    continue;
                }
                let forwarding = forward(socket, to.clone(), conditions.subscribe());
                open_connections
                    .lock()
                    .unwrap()
                    .push(tokio::spawn(forwarding).abort_handle());
            }
        });
        Self {
            url,
            condition,
            connections,
            closed,
        }
    }

    pub(crate) fn set(&self, condition: NetworkCondition) {
        self.condition.send_replace(condition);
    }

    /// Closes all connections.
    pub(crate) fn cut(&self) {
        for connection in self.connections.lock().unwrap().drain(..) {
            connection.abort();
        }
    }

    /// Closes all connections. Rejects new ones while `closed` is true.
    pub(crate) fn close(&self, closed: bool) {
        self.closed.send_replace(closed);
        self.cut();
    }
}

async fn forward(socket: TcpStream, to: String, condition: watch::Receiver<NetworkCondition>) {
    let Ok(target) = TcpStream::connect(to).await else {
        return;
    };
    let (from_client, to_client) = socket.into_split();
    let (from_target, to_target) = target.into_split();
    tokio::join!(
        copy_bytes(from_client, to_target, condition.clone()),
        copy_bytes(from_target, to_client, condition)
    );
}

async fn copy_bytes(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    mut weather: watch::Receiver<NetworkCondition>,
) {
    let mut piece = vec![0; 16 << 10];
    loop {
        if weather
            .wait_for(|weather| *weather != NetworkCondition::Stalled)
            .await
            .is_err()
        {
            return;
        }
        let Ok(count) = from.read(&mut piece).await else {
            return;
        };
        if count == 0 {
            let _ = to.shutdown().await;
            return;
        }
        let weather = *weather.borrow();
        let written = match weather {
            NetworkCondition::Healthy => to.write_all(&piece[..count]).await,
            NetworkCondition::Slow(time) => {
                tokio::time::sleep(time).await;
                to.write_all(&piece[..count]).await
            }
            NetworkCondition::DropBytes | NetworkCondition::Stalled => Ok(()),
            NetworkCondition::Truncate(to_bytes) => {
                to.write_all(&piece[..count.min(to_bytes)]).await
            }
            NetworkCondition::FlipBits(every) => {
                for part in piece[..count].chunks_mut(every) {
                    part[part.len() / 2] ^= 4;
                }
                to.write_all(&piece[..count]).await
            }
        };
        if written.is_err() {
            return;
        }
    }
}
