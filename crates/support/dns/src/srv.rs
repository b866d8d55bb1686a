//! SRV records and their order.

/// A server of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Srv {
    /// Host name, with a trailing dot.
    pub target: String,
    /// Port of the service.
    pub port: u16,
    /// Servers with a lower number are preferred.
    pub priority: u16,
    /// Share of the load among the servers of one priority.
    pub weight: u16,
}

/// Sorts by priority. Within one priority, the chance of a record to come next is proportional to its weight.
///
/// Source: RFC 2782, "Usage rules".
pub(crate) fn sort(records: &mut [Srv], mut random: impl FnMut() -> u64) {
    records.sort_by_key(|record| (record.priority, record.weight));
    for group in records.chunk_by_mut(|a, b| a.priority == b.priority) {
        for next in 0..group.len() {
            let unplaced = &mut group[next..];
            let total_weight: u64 = unplaced.iter().map(|record| u64::from(record.weight)).sum();
            // If all remaining weights are 0, these records keep their order.
            let Some(point) = random().checked_rem(total_weight) else {
                break;
            };
            // Pick the record whose share of the total weight contains the random point.
            let mut running_sum = 0;
            let chosen = unplaced.iter().position(|record| {
                running_sum += u64::from(record.weight);
                running_sum > point
            });
            unplaced.swap(0, chosen.unwrap_or(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_come_first_as_often_as_their_weight_says() {
        let record = |port, priority, weight| Srv {
            target: "a.".into(),
            port,
            priority,
            weight,
        };
        let order = |point: u64| {
            let mut records = [
                record(1, 9, 50),
                record(2, 0, 3),
                record(3, 0, 0),
                record(4, 0, 1),
            ];
            sort(&mut records, || point);
            records.map(|record| record.port)
        };
        assert_eq!(order(0), [4, 2, 3, 1]);
        assert_eq!([1, 2, 3].map(order), [[2, 4, 3, 1]; 3]);
    }
}
