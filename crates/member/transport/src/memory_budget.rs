//! Memory limit for incomplete requests, over all connections.
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::Error;

/// Limit for the total size of incomplete requests in bytes.
#[derive(Debug)]
pub(crate) struct Budget {
    bytes_max: AtomicUsize,
    reserved: AtomicUsize,
}

/// Bytes reserved by one request. They are released when this is dropped.
#[derive(Debug)]
pub(crate) struct BudgetPermit<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max: AtomicUsize::new(bytes_max),
            reserved: AtomicUsize::new(0),
        }
    }

    /// Lowers the limit to `bytes`.
    pub(crate) fn limit(&self, bytes: usize) {
        self.bytes_max.fetch_min(bytes, Ordering::Relaxed);
    }

    /// Returns a permit for one request, with no bytes reserved yet.
    pub(crate) fn new_permit(&self) -> BudgetPermit<'_> {
        BudgetPermit {
            budget: self,
            bytes: 0,
        }
    }
}

impl BudgetPermit<'_> {
    /// Reserves more bytes.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if all requests together exceed the limit. The bytes of this request stay reserved until it is
    /// dropped.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Error> {
        let reserved_before = self.budget.reserved.fetch_add(bytes, Ordering::Relaxed);
        self.bytes += bytes;
        let bytes_max = self.budget.bytes_max.load(Ordering::Relaxed);
        if reserved_before + bytes > bytes_max {
            return Err(Error::TooLarge {
                bytes: (reserved_before + bytes) as u64,
                limit: bytes_max as u64,
            });
        }
        Ok(())
    }
}

impl Drop for BudgetPermit<'_> {
    fn drop(&mut self) {
        self.budget
            .reserved
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropped_permits_return_their_bytes() {
        let budget = Budget::new(10);
        let mut one = budget.new_permit();
        one.grow(6).unwrap();
        let mut two = budget.new_permit();
        assert!(two.grow(5).is_err());
        drop(two);
        one.grow(4).unwrap();
        drop(one);
        assert!(budget.new_permit().grow(10).is_ok());
        assert_eq!(budget.reserved.load(Ordering::Relaxed), 0);
    }
}
