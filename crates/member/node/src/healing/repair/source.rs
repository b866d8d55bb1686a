//! The side of a repair that sends its state, outside of raft. It has one transfer at a time.
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_core::{Submission, SubmitResult};
use quorate_proto::MemberId;
use quorate_proto::etcdserverpb::Member;
use quorate_transport::{RejectReason, WantedData};
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio::task::JoinSet;

use super::may_be_source;
use crate::data_dir::bootstrap::INITIAL_TERM;
use crate::peers::guard::PeerGuard;
use crate::peers::{ClusterClient, reports_of};
use crate::storage::snapshot::SnapshotEncoder;
use crate::tasks::{self, Workers};

pub(crate) const REPAIR_TOPIC: &str = "repair";
/// Time for which the hashes that a probe has compared also count for the transfer.
const CONFIRMED_FOR: Duration = Duration::from_secs(60);
/// Longest time for a chunk.
pub(crate) const CHUNK_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a stopped member counts as damaged after it has said so. A service manager starts it again within that.
const DAMAGED_FOR: Duration = Duration::from_secs(600);
const CHUNK_BYTES: u64 = 1 << 20;
const CHUNKS_AHEAD_MAX: usize = 4;
/// Time between two looks at the leader and the connections while hashes are compared.
const RECHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Time between two looks whether a chunk was taken.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Request of the member that is repaired.
///
/// **Shape** on the wire: JSON.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Request {
    /// Asks whether the member with this id would get the state. The response is empty.
    Probe(u64),
    /// Says that the member with this id has stopped with a damaged database. The response is empty.
    Damaged(u64),
    /// Begins a transfer. The response has its number: 8 bytes, big endian.
    Open(u64),
    /// Asks for the next bytes of the rows; none at their end.
    Chunk { transfer: u64, number: u64 },
}

/// The current transfer. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Transfers {
    current: Arc<Mutex<Option<Transfer>>>,
    /// Permit for a comparison of hashes, each of which reads all keys on all voters.
    comparing: Arc<Semaphore>,
    /// The member for which the last comparison has succeeded, and the time of its end.
    confirmed: Arc<parking_lot::Mutex<Option<(u64, Instant)>>>,
    /// Time at which each stopped member has last said that it is damaged.
    damaged: Arc<parking_lot::Mutex<BTreeMap<u64, Instant>>>,
}

struct Transfer {
    number: u64,
    to: u64,
    next_chunk: u64,
    chunks: mpsc::Receiver<io::Result<Bytes>>,
}

impl Default for Transfers {
    fn default() -> Self {
        Self {
            current: Arc::default(),
            comparing: Arc::new(Semaphore::new(1)),
            confirmed: Arc::default(),
            damaged: Arc::default(),
        }
    }
}

impl Transfers {
    /// Returns true while a member gets the state of this one.
    pub(crate) fn is_sending(&self) -> bool {
        let is_open = |transfer: &Transfer| !transfer.chunks.is_closed();
        self.current
            .try_lock()
            .map_or(true, |current| current.as_ref().is_some_and(is_open))
    }
}

impl Request {
    pub(crate) fn encode(self) -> Bytes {
        serde_json::to_vec(&self).unwrap_or_default().into()
    }
}

/// Serves the requests of members that repair themselves.
pub(crate) struct RepairSource {
    pub(crate) cluster: ClusterClient,
    pub(crate) encoder: SnapshotEncoder,
    pub(crate) workers: Workers,
    pub(crate) transfers: Transfers,
}

impl RepairSource {
    pub(crate) async fn handle_request(
        &self,
        guard: &PeerGuard,
        body: &[u8],
    ) -> Result<Bytes, RejectReason> {
        let response = match serde_json::from_slice(body) {
            Ok(Request::Probe(id)) => self.check_majority(id).await.map(|()| Bytes::new()),
            Ok(Request::Damaged(id)) => {
                self.note_damaged(id);
                Ok(Bytes::new())
            }
            Ok(Request::Open(id)) if !guard.is_open() && !self.is_starting(id).await => {
                Err("it cannot reach this member at its peer URLs".to_owned())
            }
            Ok(Request::Open(id)) => self.open_transfer(id).await,
            Ok(Request::Chunk { transfer, number }) => self.next_chunk(transfer, number).await,
            Err(error) => Err(error.to_string()),
        };
        response.map_err(RejectReason::Other)
    }

    /// Returns true if the process at the peer URLs of the member `id` is starting, as during a repair. That takes the place of a proof,
    /// whose key a damaged database cannot supply.
    async fn is_starting(&self, id: u64) -> bool {
        let urls = self.cluster.addresses.urls_of(MemberId(id));
        !self.cluster.starting_tokens(&urls).await.is_empty()
    }

