//! The effect of connections that have sent nothing, or only the first bytes of a TLS handshake.
//!
//! The speed of a disk changes from second to second by more than this effect. So one server gets the same load in short periods,
//! in turn without and with such connections, and the medians are compared. No period includes accepting or closing them.
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use quorate_benches::{Outcome, Server, Settings, runtime};
use rustix::net::sockopt::set_socket_linger;

use super::own_loads::{OwnLoad, ask_version, http_connector};
use super::{Figures, with_costs};

const CONNECTIONS: u64 = 10_000;
/// Number of periods of each kind.
const PERIODS: usize = 7;
/// Most connections that wait in the queue of the listener, which drops further ones.
const UNACCEPTED_MAX: usize = 500;
/// First bytes of a TLS handshake.
const HELLO_BEGIN: [u8; 6] = [22, 3, 1, 2, 0, 1];
/// Time in which an idle server uses one clock tick of CPU time at most.
const IDLE_INTERVAL: Duration = Duration::from_millis(200);
const IDLE_CPU_MAX_US: f64 = 10_000.0;
/// Most intervals to wait until the server is idle. It closes stalled handshakes after ten seconds.
const IDLE_CHECKS_MAX: usize = 15;

/// Returns the figures of all periods, with the endings of the names of their rows.
pub(crate) fn alternate(
    settings: &Settings,
    server: &Server,
    load: OwnLoad,
    operations: u64,
) -> Outcome<Vec<(&'static str, Figures)>> {
    let measure = || {
        wait_until_idle(server)?;
        with_costs(server, operations, || load(server, operations))
    };
    // The first period warms the server up.
    measure()?;
    let mut periods = Vec::new();
    for _ in 0..PERIODS {
        periods.push(("", measure()?));
        let _stalled = open(server, settings.scaled(CONNECTIONS))?;
        periods.push((", stalled connections", measure()?));
    }
    Ok(periods)
}

/// Opens stalled connections, and returns when the server has accepted them all.
fn open(server: &Server, count: u64) -> Outcome<Vec<TcpStream>> {
    let runtime = runtime()?;
    let connector = http_connector(server)?;
    let mut sockets = Vec::new();
    for left in (0..usize::try_from(count)?).rev() {
        let mut socket = TcpStream::connect(server.endpoint())?;
        // Closing with a reset frees the port at once, for the next period.
        set_socket_linger(&socket, Some(Duration::ZERO))?;
        socket.write_all(&HELLO_BEGIN[..left % 2 * HELLO_BEGIN.len()])?;
        sockets.push(socket);
        if left % UNACCEPTED_MAX == 0 {
            // A server accepts connections in order, so a response on a new one shows that it has the earlier ones.
            runtime.block_on(ask_version(&connector))?;
        }
    }
    Ok(sockets)
}

fn wait_until_idle(server: &Server) -> Outcome<()> {
    for _ in 0..IDLE_CHECKS_MAX {
        let before_us = server.cpu_us()?;
        server.run_for(IDLE_INTERVAL)?;
        if server.cpu_us()? - before_us <= IDLE_CPU_MAX_US {
            break;
        }
    }
    Ok(())
}
