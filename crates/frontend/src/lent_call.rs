//! Way of a [`Call`] through a service that implements only [`Service::unary`] and [`Service::stream`].
//!
//! These methods take only the metadata. If such a service wraps another one, that one must still get the certificate of the
//! caller, and must count the work towards its connection. So the rest of the call is lent to the thread while the service runs.
//! No service that implements [`Service::unary_call`] and [`Service::stream_call`] passes through here.
//!
//! All of Quorate's own services take the `Call` as an argument. It carries the metadata, certificate, trace context, origin and memory
//! usage.
use std::cell::RefCell;
use std::future::poll_fn;

use bytes::Bytes;

use crate::call::Call;
use crate::metadata::Metadata;
use crate::method::Method;
use crate::service_api::{LocalBoxFuture, RequestStream, ResponseSink, Service, UnaryResponse};
use crate::status::Status;
use crate::trace_headers::TraceHeaders;

thread_local! {
    /// Call for which such a service is running, without its metadata.
    static LENT: RefCell<Option<Call>> = const { RefCell::new(None) };
}

impl Call {
    /// Rebuilds the call for which [`Service::unary`] or [`Service::stream`] is running, from the part that is lent to
    /// the thread and from `metadata`. Returns a call of the server itself if nothing is lent.
    ///
    /// Only the first result has the certificate and the trace context, and only before that method returns.
    #[doc(hidden)]
    pub fn resume(metadata: Metadata) -> Self {
        let lent = LENT.with_borrow_mut(|lent| {
            // An anonymous copy stays lent, so that later calls still count towards the connection.
            let anonymous = lent.as_ref()?.anonymous();
            lent.replace(anonymous)
        });
        let mut call = lent.unwrap_or_default();
        call.metadata = metadata;
        call
    }
}

impl TraceHeaders {
    /// Takes the trace context of the call for which [`Service::unary`] or [`Service::stream`] is running. Returns `None` if the
    /// call has none, if it was taken before, and in the futures of those methods.
    pub fn take_current() -> Option<Box<Self>> {
        LENT.with_borrow_mut(|lent| lent.as_mut()?.trace.take())
    }
}

/// Passes a call to [`Service::unary`], and lends it to the thread meanwhile. A future of the response is lent only an
/// anonymous copy, which has the connection but no credentials.
pub(crate) fn unary<S: Service + ?Sized>(
    service: &S,
    method: Method,
    mut call: Call,
    body: Bytes,
) -> UnaryResponse {
    let metadata = std::mem::take(&mut call.metadata);
    let anonymous = call.anonymous();
    match lend(call, || service.unary(method, metadata, body)) {
        UnaryResponse::Later(future) => UnaryResponse::Later(lend_to(anonymous, future)),
        now => now,
    }
}

/// Passes a call to [`Service::stream`], and lends it to the thread meanwhile. The returned future is lent only an
/// anonymous copy, which has the connection but no credentials.
pub(crate) fn stream<S: Service + ?Sized>(
    service: &S,
    method: Method,
    mut call: Call,
    inbound: RequestStream,
    outbound: ResponseSink,
) -> LocalBoxFuture<Result<(), Status>> {
    let metadata = std::mem::take(&mut call.metadata);
    let anonymous = call.anonymous();
    let future = lend(call, || service.stream(method, metadata, inbound, outbound));
    lend_to(anonymous, future)
}

/// Returns a future that lends `call` to the thread whenever it polls `future`.
fn lend_to<T: 'static>(call: Call, mut future: LocalBoxFuture<T>) -> LocalBoxFuture<T> {
    Box::pin(poll_fn(move |cx| {
        lend(call.clone(), || future.as_mut().poll(cx))
    }))
}

/// Lends `call` to the thread while `run` runs.
fn lend<T>(call: Call, run: impl FnOnce() -> T) -> T {
    let _restore = Restore(LENT.replace(Some(call)));
    run()
}

/// Puts the call back that was lent before, also after a panic.
struct Restore(Option<Call>);

impl Drop for Restore {
    fn drop(&mut self) {
        LENT.set(self.0.take());
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::call::{CallConnection, ClientCertificate};
    use crate::connection_info::ConnectionInfo;
    use crate::send_buffer::ByteBudget;
    use crate::service_api::{HttpRequest, HttpResponse};

    /// Service that resumes each call when it starts, and again in its future.
    #[derive(Default)]
    struct Resuming(Rc<RefCell<Vec<Call>>>);

    impl Service for Resuming {
        fn unary(&self, _: Method, metadata: Metadata, _: Bytes) -> UnaryResponse {
            let calls = self.0.clone();
            calls.borrow_mut().push(Call::resume(metadata.clone()));
            UnaryResponse::later(async move {
                calls.borrow_mut().push(Call::resume(metadata));
                Err(Status::STOPPED)
            })
        }

        fn stream(
            &self,
            _: Method,
            _: Metadata,
            _: RequestStream,
            _: ResponseSink,
        ) -> LocalBoxFuture<Result<(), Status>> {
            panic!("no stream was opened")
        }

        fn http(&self, _: HttpRequest) -> LocalBoxFuture<HttpResponse> {
            panic!("no request was sent")
        }

        fn stop(&self) {}

        fn tick(&self, _: u64) {}
    }

    fn call_of_alice() -> Call {
        let info = Rc::new(ConnectionInfo::plain("127.0.0.1:7".parse().unwrap()));
        let connection = CallConnection::new(info, ByteBudget::new(None));
        let mut call = Call::new(&connection, Metadata::default());
        call.metadata.token = Some("token".into());
        call.certificate = Some(ClientCertificate {
            common_name: "alice".into(),
            is_of_gateway: false,
        });
        call.trace = Some(Box::new(TraceHeaders {
            parent: "parent".into(),
            state: Bytes::new(),
        }));
        call
    }

    #[test]
    fn wrapped_service_gets_the_whole_call_at_its_start_and_the_connection_later() {
        let service = Resuming::default();
        let call = call_of_alice();
        let response = service.unary_call(Method::KvPut, call.clone(), Bytes::new());
        assert!(response.wait().now_or_never().is_some());
        let [first, later] = &service.0.take()[..] else {
            panic!("the call is resumed twice")
        };
        assert_eq!(first.certificate, call.certificate);
        assert_eq!(first.trace, call.trace);
        assert!(later.certificate.is_none() && later.trace.is_none());
        for resumed in [first, later] {
            assert_eq!(resumed.metadata, call.metadata);
            assert_eq!(resumed.origin(), call.origin());
            assert!(resumed.usage().is_some());
        }
    }

    #[test]
    fn certificate_does_not_outlive_the_start_of_its_call() {
        let trace = lend(call_of_alice(), TraceHeaders::take_current);
        assert_eq!(trace, call_of_alice().trace);
        let failed = std::panic::catch_unwind(|| lend(call_of_alice(), || panic!("on purpose")));
        assert!(failed.is_err());
        let next = Call::resume(Metadata::default());
        assert!(next.certificate.is_none() && next.usage().is_none());
    }
}
