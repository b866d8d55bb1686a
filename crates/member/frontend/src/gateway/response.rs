//! Status and header of HTTP responses.
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, WWW_AUTHENTICATE};
use hyper::{Response, StatusCode};

use super::HttpBody;
use super::json_writer::quote;
use crate::status::{Code, Status};

const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// Error for a response that cannot be converted to JSON.
pub(super) const MALFORMED: Status = Status::fixed(Code::Internal, "the response is malformed");

/// Header field that etcd copies from the gRPC response.
const GRPC_CONTENT_TYPE: HeaderName = HeaderName::from_static("grpc-metadata-content-type");

/// Creates a response with status 200 and the header fields of a JSON body.
pub(super) fn ok_response(body: HttpBody) -> Response<HttpBody> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    headers.insert(
        GRPC_CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    );
    response
}

/// Creates the response to a call that has failed. `is_stream` is true for a method with several responses. An
/// authentication error of a unary call is repeated in `WWW-Authenticate`, as grpc-gateway does.
pub(super) fn error_response(status: &Status, is_stream: bool) -> Response<HttpBody> {
    let mut response = Response::new(HttpBody::full(status_json(status, is_stream)));
    *response.status_mut() = http_status(status.code());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, JSON);
    if status.code() == Code::Unauthenticated
        && !is_stream
        && let Ok(text) = HeaderValue::from_str(status.message())
    {
        headers.insert(WWW_AUTHENTICATE, text);
    }
    response
}

/// Returns the JSON of an error. For a stream, it is wrapped in an object `error` and ends with a newline.
pub(super) fn status_json(status: &Status, is_stream: bool) -> String {
    let code = status.code().number();
    let message = quote(status.message());
    if is_stream {
        format!("{{\"error\":{{\"code\":{code},\"message\":{message}}}}}\n")
    } else {
        format!("{{\"code\":{code},\"message\":{message}}}")
    }
}

/// Returns the HTTP status for a gRPC code.
///
/// Source: grpc-gateway v2.29.0 runtime/errors.go `HTTPStatusFromCode`.
fn http_status(code: Code) -> StatusCode {
    let number = match code {
        Code::Ok => 200,
        Code::Canceled => 499,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::DeadlineExceeded => 504,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::PermissionDenied => 403,
        Code::Unauthenticated => 401,
        Code::ResourceExhausted => 429,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
    };
    StatusCode::from_u16(number).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
}
