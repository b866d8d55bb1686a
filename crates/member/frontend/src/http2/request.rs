//! Validation of request headers.
use std::str::from_utf8;

use bytes::Bytes;
use quorate_http2::RequestHead;

use crate::call::ClientCertificate;
use crate::connection_info::ConnectionInfo;
use crate::gzip;
use crate::message_reader::no_decompressor;
use crate::metadata::{Metadata, parse_timeout_ms};
use crate::method::{InsightMethod, Method, MethodLookup};
use crate::status::{Code, Status};

pub(super) const GRPC: &str = "application/grpc";

/// Data of a call with a valid header.
#[derive(Debug)]
pub(super) struct Accepted {
    pub(super) method: Method,
    pub(super) metadata: Metadata,
    pub(super) content_type: Bytes,
    /// True if messages may be compressed.
    pub(super) is_gzip: bool,
    pub(super) timeout_ms: Option<u64>,
}

/// Error response to an invalid header.
#[derive(Debug)]
pub(super) struct Rejected {
    pub(super) http_status: u16,
    pub(super) content_type: Bytes,
    pub(super) status: Status,
}

/// Validates the header of a request.
///
/// | request | response |
/// |---|---|
/// | several `host` fields | 400, Internal |
/// | content type that is not gRPC | 415, InvalidArgument |
/// | malformed `grpc-timeout` | 400, Internal |
/// | HTTP method other than POST | 405, Internal |
/// | expired deadline | DeadlineExceeded |
/// | malformed path, unknown service or method | Unimplemented |
/// | unsupported `grpc-encoding` | Unimplemented |
///
/// The authority may be any text.
///
/// Source: grpc-go v1.82.1 internal/transport/http2_server.go `operateHeaders`, server.go `handleStream`.
pub(super) fn validate_headers(head: &RequestHead) -> Result<Accepted, Box<Rejected>> {
    let first = |name: &str| head.get(name).map(|value| &value[..]);
    let request_type = first("content-type").unwrap_or(b"");
    let content_type = content_type(request_type);
    // A rejection also has a gRPC content type if the request has none.
    let response_type = content_type
        .clone()
        .unwrap_or(Bytes::from_static(GRPC.as_bytes()));
    let reject = |http_status, status| {
        Err(Box::new(Rejected {
            http_status,
            content_type: response_type.clone(),
            status,
        }))
    };
    if let Some(text) = several_hosts(head) {
        return reject(400, Status::new(Code::Internal, text));
    }
    let Some(content_type) = content_type else {
        let text = format!(
            "invalid gRPC request content-type {:?}",
            String::from_utf8_lossy(request_type)
        );
        return reject(415, Status::new(Code::InvalidArgument, text));
    };
    let timeout_ms = match first("grpc-timeout").map(parse_timeout_ms).transpose() {
        Ok(timeout_ms) => timeout_ms,
        Err(text) => {
            let status = Status::new(Code::Internal, format!("malformed grpc-timeout: {text}"));
            return reject(400, status);
        }
    };
    if &head.method[..] != b"POST" {
        let text = format!(
            "Received a HEADERS frame with :method {:?} which should be POST",
            String::from_utf8_lossy(&head.method)
        );
        return reject(405, Status::new(Code::Internal, text));
    }
    if timeout_ms == Some(0) {
        return reject(200, Status::CONTEXT_DEADLINE_EXCEEDED);
    }
    let method = match find_method(&head.path) {
        Ok(method) => method,
        // Quorate's own methods have no `Method` variant. They run as `MaintenanceStatus`, and `Call::insight` tells
        // them apart.
        Err(_) if InsightMethod::find(&head.path).is_some() => Method::MaintenanceStatus,
        Err(status) => return reject(200, status),
    };
    let is_gzip = match parse_encoding(first("grpc-encoding")) {
        Ok(is_gzip) => is_gzip,
        Err(status) => return reject(200, status),
    };
    Ok(Accepted {
        method,
        metadata: Metadata::collect(first),
        content_type,
        is_gzip,
        timeout_ms,
    })
}

/// Returns the client's verified certificate for a call, or `None` if the client has shown none. The field
/// `grpcgateway-accept` marks a call that a JSON gateway has forwarded, whose certificate is not the caller's.
///
/// Source: etcd v3.7.1 server/auth/store.go `AuthInfoFromTLS`.
pub(super) fn certificate(
    client: &ConnectionInfo,
    head: &RequestHead,
) -> Option<ClientCertificate> {
    Some(ClientCertificate {
        common_name: client.common_name.clone()?,
        is_of_gateway: head.get("grpcgateway-accept").is_some(),
    })
}

/// Returns the method for a request's path. Fails with `Unimplemented` if the path is malformed or unknown.
fn find_method(path: &[u8]) -> Result<Method, Status> {
    let malformed = |path: &str| {
        let text = format!("malformed method name: {path:?}");
        Status::new(Code::Unimplemented, text)
    };
    let path = from_utf8(path).map_err(|_| malformed(&String::from_utf8_lossy(path)))?;
    match Method::find(path) {
        MethodLookup::Found(method) => Ok(method),
        MethodLookup::UnknownMethod { service, method } => {
            Err(Status::unknown_method(service, method))
        }
        MethodLookup::UnknownService(service) => Err(Status::new(
            Code::Unimplemented,
            format!("unknown service {service}"),
        )),
        MethodLookup::Malformed => Err(malformed(path)),
    }
}

/// Returns the error text for a request with more than one `host` field; `None` for other requests.
fn several_hosts(head: &RequestHead) -> Option<String> {
    let hosts = head.values("host").count();
    if hosts <= 1 {
        return None;
    }
    let authorities = usize::from(head.authority.is_some());
    Some(format!(
        "num values of :authority: {authorities}, num values of host: {hosts}, both must only have 1 value as per HTTP/2 spec"
    ))
}

/// Returns the content type of the response, or `None` if `request_type` is not a gRPC type.
fn content_type(request_type: &[u8]) -> Option<Bytes> {
    let subtype = match request_type.strip_prefix(GRPC.as_bytes())? {
        [] => &[],
        [b'+' | b';', subtype @ ..] => subtype,
        _ => return None,
    };
    if subtype.is_empty() {
        return Some(Bytes::from_static(GRPC.as_bytes()));
    }
    Some([GRPC.as_bytes(), b"+", subtype].concat().into())
}

/// Returns true if the `grpc-encoding` is gzip, and false if it is missing, empty or `identity`. Fails for any other: like
/// etcd, this server supports only gzip.
///
/// Differs from etcd: etcd also compresses the responses to such a call.
fn parse_encoding(name: Option<&[u8]>) -> Result<bool, Status> {
    match name {
        None | Some(b"" | b"identity") => Ok(false),
        Some(name) if name == gzip::NAME.as_bytes() => Ok(true),
        Some(other) => Err(no_decompressor(&String::from_utf8_lossy(other))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_types_are_taken_as_by_grpc_go() {
        let cases = [
            ("application/grpc", Some("application/grpc")),
            ("application/grpc+", Some("application/grpc")),
            ("application/grpc;", Some("application/grpc")),
            ("application/grpc+proto", Some("application/grpc+proto")),
            ("application/grpc;proto", Some("application/grpc+proto")),
            ("application/grpc+json", Some("application/grpc+json")),
            ("application/grpcd", None),
            ("application/json", None),
            ("Application/grpc", None),
            ("", None),
        ];
        for (given, expected) in cases {
            let answer = content_type(given.as_bytes());
            assert_eq!(answer.as_deref(), expected.map(str::as_bytes), "{given}");
        }
    }
}
