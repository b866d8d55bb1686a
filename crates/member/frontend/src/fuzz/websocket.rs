//! Fuzz target for the frames of a websocket.
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::FutureExt as _;
use quorate_random::SplitMix64;
use tokio::io::AsyncWriteExt as _;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::split;
use crate::gateway::{RequestBody, SharedIo, WebSocket};
use crate::options::Options;
use crate::request_budget::{RequestBudget, RequestQuota};

/// Most frames of a client.
const FRAMES_MAX: usize = 8;

/// Checks that a call gets exactly the text of valid frames, and that damaged frames give the same requests and the
/// same end however they are split.
///
/// # Panics
///
/// If that is not so.
pub fn websocket(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let (mut wire, text) = valid_frames(&mut random);
    assert_eq!(receive(&[&wire]), (text, None), "valid frames are misread");
    for _ in 0..=random.index(3) {
        let at = random.index(wire.len());
        wire[at] = [random.byte(), 0x88, 0xfe, 0xff][random.index(4)];
    }
    let pieces = split(&mut random, &wire);
    assert_eq!(
        receive(&pieces),
        receive(&[&wire]),
        "the result depends on the pieces"
    );
}

/// Returns frames of messages and pings, and the text of the messages.
fn valid_frames(random: &mut SplitMix64) -> (Vec<u8>, Vec<u8>) {
    let mut wire = Vec::new();
    let mut text = Vec::new();
    let mut is_begun = false;
    for left in (0..=random.index(FRAMES_MAX)).rev() {
        let payload: Vec<u8> = random.bytes(20).iter().map(|byte| byte & 0x7f).collect();
        if left > 0 && random.one_in(4) {
            wire.push(0x89);
        } else {
            let kind = if is_begun { 0 } else { *random.pick(&[1, 2]) };
            is_begun = left > 0 && random.one_in(3);
            wire.push(kind | if is_begun { 0 } else { 0x80 });
            text.extend(&payload);
        }
        let mask = [(); 4].map(|()| random.byte());
        wire.push(0x80 | u8::try_from(payload.len()).unwrap_or(0));
        wire.extend(mask);
        wire.extend(
            payload
                .iter()
                .zip(mask.iter().cycle())
                .map(|(byte, mask)| byte ^ mask),
        );
    }
    (wire, text)
}

/// Feeds `pieces` to a websocket, one after the other. Returns the request body that its call gets, and the close code
/// if the server has closed the websocket.
fn receive(pieces: &[&[u8]]) -> (Vec<u8>, Option<CloseCode>) {
    let (mut client, server) = tokio::io::duplex(4096);
    // The websocket has timers, which never run here.
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let runtime = runtime.expect("a runtime without I/O needs nothing from the system");
    let _entered = runtime.enter();
    let budget = Arc::new(RequestBudget::new(1 << 30));
    let quota = RequestQuota::new(budget, ([127, 0, 0, 1], 0).into(), Arc::default());
    let options = Options::default();
    let socket = WebSocket::new(SharedIo::new(server), Vec::new(), &options, quota);
    let socket = socket.now_or_never().expect("nothing is read yet");
    let mut text = Vec::new();
    let mut end = None;
    {
        let mut run = pin!(socket.run(async |mut body: RequestBody| {
            while let Some(Ok(data)) = poll_fn(|cx| body.poll_data(cx)).await {
                text.extend(data);
            }
            std::future::pending().await
        }));
        let mut cx = Context::from_waker(Waker::noop());
        'pieces: for piece in pieces {
            let written = client.write_all(piece).now_or_never();
            assert!(matches!(written, Some(Ok(()))), "the pipe has room");
            // Each poll passes one message on. An empty frame has six bytes.
            for _ in 0..piece.len() / 6 + 2 {
                if let Poll::Ready(code) = run.as_mut().poll(&mut cx) {
                    end = Some(code);
                    break 'pieces;
                }
            }
        }
    }
    (text, end)
}

#[cfg(test)]
mod tests {
    #[test]
    fn fuzz_target_passes_its_first_seeds() {
        (0..500).for_each(super::websocket);
    }
}
