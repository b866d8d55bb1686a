//! Calls, watches and restarts whose results must be exactly those of etcd.
//!
//! Nothing else writes meanwhile, so both servers have the same revisions.

mod frames;
mod requests;
mod watchers;

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hasher as _};
use std::time::Duration;

use prost::Message;
use quorate_proto::etcdserverpb as pb;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

pub(super) use self::requests::TXN_OPS_MAX;
use self::requests::{AREAS, Area, LAST_WATCHED_KEY, LEASES, Requests};
use self::watchers::Stream;
use super::play::{CallResults, Player};
use crate::requests::{put_request, txn_request};
use crate::{Client, Failure, Outcome};

/// A revision above that of any fill. Both servers are brought to it, because one may have repeated a write.
const START_REVISION: i64 = 1_000;
const STREAMS_MAX: usize = 4;
/// Longer than any step.
const LEASE_TTL_S: i64 = 36_000;
/// Most characters of a request in the name of its call.
const NAME_CHARS_MAX: usize = 400;

/// State of the step.
struct Session<'a, 'b> {
    player: &'a mut Player<'b>,
    client: Client,
    requests: Requests,
    streams: Vec<Stream>,
    results: CallResults,
}

/// A response that can be compared between servers.
trait Comparable: Message + Default + 'static {
    /// Removes all that may differ, and returns the header.
    fn normalize(&mut self) -> &mut Option<pb::ResponseHeader>;
}

/// Takes a number of actions, which a seed draws, through the first member.
pub(super) fn run(player: &mut Player<'_>, seed: u64, actions: u64) -> Outcome<CallResults> {
    while player.put("contents", "")? < START_REVISION {}
    let mut session = Session {
        client: player.cluster.block_on(async { player.client(0) })?,
        requests: Requests::new(seed, START_REVISION),
        player,
        streams: Vec::new(),
        results: Vec::new(),
    };
    LEASES.into_iter().try_for_each(|id| session.grant(id))?;
    AREAS.into_iter().try_for_each(|area| session.fill(area))?;
    if session.player.is_plain() {
        frames::compare(&mut session)?;
    }
    session.open_stream()?;
    for _ in 0..actions {
        session.player.sleep(Duration::ZERO)?;
        session.act()?;
    }
    session.close_streams()?;
    Ok(session.results)
}

impl Session<'_, '_> {
    fn act(&mut self) -> Outcome {
        let area = self.requests.area();
        let id = self.requests.random.pick(&LEASES);
        match self.requests.random.below(100) {
            0..22 => self.draw::<_, pb::RangeResponse>("KV/Range", Requests::range),
            22..28 => self.range_stream(area),
            28..46 => self.draw::<_, pb::TxnResponse>("KV/Txn", |r| txn(r.some_puts(area, 1))),
            46..68 => self.draw::<_, pb::TxnResponse>("KV/Txn", |requests| {
                let areas = requests.random.shuffled(AREAS.to_vec());
                requests.txn(&areas)
            }),
            68..73 => self.draw::<_, pb::DeleteRangeResponse>("KV/DeleteRange", |r| r.delete(area)),
            73..78 => self.single_puts(),
            78..80 => self.fill(area),
            80..83 => {
                let request = pb::LeaseTimeToLiveRequest { id, keys: true };
                self.call::<_, pb::LeaseTimeToLiveResponse>("Lease/LeaseTimeToLive", request)
            }
            83..85 => {
                let request = pb::LeaseRevokeRequest { id };
                self.call::<_, pb::LeaseRevokeResponse>("Lease/LeaseRevoke", request)?;
                self.grant(id)
            }
            85..92 => self.open_stream(),
            92..96 => self.catch_up(),
            96..98 => self.compact(),
            98 => self.player.call(0, "Maintenance/Defragment", ()),
            _ => self.restart(),
        }
    }

