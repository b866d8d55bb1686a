//! The writes that a member has admitted, and has not applied yet.
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use quorate_insight::limits::Amounts;

/// Sum of the admitted writes of one prefix.
#[derive(Debug, Default)]
pub(crate) struct Pending([AtomicI64; 3]);

/// An admitted write. It counts until this is dropped, which must be after it was applied or has failed.
#[derive(Debug, Default)]
pub struct Ticket(Vec<(Arc<Pending>, Amounts)>);

impl Pending {
    pub(crate) fn get(&self) -> Amounts {
        Amounts::from(self.0.each_ref().map(|sum| sum.load(Ordering::Acquire)))
    }

    /// Adds the amounts to the sums if `sign` is 1, and subtracts them if it is -1.
    fn add(&self, amounts: Amounts, sign: i64) {
        for (sum, amount) in self.0.iter().zip(amounts.all()) {
            if amount != 0 {
                sum.fetch_add(sign * amount, Ordering::AcqRel);
            }
        }
    }
}

impl Ticket {
    pub(crate) fn add(&mut self, pending: &Arc<Pending>, amounts: Amounts) {
        pending.add(amounts, 1);
        self.0.push((pending.clone(), amounts));
    }

    /// Runs `work` while this write does not count.
    pub(crate) fn without<T>(&self, work: impl FnOnce() -> T) -> T {
        self.count(-1);
        let result = work();
        self.count(1);
        result
    }

    pub(crate) fn merge(&mut self, mut other: Self) {
        self.0.append(&mut other.0);
    }

    fn count(&self, sign: i64) {
        self.0
            .iter()
            .for_each(|(pending, amounts)| pending.add(*amounts, sign));
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.count(-1);
    }
}
