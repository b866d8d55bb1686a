//! The interface of a place that holds objects.
use std::io::{Read, Write};

use bytes::Bytes;

use crate::{Page, PageBuilder};

/// A place that holds objects under names with `/` between their parts. An object appears whole or not at all.
///
/// A call that has failed may still take effect, also later.
pub trait Store: Send + Sync {
    /// Begins an object of up to about `size_bytes`, which replaces any other of this name.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn create(&self, name: &str, size_bytes: u64) -> Result<Box<dyn Upload + '_>, StoreError>;

    /// Opens an object for reading.
    ///
    /// # Errors
    /// See [`StoreError`].
    fn open(&self, name: &str) -> Result<Box<dyn Read + '_>, StoreError>;

    /// Reads small objects, perhaps at the same time. The results have the order of the names.
    fn read_all(&self, names: &[String]) -> Vec<Result<Bytes, StoreError>> {
        let read = |name: &String| {
            let mut bytes = Vec::new();
            self.open(name)?.read_to_end(&mut bytes)?;
            Ok(bytes.into())
        };
        names.iter().map(read).collect()
    }

    /// Calls `visit` with name and size of the objects in `dir` whose names there sort after `after`, in any order.
    ///
    /// # Errors
    /// See [`StoreError`]. A directory that does not exist is empty.
    fn list(
        &self,
        dir: &str,
        after: &str,
        visit: &mut dyn FnMut(&str, u64),
    ) -> Result<(), StoreError>;

    /// Returns the first `count` objects of [`Store::list`], in order. It may leave out those that are deleted meanwhile.
    ///
    /// # Errors
    /// The same as for [`Store::list`].
    fn page(&self, dir: &str, after: &str, count: usize) -> Result<Page, StoreError> {
        let mut page = PageBuilder::new(count);
        self.list(dir, after, &mut |name, size_bytes| {
            page.add(name, size_bytes)
        })?;
        Ok(page.finish())
    }

    /// Returns the names of the directories in `dir`, which is empty for the top.
    ///
    /// # Errors
    /// The same as for [`Store::list`].
    fn dirs(&self, dir: &str) -> Result<Vec<String>, StoreError>;

    /// Deletes objects. Ignores those that do not exist.
    ///
    /// # Errors
    /// See [`StoreError`]. Any of the objects may be deleted then.
    fn delete(&self, names: &[String]) -> Result<(), StoreError>;

    /// Fills a buffer with random bytes, for new timelines and the keys of objects.
    ///
    /// # Errors
    /// The system has no random numbers.
    fn fill_random(&self, bytes: &mut [u8]) -> Result<(), StoreError> {
        aws_lc_rs::rand::fill(bytes)
            .map_err(|_| StoreError::Failed("cannot generate random numbers".to_owned()))
    }
}

/// An object that is being written. Dropping it leaves no object.
pub trait Upload: Write {
    /// Makes the object appear.
    ///
    /// # Errors
    /// See [`StoreError`].
    ///
    /// # Durability
    /// The object is durable when this returns.
    fn finish(self: Box<Self>) -> Result<(), StoreError>;
}

/// Failure of a store.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// The store cannot be reached, or refuses. The text has the cause, and no secret.
    #[error("{0}")]
    Failed(String),
}

impl From<std::io::Error> for StoreError {
    fn from(error: std::io::Error) -> Self {
        error
            .downcast()
            .unwrap_or_else(|error| Self::Failed(error.to_string()))
    }
}
