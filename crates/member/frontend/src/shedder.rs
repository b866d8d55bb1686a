//! Refusal of writes from their received bytes, during an overload.
use crate::call::Call;
use crate::method::Method;

/// Filter for the writes that a connection has received with one read. See [`Service::load_shedder`](crate::Service::load_shedder).
pub struct LoadShedder(pub(crate) Box<dyn WriteFilter>);

impl LoadShedder {
    /// Methods whose requests may be refused.
    pub(crate) const METHODS: [Method; 3] = [Method::KvPut, Method::KvDeleteRange, Method::KvTxn];

    /// Creates a shedder that refuses the writes which `filter` selects.
    pub fn new(filter: impl WriteFilter + 'static) -> Self {
        Self(Box::new(filter))
    }
}

impl std::fmt::Debug for LoadShedder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LoadShedder").finish_non_exhaustive()
    }
}

/// Implementation of a [`LoadShedder`].
pub trait WriteFilter {
    /// Returns the name of the calling user, which is empty without authentication. Returns `None` if the credentials are
    /// invalid, or cannot be checked at once.
    fn user(&self, call: &Call) -> Option<String>;

    /// Returns true, and counts the refusal, if `message` is a write that admission would refuse on arrival. The caller
    /// must then send the error.
    fn try_refuse(&mut self, call: &Call, user: &str, method: Method, message: &[u8]) -> bool;
}
