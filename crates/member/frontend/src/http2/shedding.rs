//! Reading of a connection's frames during an overload, with the [`LoadShedder`] in front of the streams.
use std::rc::Rc;
use std::sync::Arc;

use bytes::BytesMut;
use quorate_http2::{Connection, Error, Refusal, RequestHead};

use super::http_request::is_for_http;
use super::request::{GRPC, certificate, validate_headers};
use super::response::with_trailers_only;
use crate::call::{Call, CallConnection};
use crate::message_reader::only_message;
use crate::method::Method;
use crate::send_buffer::SendBuf;
use crate::shedder::LoadShedder;
use crate::status::Status;
use crate::thread_state::ThreadState;

/// Method, call and user of a request.
type Caller = (Method, Call, String);

/// Processes the complete frames in `input`, and responds at once to the writes that `shedder` refuses. A refused write
/// never becomes a call, so its metrics are counted here.
pub(super) fn receive(
    http2: &mut Connection<SendBuf>,
    input: &mut BytesMut,
    mut shedder: LoadShedder,
    connection: &Rc<CallConnection>,
    thread: &ThreadState,
) -> Result<(), Error> {
    let status = Status::REQUEST_TOO_MANY_REQUESTS;
    // Requests in a row mostly have the same header, so the caller of the last header is cached.
    let mut cached: Option<(Arc<RequestHead>, Option<Caller>)> = None;
    // The connection calls this with the header and the body of a request, and refuses the request if it returns true.
    let applies_to = &mut |head: &Arc<RequestHead>, body: &[u8]| {
        if let Some((cached_head, _)) = &cached
            && !Arc::ptr_eq(cached_head, head)
        {
            cached = None;
        }
        let (_, caller) =
            cached.get_or_insert_with(|| (head.clone(), caller(&shedder, connection, head)));
        let Some((method, call, user)) = caller else {
            return false;
        };
        let Some(message) = only_message(body) else {
            return false;
        };
        let is_refused = shedder.0.try_refuse(call, user, *method, message);
        if is_refused {
            thread.metrics.started(*method);
            thread.metrics.received(*method, message.len());
            thread.metrics.handled(*method, status.code());
        }
        is_refused
    };
    with_trailers_only(200, GRPC.as_bytes(), Some(&status), |response| {
        let refusal = Refusal {
            applies_to,
            response,
        };
        http2.receive_or_refuse(input, refusal)
    })
}

/// Returns the method, the call and the user of a gRPC request that `shedder` may refuse. Returns `None` if the request is invalid, is
/// not plain `application/grpc`, has a method that is never shed, or if `shedder` finds no user for it.
fn caller(
    shedder: &LoadShedder,
    connection: &Rc<CallConnection>,
    head: &RequestHead,
) -> Option<Caller> {
    let accepted = validate_headers(head).ok()?;
    if !LoadShedder::METHODS.contains(&accepted.method)
        || accepted.content_type != GRPC
        || is_for_http(&connection.info, head)
    {
        return None;
    }
    let mut call = Call::new(connection, accepted.metadata);
    call.certificate = certificate(&connection.info, head);
    let user = shedder.0.user(&call)?;
    Some((accepted.method, call, user))
}
