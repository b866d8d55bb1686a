//! The question to a member that serves no clients yet: what data does it have?
use std::time::Duration;

use bytes::Bytes;
use quorate_insight::doctor::Waiting;
use quorate_proto::MemberId;
use quorate_transport::{Newcomer, Transport};

use super::{HANDSHAKE_TOPIC, decode_summary};

/// Requests the lineage summary of a member, without sending one, so that the request changes nothing there. Returns `None` if the
/// member has a leader, is etcd, or does not respond within `timeout`.
///
/// # Cancel safety
///
/// Cancel safe.
pub async fn ask_waiting_member(
    transport: Transport,
    id: MemberId,
    timeout: Duration,
) -> Option<Waiting> {
    let response = transport.exchange_with_any(id, HANDSHAKE_TOPIC, Bytes::new(), timeout);
    match response.await {
        Ok(body) => {
            // Its address may lead to another member by now.
            let summary = decode_summary(&body).filter(|summary| summary.member_id == id.0)?;
            Waiting::of(&summary)
        }
        Err(error) => Newcomer::is_empty_in(&error).then_some(Waiting::EMPTY),
    }
}
