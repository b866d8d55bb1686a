//! Asks a member whether it can serve calls.

use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::Request;
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;

use crate::call_error::LEARNER;
use crate::raw_channel::RawCodec;

/// Method that needs no login and no quorum.
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

const NO_LEADER: &str = "etcdserver: no leader";

/// Use of a member to a client, from least to most.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    /// It refuses nearly all calls.
    Learner,
    /// It serves calls that need no quorum, and holds the others until it has a leader.
    Leaderless,
    /// Nothing is known against it.
    Fit,
}

/// Sends a health check that requires a leader. A member applies the same checks to it as to any call.
pub(super) async fn probe(channel: Channel) -> Fitness {
    let mut grpc = tonic::client::Grpc::new(channel);
    if grpc.ready().await.is_err() {
        // The first call gets the same error, and moves on.
        return Fitness::Fit;
    }
    let mut request = Request::new(Bytes::new());
    let yes = MetadataValue::from_static("true");
    request.metadata_mut().insert("hasleader", yes);
    let path = PathAndQuery::from_static(HEALTH_CHECK);
    match grpc.unary(request, path, RawCodec).await {
        Err(status) if status.message() == LEARNER => Fitness::Learner,
        Err(status) if status.message() == NO_LEADER => Fitness::Leaderless,
        _ => Fitness::Fit,
    }
}