    /// Records that the stopped member `id` has reported a damaged database, and forgets members that were removed.
    fn note_damaged(&self, id: u64) {
        let members = self.cluster.view.members();
        let mut damaged = self.transfers.damaged.lock();
        damaged.insert(id, Instant::now());
        damaged.retain(|id, _| members.iter().any(|m| m.id == *id));
    }

    /// Returns the members whose database is damaged: running members that report it now, and stopped members that have
    /// reported it within `DAMAGED_FOR`.
    async fn damaged_members(&self) -> BTreeSet<u64> {
        let ids = self.cluster.other_members().into_iter().map(|(id, _)| id);
        let reports = reports_of(&self.cluster, ids.collect()).await;
        let mut stopped = self.transfers.damaged.lock();
        let mut damaged = BTreeSet::new();
        for (MemberId(id), report) in reports {
            let is_damaged = match report {
                Some((_, condition)) => {
                    stopped.remove(&id);
                    condition.is_damaged
                }
                None => stopped
                    .get(&id)
                    .is_some_and(|reported_at| reported_at.elapsed() < DAMAGED_FOR),
            };
            if is_damaged {
                damaged.insert(id);
            }
        }
        damaged
    }

    /// Fails unless this member has applied all committed entries. A member without a leader passes if it has ever
    /// applied a leader's entry, although it may lack some. The member under repair keeps its log, and
    /// applies any later entries from there.
    async fn check_current(&self) -> Result<(), String> {
        if self.cluster.view.leader().0 == 0
            && self.cluster.live.backend().applied().term > INITIAL_TERM
        {
            return Ok(());
        }
        let read = self
            .cluster
            .local_client
            .request(|token| Submission::ReadIndex { token });
        match read.await {
            SubmitResult::ReadReady => Ok(()),
            _ => Err("it cannot reach a quorum".to_owned()),
        }
    }

    /// Checks that this member may be the source for the member `repaired`: a majority of the intact voters must have its
    /// key-value hash (see `compare_with_voters`). Fails if the leader is lost during the check, and starts over if the
    /// set of unreachable members changes while there is no leader.
    async fn check_majority(&self, repaired: u64) -> Result<(), String> {
        let view = &self.cluster.view;
        // Returns the unreachable members if there is no leader, and `None` if there is one.
        let outage = || (view.leader().0 == 0).then(|| view.condition().unreached);
        loop {
            // The comparison must not wait for a lost leader or a hung voter, so a new outage interrupts it.
            let outage_before = outage();
            let new_outage = async {
                loop {
                    let outage_now = outage();
                    if outage_now.is_some() && outage_now != outage_before {
                        break;
                    }
                    tokio::time::sleep(RECHECK_INTERVAL).await;
                }
            };
            tokio::select! {
                checked = self.compare_with_voters(repaired) => return checked,
                () = new_outage => {}
            }
            // The member under repair keeps its old file if the cluster has no leader, so it must decide again now.
            if outage_before.is_none() {
                return Err("it has lost its leader".to_owned());
            }
        }
    }

    /// Requests the key-value hashes of the other voters, until enough of them match this member's to form a majority.
    /// Damaged voters do not count toward the size of that majority, and the member `repaired` is not asked. Error
    /// texts are read by that member, so "it" in them means this one.
    async fn compare_with_voters(&self, repaired: u64) -> Result<(), String> {
        let members = self.cluster.view.members();
        let own = self.cluster.view.member_id().0;
        if self.cluster.view.is_learner()
            || repaired == own
            || !members.iter().any(|m| m.id == repaired)
        {
            return Err("it is a learner, or does not know this member".to_owned());
        }
        if self.cluster.view.condition().is_damaged {
            return Err("it is damaged too".to_owned());
        }
        let _permit = self
            .transfers
            .comparing
            .try_acquire()
            .map_err(|_| "it is busy")?;
        self.check_current().await?;
        let confirmed = self.transfers.confirmed.lock().take();
        if confirmed.is_some_and(|(id, at)| id == repaired && at.elapsed() < CONFIRMED_FOR) {
            return Ok(());
        }
        let damaged = self.damaged_members().await;
        let has_leader = self.cluster.view.leader().0 != 0;
        // Without a leader, the quorum needs the damaged member's vote, so unreachable voters do not count either.
        let absent = if !has_leader && damaged.contains(&repaired) {
            self.cluster.view.condition().unreached
        } else {
            Vec::new()
        };
        let is_counted = |m: &&Member| {
            !m.is_learner && !damaged.contains(&m.id) && !absent.contains(&MemberId(m.id))
        };
        let voters = Vec::from_iter(members.iter().filter(is_counted));
        // For the revision of a compaction, members return the hash from before it. Revision 0 requests the current
        // hash.
        let reader = self.cluster.live.reader();
        let newest = reader.current_revision();
        let is_compacted = newest == reader.compact_revision();
        let revision = if is_compacted { 0 } else { newest };
        tracing::info!("remote-peer-id" = %MemberId(repaired), revision, "comparing hashes before a repair");
        // All members begin at once. A compaction between their passes would leave nothing to compare.
        let mut requests = JoinSet::new();
        for voter in voters.iter().filter(|m| m.id != own && m.id != repaired) {
            let cluster = self.cluster.clone();
            let id = MemberId(voter.id);
            requests.spawn(async move { cluster.hash_of(id, revision).await });
        }
        let hash = self.cluster.own_hash(revision).await;
        let hash = hash.ok_or("it cannot read its own keys")?;
        let own_hash = (hash.compact_revision, hash.hash);
        let mut other_hashes = Vec::new();
        while !may_be_source(&own_hash, &other_hashes, voters.len()) {
            let response = requests
                .join_next()
                .await
                .ok_or("no majority has confirmed its hash")?;
            if let Ok(Ok(other)) = response {
                other_hashes.push((other.compact_revision, other.hash));
            }
        }
        *self.transfers.confirmed.lock() = Some((repaired, Instant::now()));
        Ok(())
    }

