//! Permission checks that depend on the keys of a lease.
use std::rc::Rc;

use bytes::Bytes;
use quorate_auth::{Access, Identity, Operation, Stage};
use quorate_core::{Submission, SubmitResult};
use quorate_frontend::Status;
use quorate_proto::LeaseId;

use super::context::Context;
use crate::raft_client::unexpected_result_status;

impl Context {
    /// Checks the permission as [`Context::authorize`] does, for an operation on the keys attached to a lease, or to
    /// every lease (`None`).
    pub(crate) async fn authorize_lease(
        self: &Rc<Self>,
        identity: &Identity,
        operation: Operation<'_>,
        id: Option<LeaseId>,
    ) -> Result<(), Status> {
        // An admin may access every key, so the keys need not be fetched from the raft loop.
        let admin = self
            .auth()
            .authorize_accesses(identity, &[Access::Admin], |_| Vec::new());
        if !self.auth().is_enabled() || admin.is_ok() {
            return Ok(());
        }
        let keys: Vec<Bytes> = match self
            .raft_client
            .submit(|token| Submission::LeaseKeys { token, id })
            .await
        {
            SubmitResult::LeaseKeys(keys) => keys,
            other => return Err(unexpected_result_status(other)),
        };
        self.authorize_keys(identity, &operation, keys.into_iter())
            .await
    }

    /// Checks an operation on a lease with these keys. Lets other tasks run between the parts of a long list.
    pub(crate) async fn authorize_keys(
        &self,
        identity: &Identity,
        operation: &Operation<'_>,
        mut keys: impl ExactSizeIterator<Item: AsRef<[u8]>>,
    ) -> Result<(), Status> {
        /// Number of keys that are checked without a pause.
        const PART_KEYS: usize = 4_096;
        loop {
            let part = Vec::from_iter(keys.by_ref().take(PART_KEYS));
            self.auth()
                .authorize_borrowed(identity, Stage::Door, operation, |_| &part)?;
            if keys.len() == 0 {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }
}
