//! Runs a discovery on the calling thread.

use crate::error::Error;

/// Runs `work` to its end on a new single-threaded runtime.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Error::Client(error.to_string()))?;
    let result = runtime.block_on(work);
    // A blocking task may still be resolving the name of an unused endpoint. Dropping the runtime would wait for it.
    runtime.shutdown_background();
    result
}
