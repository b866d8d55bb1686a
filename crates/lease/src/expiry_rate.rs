//! Limit on the rate at which leases expire after a change of leader.

/// Returns the delay for the end of each lease after a change of leader, so that not too many leases end at once.
///
/// **Shape**: `remaining_ms` ascends. The result has one delay for each entry, in the same order. If more than `per_second`
/// leases end within one window, the others are moved after the window, `per_second` of them per second.
///
/// Source: etcd v3.7.1 `server/lease/lessor.go` `lessor.Promote`. Differs from etcd: a window extends to the end of the last
/// lease that was moved. In etcd it may end earlier, and then the leases of the next window are added to the moved ones.
pub(crate) fn delays_ms(remaining_ms: &[u64], per_second: u64) -> Vec<u64> {
    assert!(per_second > 0, "leases must end at some rate");
    debug_assert!(remaining_ms.is_sorted());
    let mut delays = Vec::with_capacity(remaining_ms.len());
    let mut window_start_ms = remaining_ms.first().copied().unwrap_or(0);
    let mut window_end_ms = window_start_ms.saturating_add(WINDOW_MS);
    let mut leases_in_window: u64 = 0;
    for &remaining in remaining_ms {
        // A lease that ends after the current window starts a new one.
        if remaining > window_end_ms {
            window_start_ms = remaining;
            window_end_ms = window_start_ms.saturating_add(WINDOW_MS);
            leases_in_window = 1;
            delays.push(0);
            continue;
        }
        leases_in_window += 1;
        if leases_in_window <= per_second {
            delays.push(0);
            continue;
        }
        // The lease ends when its turn comes at the allowed rate.
        let offset_ms = leases_in_window.saturating_mul(WINDOW_MS) / per_second;
        let end_ms = window_start_ms.saturating_add(offset_ms);
        // The new end is never earlier than the old one: the old one lies inside the window, which ends at the new end of the
        // previous lease.
        let delay = end_ms.saturating_sub(remaining);
        window_end_ms = end_ms;
        delays.push(delay);
    }
    delays
}

const WINDOW_MS: u64 = 1_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn expiry_of_simultaneous_leases_is_spread() {
        let delays = delays_ms(&[10_000; 2_250], 750);
        assert!(delays[..750].iter().all(|&d| d == 0));
        assert_eq!(
            (delays[750], delays[1_499], delays[2_249]),
            (1_001, 2_000, 3_000)
        );
    }

    #[test]
    fn leases_that_expire_far_apart_are_not_delayed() {
        assert_eq!(delays_ms(&[0, 2_000, 4_000, 6_000], 1), [0; 4]);
    }

    proptest! {
        #[test]
        fn expiries_per_second_are_limited_to_few_times_the_rate(mut remaining in prop::collection::vec(0..5_000u64, 1..200), rate in 1..20u64) {
            remaining.sort_unstable();
            let delays = delays_ms(&remaining, rate);
            let mut ends: Vec<u64> = remaining.iter().zip(&delays).map(|(r, d)| r + d).collect();
            ends.sort_unstable();
            for (n, &end) in ends.iter().enumerate() {
                let in_second = ends[n..].iter().take_while(|&&e| e < end + 1_000).count();
                // Three groups may fall into one second: leases that a window leaves in place, leases that it moves, and leases
                // that the next window leaves in place.
                let bound = 3 * rate + 2;
                prop_assert!(in_second as u64 <= bound, "{in_second} ends within a second at rate {rate}: {ends:?}");
            }
        }
    }
}
