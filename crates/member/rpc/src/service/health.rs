//! The standard gRPC health service. Only the server as a whole has a status.
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_frontend::{Message, RequestStream, ResponseSink, Status, UnaryResponse};
use quorate_proto::grpc::health::v1::health_check_response::ServingStatus;
use quorate_proto::grpc::health::v1::{
    HealthCheckRequest, HealthCheckResponse, HealthListResponse,
};

use super::context::{Context, decode};

/// Interval at which a watched status is polled if defragmentations change it, and while the member does not serve.
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(50);

fn status_message(status: ServingStatus) -> Message {
    Message::encode(&HealthCheckResponse {
        status: status.into(),
    })
}

/// Returns `Serving`, unless the member stops, or defragments and is configured to report that. Lost files do not count: a liveness
/// probe would end the process whose open files may be the only copy.
fn status_now(context: &Context) -> ServingStatus {
    let reports_defragment = context.options.unhealthy_while_defragmenting;
    let is_unhealthy = reports_defragment && context.registry.maintenance().is_defragmenting();
    if context.is_serving() && !is_unhealthy {
        ServingStatus::Serving
    } else {
        ServingStatus::NotServing
    }
}

/// Handles `Check`. Only the empty service name, which means the whole server, is known.
pub(super) fn check(context: &Context, body: Bytes) -> UnaryResponse {
    let request = decode::<HealthCheckRequest>(body);
    UnaryResponse::Now(request.and_then(|request| match request.service.as_str() {
        "" => Ok(status_message(status_now(context))),
        _ => Err(Status::UNKNOWN_HEALTH_SERVICE),
    }))
}

/// Lists the services with a status.
///
/// Source: grpc-go v1.82.1 health/server.go `List`.
pub(super) fn list(context: &Context) -> UnaryResponse {
    let status = HealthCheckResponse {
        status: status_now(context).into(),
    };
    UnaryResponse::Now(Ok(Message::encode(&HealthListResponse {
        statuses: [(String::new(), status)].into(),
    })))
}

/// Sends the status, and sends it again whenever it changes, until the member stops or the caller leaves.
///
/// Differs from etcd: etcd reports the member as serving until the end.
pub(super) async fn watch(
    context: Rc<Context>,
    mut inbound: RequestStream,
    outbound: ResponseSink,
) -> Result<(), Status> {
    let request: HealthCheckRequest = decode(inbound.only().await?)?;
    let is_known = request.service.is_empty();
    let status = || {
        if is_known {
            status_now(&context)
        } else {
            ServingStatus::ServiceUnknown
        }
    };
    let mut sent = status();
    outbound.send(status_message(sent)).await?;
    loop {
        let current = status();
        if current != sent {
            sent = current;
            outbound.send_now(status_message(sent))?;
        }
        if !context.is_serving() {
            return Err(Status::STOPPED);
        }
        tokio::select! {
            () = context.refusal_changed() => {}
            // Defragmentations send no notification, so they must be polled for if they change the status.
            () = tokio::time::sleep(STATUS_POLL_INTERVAL), if context.options.unhealthy_while_defragmenting => {}
        }
    }
}
