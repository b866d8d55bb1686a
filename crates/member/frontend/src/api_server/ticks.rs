//! Periodic work of a connection thread.
use std::rc::Rc;
use std::time::Duration;

use crate::service_api::Service;
use crate::thread_state::{TICK_MS, ThreadState};

/// Shortest time between two releases of a thread's free memory, in milliseconds.
const RELEASE_INTERVAL_MS: u64 = 2_000;

/// Number of reads of the clock in each [`TICK_MS`] from which a thread is too busy to release memory.
const BUSY_READS: u64 = 32;

/// Ticks the thread's state and the service forever, and releases free memory while the thread is not busy.
///
/// It ticks only when one of the two has work due, because under a light load a wake-up costs as much as a call.
pub(super) async fn tick<S: Service>(
    thread: Rc<ThreadState>,
    service: Rc<S>,
    release_memory: fn(),
) {
    let mut due_ms = thread.clock.now_ms();
    let mut released_ms = due_ms;
    let mut ticked_ms = due_ms;
    loop {
        let previous_ms = ticked_ms;
        ticked_ms = thread.tick(due_ms);
        service.tick(ticked_ms);
        // The rate at which tasks read the clock measures the load.
        let clock_reads = thread.now_ms.take_reads();
        let elapsed_ms = ticked_ms - previous_ms;
        let is_busy = clock_reads * TICK_MS > BUSY_READS * elapsed_ms;
        if !is_busy && ticked_ms >= released_ms + RELEASE_INTERVAL_MS {
            released_ms = ticked_ms;
            release_memory();
        }
        due_ms = wait_until_due(&thread, &*service, ticked_ms).await;
    }
}

/// Waits until the thread or the service needs the tick after the one at `ticked_ms`, and returns the time for which it was planned.
/// Ticks are at least `TICK_MS` apart.
async fn wait_until_due(thread: &ThreadState, service: &impl Service, ticked_ms: u64) -> u64 {
    let mut due_ms = u64::MAX;
    let mut pause = std::pin::pin!(tokio::time::sleep(Duration::MAX));
    loop {
        let now_ms = thread.now_ms.advance();
        let thread_due_ms = thread.next_tick_ms(ticked_ms);
        let service_due_ms = service.next_tick_ms(now_ms);
        let earliest_allowed_ms = now_ms.max(ticked_ms + TICK_MS);
        let needed_ms = thread_due_ms.min(service_due_ms).max(earliest_allowed_ms);
        if needed_ms < due_ms {
            due_ms = needed_ms;
            let wake_at = tokio::time::Instant::now() + Duration::from_millis(due_ms - now_ms);
            pause.as_mut().reset(wake_at);
        }
        // A task that reads the clock may have added work that is due earlier.
        tokio::select! {
            biased;
            () = &mut pause => return due_ms,
            () = thread.now_ms.next_read() => {}
        }
    }
}