    /// Starts a job that queues this member's rows for the member `to`, and returns the number of the new transfer. It
    /// replaces an earlier transfer to the same member. Fails if no majority confirms this member's state, or if
    /// another member is being repaired.
    async fn open_transfer(&self, to: u64) -> Result<Bytes, String> {
        self.check_majority(to).await?;
        let mut current = self.transfers.current.lock().await;
        if current
            .as_ref()
            .is_some_and(|other| other.to != to && !other.chunks.is_closed())
        {
            return Err("it is repairing another member".to_owned());
        }
        let txn = self
            .cluster
            .live
            .backend()
            .read()
            .map_err(|error| error.to_string())?;
        tracing::warn!("remote-peer-id" = %MemberId(to), index = txn.applied().index, "sending the state to a member under repair");
        let open = self.encoder.opener(txn);
        let (sender, chunks) = mpsc::channel(CHUNKS_AHEAD_MAX);
        let view = self.cluster.view.clone();
        let send = move || {
            let is_stopping = || view.is_stopping();
            let sent = open(WantedData::Rows)
                .and_then(|rows| send_chunks(rows.body, &sender, is_stopping));
            // Even if the error does not fit into the channel, the receiver notices that the rows are incomplete.
            if let Err(error) = sent {
                let _ = sender.try_send(Err(error));
            }
        };
        self.workers
            .spawn_job(tasks::REPAIR, send)
            .map_err(|error| error.to_string())?;
        // Only the member that has opened the transfer can ask for its chunks.
        let number = getrandom::u64().map_err(|error| error.to_string())?;
        *current = Some(Transfer {
            number,
            to,
            next_chunk: 0,
            chunks,
        });
        Ok(Bytes::copy_from_slice(&number.to_be_bytes()))
    }

    /// Returns the chunk `number` of a transfer, which must be the next one. It is empty at the end of the rows.
    async fn next_chunk(&self, transfer: u64, number: u64) -> Result<Bytes, String> {
        let mut current = self.transfers.current.lock().await;
        let current = current
            .as_mut()
            .filter(|open| open.number == transfer && open.next_chunk == number);
        let current = current.ok_or("the transfer has ended")?;
        current.next_chunk += 1;
        let chunk = current.chunks.recv().await.unwrap_or(Ok(Bytes::new()));
        chunk.map_err(|error| error.to_string())
    }
}

/// Queues the rows in chunks. Gives up if the member stops, or if the queue stays full for `CHUNK_TIMEOUT`, because the
/// rows' read transaction keeps the database from reusing pages.
fn send_chunks(
    mut rows: impl Read,
    sender: &mpsc::Sender<io::Result<Bytes>>,
    is_stopping: impl Fn() -> bool,
) -> io::Result<()> {
    loop {
        let mut chunk = Vec::new();
        if rows.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk)? == 0 {
            return Ok(());
        }
        let deadline = Instant::now() + CHUNK_TIMEOUT;
        while sender.capacity() == 0
            && !sender.is_closed()
            && !is_stopping()
            && Instant::now() < deadline
        {
            std::thread::sleep(POLL_INTERVAL);
        }
        sender
            .try_send(Ok(chunk.into()))
            .map_err(|_| io::Error::other("the transfer was aborted"))?;
    }
}
