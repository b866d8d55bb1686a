//! Tells a peer whose process has ended from one whose connections were only reset or blocked.
use std::io::ErrorKind;

use crate::Error;
use crate::peer_state::PeerState;
use crate::shared::Shared;

/// Returns true if an attempt to connect has found that nobody listens.
pub(super) fn is_refusal<T>(attempt: &Result<T, Error>) -> bool {
    matches!(attempt, Err(Error::Io(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Reports to the receiver that the process of a peer has ended. Call it after the peer has refused a connection.
/// Reports nothing if the peer still reads a stream of this member, or if another of its URLs does not refuse.
pub(super) async fn report_if_gone(shared: &Shared, peer: &PeerState) {
    let status = shared.peers.read().get(&peer.id).map(|peer| peer.status());
    let Some(status) = status else { return };
    if status.streams_open > 0 {
        return;
    }
    // If the peer has only one URL, that has just refused, and needs no second attempt.
    let urls = peer.picker.all();
    if urls.len() > 1 {
        for url in &urls {
            if !is_refusal(&shared.pool.dial(url).await) {
                return;
            }
        }
    }
    peer.receiver.gone(peer.id);
}
