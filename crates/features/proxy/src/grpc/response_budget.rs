//! Memory for large responses, which the proxy holds whole until their clients have read them.
//!
//! A response is read from the member only when it has room in two budgets; until then flow control holds it back. The budget of
//! its client's connection counts it until it is sent. The budget of the process counts it for a limited time, so that a client
//! that does not read holds up only itself.
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_client::RawChannel;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout;

/// Size up to which a response needs no room, in bytes.
const SMALL_BYTES_MAX: usize = 1 << 20;
/// Most large responses of the process, in MiB. A larger response takes the whole budget.
const PROCESS_MIB: u32 = 256;
/// Most large responses for one connection of a client, in MiB. A larger response takes the whole budget.
const CONNECTION_MIB: u32 = 128;
/// Time after which a response no longer counts for the process.
const COUNTED_TIME_MAX: Duration = Duration::from_secs(10);

/// Size up to which a member may hold a response whole, in bytes, and the longest wait of such a response. While they are
/// unread, the member starts no call of the connection, which other clients share.
const WHOLE_BYTES_MAX: usize = 64 << 20;
const WHOLE_WAIT_MAX: Duration = Duration::from_secs(1);

/// Budget that all threads share.
#[derive(Clone)]
pub(super) struct ProcessBudget {
    mib: Arc<Semaphore>,
    counted_time_max: Duration,
}

/// Budgets of the connections of one thread that have calls in progress or unsent large responses.
#[derive(Default)]
pub(super) struct ConnectionBudgets(RefCell<BTreeMap<u64, Weak<Semaphore>>>);

/// The room of one call, once it has any.
#[derive(Clone)]
pub(super) struct Reservation {
    process: ProcessBudget,
    connection: Arc<Semaphore>,
    room: Arc<Mutex<Option<Room>>>,
}

struct Room {
    _connection: OwnedSemaphorePermit,
    /// Dropping it ends the task that holds the permit of the process.
    _process: oneshot::Sender<()>,
}

/// A response with its room.
struct Held {
    response: Bytes,
    _room: Room,
}

impl Default for ProcessBudget {
    fn default() -> Self {
        Self {
            mib: Arc::new(Semaphore::new(PROCESS_MIB as usize)),
            counted_time_max: COUNTED_TIME_MAX,
        }
    }
}

impl ConnectionBudgets {
    /// Returns an empty reservation for a call on the connection with this number. Creates the connection's budget if
    /// no call or response holds it, and occasionally forgets the budgets that are no longer held.
    pub(super) fn reservation(&self, process: &ProcessBudget, connection: u64) -> Reservation {
        let mut budgets = self.0.borrow_mut();
        let known = budgets.get(&connection).and_then(Weak::upgrade);
        let connection = known.unwrap_or_else(|| {
            let budget = Arc::new(Semaphore::new(CONNECTION_MIB as usize));
            let is_new = budgets
                .insert(connection, Arc::downgrade(&budget))
                .is_none();
            if is_new && budgets.len().is_multiple_of(SWEEP_INTERVAL) {
                budgets.retain(|_, budget| budget.strong_count() > 0);
            }
            budget
        });
        Reservation {
            process: process.clone(),
            connection,
            room: Arc::default(),
        }
    }
}

/// Number of new connections after which unused budgets are removed.
const SWEEP_INTERVAL: usize = 1024;

impl Reservation {
    /// Returns a channel for the call, which reads a large response only after this reservation has room for it.
    pub(super) fn gate(&self, channel: &RawChannel) -> RawChannel {
        // Release the room of an earlier attempt of the call, or this attempt could wait for it forever.
        *self.room.lock() = None;
        let reservation = self.clone();
        channel.with_gate(move |len| (len > SMALL_BYTES_MAX).then(|| reservation.clone().wait(len)))
    }

    /// Waits for room for a response of `len` bytes. A response of up to `WHOLE_BYTES_MAX` is read without room after
    /// `WHOLE_WAIT_MAX`, because the member starts no other call on the shared connection while it holds that response.
    async fn wait(self, len: usize) {
        if len > WHOLE_BYTES_MAX {
            return self.fill(len).await;
        }
        let _ = timeout(WHOLE_WAIT_MAX, self.fill(len)).await;
    }

    /// Returns the same bytes, which keep the room until they and all their clones are dropped.
    pub(super) fn attach(self, response: Bytes) -> Bytes {
        match self.room.lock().take() {
            Some(_room) => Bytes::from_owner(Held { response, _room }),
            None => response,
        }
    }

    /// Waits for room for a response of `len` bytes in the budgets of the connection and of the process, and stores it
    /// in `room`. The share of the process is released after `counted_time_max` at the latest.
    async fn fill(self, len: usize) {
        let mib = u32::try_from(len.div_ceil(1 << 20)).unwrap_or(u32::MAX);
        let acquire = async |budget: Arc<Semaphore>, mib_max: u32| {
            let permit = budget.acquire_many_owned(mib.min(mib_max)).await;
            permit.expect("no budget is ever closed")
        };
        let _connection = acquire(self.connection, CONNECTION_MIB).await;
        let permit = acquire(self.process.mib, PROCESS_MIB).await;
        let (_process, dropped) = oneshot::channel();
        tokio::spawn(async move {
            // The permit is released when the room is dropped or the time is over, whichever comes first.
            let _ = timeout(self.process.counted_time_max, dropped).await;
            drop(permit);
        });
        *self.room.lock() = Some(Room {
            _connection,
            _process,
        });
    }
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(600);

    /// Returns a response that holds room for `mib` MiB.
    async fn hold(reservation: Reservation, mib: usize) -> Bytes {
        let fill = timeout(LONG / 10, reservation.clone().fill(mib << 20));
        fill.await.unwrap();
        reservation.attach(Bytes::from_static(b"response"))
    }

    async fn must_wait(reservation: Reservation, mib: usize) -> bool {
        let fill = timeout(Duration::from_millis(20), reservation.fill(mib << 20));
        fill.await.is_err()
    }

    fn reservations(counted_time_max: Duration) -> impl Fn(u64) -> Reservation {
        let process = ProcessBudget {
            counted_time_max,
            ..ProcessBudget::default()
        };
        let budgets = ConnectionBudgets::default();
        move |connection| budgets.reservation(&process, connection)
    }

    #[tokio::test]
    async fn response_waits_until_earlier_ones_are_sent() {
        let on = reservations(LONG);
        let held = [hold(on(1), 100).await, hold(on(2), 100).await];
        assert!(must_wait(on(3), 100).await);
        drop(held);
        hold(on(3), 2000).await;
    }

    #[tokio::test]
    async fn unread_response_holds_up_only_its_connection_after_a_time() {
        let on = reservations(Duration::ZERO);
        let unread = hold(on(1), 2000).await;
        hold(on(2), 2000).await;
        assert!(must_wait(on(1), 2).await);
        drop(unread);
        hold(on(1), 2).await;
    }

    #[tokio::test]
    async fn only_a_response_that_the_member_sends_in_pieces_waits_long_for_a_slow_client() {
        let on = reservations(LONG);
        let _unread = hold(on(1), CONNECTION_MIB as usize).await;
        let whole = timeout(LONG / 20, on(1).wait(WHOLE_BYTES_MAX));
        tokio::select! {
            biased;
            () = on(1).wait(WHOLE_BYTES_MAX + 1) => panic!("it has no room"),
            waited = whole => waited.unwrap(),
        }
    }
}
