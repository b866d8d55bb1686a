//! The verified certificate of a gRPC client, on its way from the connection to the services.
//!
//! It is no part of [`Metadata`](crate::Metadata), which only has what a client has sent.
use std::cell::Cell;
use std::sync::Arc;

thread_local! {
    /// Certificate of the client whose call is being started.
    static CURRENT: Cell<Option<ClientCertificate>> = const { Cell::new(None) };
}

/// Verified certificate on the connection of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientCertificate {
    /// Common name of the subject; empty if it has none.
    pub(crate) common_name: Arc<str>,
    /// True if a JSON gateway has forwarded the call. The certificate is then the gateway's, and not the caller's.
    pub(crate) is_of_gateway: bool,
}

impl ClientCertificate {
    /// Takes the certificate of the call that is being started. Returns `None` if the call has none, or if it was taken
    /// before.
    pub(crate) fn take_current() -> Option<Self> {
        CURRENT.take()
    }
}

/// Starts a call with `start`, which can get the certificate from [`ClientCertificate::take_current`].
pub(crate) fn with_certificate<T>(
    certificate: Option<ClientCertificate>,
    start: impl FnOnce() -> T,
) -> T {
    if certificate.is_none() {
        return start();
    }
    CURRENT.set(certificate);
    let started = start();
    CURRENT.set(None);
    started
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_does_not_outlive_the_start_of_its_call() {
        let alice = Some(ClientCertificate {
            common_name: "alice".into(),
            is_of_gateway: false,
        });
        let taken = with_certificate(alice.clone(), ClientCertificate::take_current);
        assert_eq!(taken, alice);
        with_certificate(alice, || ());
        assert_eq!(
            with_certificate(None, ClientCertificate::take_current),
            None
        );
    }
}
