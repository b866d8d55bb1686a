//! Reads the state of another member, chunk by chunk, while this one is stopped.
use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use quorate_proto::{ClusterId, MemberId};
use quorate_tls::ClientTls;
use quorate_transport::{Error, PeerClient};
use quorate_wal::Identity;
use tokio::runtime::Runtime;

use super::Fault;
use super::source::{CHUNK_TIMEOUT, OPEN_TIMEOUT, REPAIR_TOPIC, Request};
use crate::config::Config;

pub(super) struct Fetcher {
    runtime: Runtime,
    client: PeerClient,
    sender: quorate_transport::Config,
}

/// The rows of one source.
pub(super) struct Rows<'a> {
    fetcher: &'a Fetcher,
    urls: &'a [String],
    transfer: u64,
    next: u64,
    chunk: Bytes,
}

impl Fetcher {
    pub(super) fn new(config: &Config, tls: &ClientTls, own: Identity) -> io::Result<Self> {
        let sender =
            quorate_transport::Config::new(MemberId(own.member_id), ClusterId(own.cluster_id));
        Ok(Self {
            runtime: tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?,
            client: PeerClient::with_tls(
                config.election_timeout(),
                config.links.local_address,
                Some(tls.clone()),
            ),
            sender: quorate_transport::Config {
                server_version: config.platform().version.server.to_owned(),
                ..sender
            },
        })
    }

    /// Asks a member for its state.
    pub(super) fn open<'a>(&'a self, urls: &'a [String], fault: Fault) -> Result<Rows<'a>, Error> {
        if fault == Fault::Damage {
            // An earlier release refuses this, and needs a majority of all voters.
            let _ = self.ask(urls, Request::Damaged(self.sender.member_id.0));
        }
        let mut response = self.ask(urls, Request::Open(self.sender.member_id.0))?;
        Ok(Rows {
            fetcher: self,
            urls,
            transfer: response
                .try_get_u64()
                .map_err(|_| Error::Malformed("number of a transfer"))?,
            next: 0,
            chunk: Bytes::new(),
        })
    }

    fn ask(&self, urls: &[String], request: Request) -> Result<Bytes, Error> {
        let timeout = match request {
            Request::Chunk { .. } | Request::Damaged(_) => CHUNK_TIMEOUT,
            _ => OPEN_TIMEOUT,
        };
        let call =
            self.client
                .exchange(urls, &self.sender, REPAIR_TOPIC, request.encode(), timeout);
        self.runtime.block_on(call)
    }
}

impl Read for Rows<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.chunk.is_empty() {
            let (transfer, number) = (self.transfer, self.next);
            let chunk = self
                .fetcher
                .ask(self.urls, Request::Chunk { transfer, number });
            (self.chunk, self.next) = (chunk.map_err(io::Error::other)?, number + 1);
        }
        (&mut self.chunk).reader().read(buf)
    }
}