    fn draw<Q: Message + Debug + 'static, A: Comparable>(
        &mut self,
        method: &str,
        request: impl FnOnce(&mut Requests) -> Q,
    ) -> Outcome {
        let request = request(&mut self.requests);
        self.call::<Q, A>(method, request)
    }

    fn call<Q: Message + Debug + 'static, A: Comparable>(
        &mut self,
        method: &str,
        request: Q,
    ) -> Outcome {
        let name = self.name(method, &request);
        let response = self
            .player
            .cluster
            .block_on(self.client.call::<Q, A>(method, request));
        self.record(name, response)
    }

    /// Reads a range in parts, whose sizes the server chooses.
    fn range_stream(&mut self, area: Area) -> Outcome {
        let request = self.requests.plain_range(area);
        let name = self.name("KV/RangeStream", &request);
        let response = self.player.cluster.block_on(async {
            let path = "/etcdserverpb.KV/RangeStream";
            let codec = ProstCodec::<_, pb::RangeStreamResponse>::default();
            let mut parts = self
                .client
                .server_stream(path, request, codec, Default::default())
                .await?;
            let mut whole = pb::RangeResponse::default();
            while let Some(part) = parts.message().await? {
                let part = part.range_response.unwrap_or_default().encode_to_vec();
                whole
                    .merge(&part[..])
                    .map_err(|error| Status::data_loss(error.to_string()))?;
            }
            Ok(whole)
        });
        self.record(name, response)
    }

    /// Returns the name of the next call. It has the text of a small request.
    fn name(&self, method: &str, request: &(impl Message + Debug)) -> String {
        let text = match request.encoded_len() {
            0..NAME_CHARS_MAX => format!("{request:?}"),
            bytes => format!("of {bytes} bytes"),
        };
        format!(
            "call {}, {method} {text:.NAME_CHARS_MAX$}",
            self.results.len()
        )
    }

    fn record(&mut self, name: String, response: Result<impl Comparable, Status>) -> Outcome {
        let content = match response {
            Ok(mut response) => {
                let header = response.normalize().take().unwrap_or_default();
                self.requests.revision = self.requests.revision.max(header.revision);
                let bytes = response.encode_to_vec();
                let mut hasher = DefaultHasher::new();
                hasher.write(&bytes);
                let size = bytes.len();
                let hash = hasher.finish();
                format!(
                    "{size} bytes with the hash {hash:x} at revision {}",
                    header.revision
                )
            }
            // These depend on the speed of the machine, and leave open whether a write was applied.
            Err(status)
                if matches!(
                    status.code(),
                    Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
                ) =>
            {
                return Err(Failure::from(status).during(&name));
            }
            Err(status) => Failure::from(status).to_string(),
        };
        self.results.push((name, Ok(content)));
        Ok(())
    }

    fn grant(&mut self, id: i64) -> Outcome {
        let request = pb::LeaseGrantRequest {
            id,
            ttl: LEASE_TTL_S,
        };
        self.call::<_, pb::LeaseGrantResponse>("Lease/LeaseGrant", request)
    }

    fn fill(&mut self, area: Area) -> Outcome {
        let each = area.keys_per_txn();
        (0..area.keys.div_ceil(each)).try_for_each(|number| {
            self.draw::<_, pb::TxnResponse>("KV/Txn", |r| txn(r.puts(area, number * each, each)))
        })
    }

    /// Puts small values, each in a revision of its own.
    fn single_puts(&mut self) -> Outcome {
        let area = self.requests.random.pick(&[AREAS[0], AREAS[1], AREAS[4]]);
        let count = self
            .requests
            .random
            .pick(&[1, 1, 5, 5, 20, 130, 300, 1_100]);
        (0..count).try_for_each(|_| self.put(area))
    }

    fn put(&mut self, area: Area) -> Outcome {
        let number = self.requests.random.below(area.keys);
        self.draw::<_, pb::PutResponse>("KV/Put", |requests| requests.put(area, number))
    }

    fn open_stream(&mut self) -> Outcome {
        if self.streams.len() == STREAMS_MAX {
            self.close_streams()?;
        }
        // A connection of its own keeps the unread events out of the way of other calls.
        let open = async { Stream::open(&self.player.client(0)?, self.requests.watchers()).await };
        self.streams.push(self.player.cluster.block_on(open)?);
        Ok(())
    }

    fn catch_up(&mut self) -> Outcome {
        let put = put_request(LAST_WATCHED_KEY, "");
        self.call::<_, pb::PutResponse>("KV/Put", put)?;
        for stream in &mut self.streams {
            self.player
                .cluster
                .block_on(stream.catch_up(self.requests.revision))?;
        }
        Ok(())
    }

    fn close_streams(&mut self) -> Outcome {
        self.catch_up()?;
        for stream in self.streams.drain(..) {
            self.results
                .extend(stream.summaries().map(|(name, events)| (name, Ok(events))));
        }
        Ok(())
    }

    fn compact(&mut self) -> Outcome {
        // Whether a compaction overtakes a watcher depends on time.
        self.catch_up()?;
        let request = pb::CompactionRequest {
            revision: self.requests.kept_revision(),
            physical: self.requests.random.one_in(2),
        };
        self.requests.compacted = request.revision;
        self.call::<_, pb::CompactionResponse>("KV/Compact", request)?;
        self.put(AREAS[4])
    }

    fn restart(&mut self) -> Outcome {
        self.close_streams()?;
        self.player.kill([0])?;
        self.player.serve(self.player.places())?;
        self.client = self
            .player
            .cluster
            .block_on(async { self.player.client(0) })?;
        Ok(())
    }
}

fn txn(success: Vec<pb::RequestOp>) -> pb::TxnRequest {
    txn_request(success)
}

macro_rules! comparable_as_is {
    ($($response:ident),*) => {$(
        impl Comparable for pb::$response {
            fn normalize(&mut self) -> &mut Option<pb::ResponseHeader> {
                &mut self.header
            }
        }
    )*};
}

comparable_as_is!(
    RangeResponse,
    PutResponse,
    DeleteRangeResponse,
    TxnResponse,
    CompactionResponse,
    LeaseGrantResponse,
    LeaseRevokeResponse
);

impl Comparable for pb::LeaseTimeToLiveResponse {
    fn normalize(&mut self) -> &mut Option<pb::ResponseHeader> {
        self.ttl = self.ttl.signum();
        self.keys.sort();
        &mut self.header
    }
}
