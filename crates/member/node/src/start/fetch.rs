//! Reads the state of another member, chunk by chunk, while this one is stopped.
use std::io::{self, Read};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use quorate_proto::{ClusterId, MemberId};
use quorate_transport::{Error, PeerClient};
use quorate_wal::Identity;
use tokio::time::sleep;

use crate::data_dir::Fault;
use crate::healing::repair::source::{CHUNK_TIMEOUT, REPAIR_TOPIC, Request};
use crate::peers::hashes::UNLIMITED;
use crate::start::Asker;

/// Time between two questions whether a source that compares hashes is still there.
const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Time between two looks whether the process must stop.
const STOP_INTERVAL: Duration = Duration::from_millis(100);

/// The rows of one source.
pub(super) struct Rows<'a> {
    asker: &'a Asker<'a>,
    client: PeerClient,
    sender: quorate_transport::Config,
    urls: &'a [String],
    /// Returns false once the process must stop.
    goes_on: &'a mut dyn FnMut() -> bool,
    transfer: u64,
    next: u64,
    chunk: Bytes,
}

impl<'a> Rows<'a> {
    /// Asks the member at `urls` to begin a transfer of its state to this member, whose ids are `own`.
    pub(super) fn open(
        asker: &'a Asker<'a>,
        own: Identity,
        urls: &'a [String],
        fault: Fault,
        goes_on: &'a mut dyn FnMut() -> bool,
    ) -> Result<Self, Error> {
        let mut rows = Self {
            asker,
            client: asker.client(),
            sender: asker.sender(MemberId(own.member_id), ClusterId(own.cluster_id)),
            urls,
            goes_on,
            transfer: 0,
            next: 0,
            chunk: Bytes::new(),
        };
        if fault == Fault::Damage {
            // Reporting the damage lets the source leave this member out of the majority that must confirm its state.
            // If the request fails, the source needs a majority of all voters.
            let _ = rows.ask(Request::Damaged(own.member_id));
        }
        let transfer = rows.ask(Request::Open(own.member_id))?.try_get_u64();
        rows.transfer = transfer.map_err(|_| Error::Malformed("number of a transfer"))?;
        Ok(rows)
    }

    /// Sends a request to the source, and blocks until it responds. Before it opens a transfer, the source may compare its hash with
    /// the other voters. That may take as long as it responds to other requests.
    fn ask(&mut self, request: Request) -> Result<Bytes, Error> {
        let timeout = match request {
            Request::Chunk { .. } | Request::Damaged(_) => CHUNK_TIMEOUT,
            Request::Probe(_) | Request::Open(_) => UNLIMITED,
        };
        let body = request.encode();
        let call = self
            .client
            .exchange(self.urls, &self.sender, REPAIR_TOPIC, body, None, timeout);
        let silence = async {
            loop {
                sleep(PROBE_INTERVAL).await;
                if let Err(error) = self.client.members(self.urls, CHUNK_TIMEOUT).await {
                    return error;
                }
            }
        };
        let stop = async {
            while (self.goes_on)() {
                sleep(STOP_INTERVAL).await;
            }
        };
        self.asker.block_on(async {
            tokio::select! {
                biased;
                () = stop => Err(Error::TimedOut("this member is stopping")),
                response = call => response,
                error = silence => Err(error),
            }
        })
    }
}

impl Read for Rows<'_> {
    /// Reads from the current chunk, and fetches the next one when that is used up. An empty chunk ends the rows.
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            let transfer = self.transfer;
            let number = self.next;
            let chunk = self.ask(Request::Chunk { transfer, number });
            self.chunk = chunk.map_err(io::Error::other)?;
            self.next = number + 1;
        }
        (&mut self.chunk).reader().read(buf)
    }
}
