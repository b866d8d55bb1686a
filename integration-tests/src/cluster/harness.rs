//! Cluster of several processes, with the links between them and the operations of an administrator.

use std::fmt::Write as _;
use std::future::Future;
use std::path::Path;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use prost::Message;
use quorate_proto::etcdserverpb::{
    DefragmentRequest, DefragmentResponse, HashKvRequest, HashKvResponse, Member as Listed,
    MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse,
    MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
    MoveLeaderRequest, MoveLeaderResponse, RangeResponse, SnapshotRequest, SnapshotResponse,
    StatusRequest, StatusResponse,
};
use rustix::process::Signal;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use tonic_prost::ProstCodec;

use super::disk::Stall;
use super::endpoint::{ClientSetup, MemberEndpoint};
use super::member::{DiskKind, Member};
use super::proxy::{Network, Place};
use crate::binary::Binary;
use crate::checker::Hash;
use crate::client::Client;
use crate::failure::{Failure, Outcome};
use crate::ports::free_port;
use crate::requests::range_request;
use crate::runtime::runtime;

/// Time limit of a request to a member.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit of background requests.
const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit of a membership change. Members reject changes while the cluster is not complete.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit until the cluster has a leader, or until all members have the same revision.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit until a removed member stops by itself.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Time limit of a repeated read, and the pause before the next one.
const READ_TIMEOUT: Duration = Duration::from_millis(500);
const READ_PAUSE: Duration = Duration::from_millis(10);
/// Pause between two attempts.
const RETRY: Duration = Duration::from_millis(50);

/// Configuration of a cluster.
#[derive(Debug, Clone)]
pub struct ClusterSetup {
    /// Programs of the members, in rotation.
    pub binaries: Vec<Binary>,
    /// Number of initial members.
    pub members: usize,
    /// Disks of the members.
    pub disk: DiskKind,
    /// Additional arguments for all members.
    pub args: Vec<String>,
    /// Seed of the random effects on links.
    pub seed: u64,
    /// True if the members connect directly, without a proxy. Their links cannot be changed then.
    pub is_direct: bool,
}

impl ClusterSetup {
    /// Returns the configuration of three members with ordinary disks.
    #[must_use]
    pub fn three_members(binaries: Vec<Binary>, args: &[&str]) -> ClusterSetup {
        ClusterSetup {
            binaries,
            members: 3,
            disk: DiskKind::Plain,
            args: args.iter().map(|&arg| arg.to_owned()).collect(),
            seed: 1,
            is_direct: false,
        }
    }

    /// Returns the settings of [`ClusterSetup::three_members`] for a cluster of one.
    #[must_use]
    pub fn one_member(binary: &Binary, args: &[&str]) -> ClusterSetup {
        ClusterSetup {
            members: 1,
            ..ClusterSetup::three_members(vec![binary.clone()], args)
        }
    }
}

/// Recovery time of a cluster.
#[derive(Debug, Clone, Copy, Default)]
pub struct RecoveryTime {
    /// Time until the first member answered a linearizable read.
    pub first: Duration,
    /// Time until every running member had answered one.
    pub all: Duration,
}

/// Cluster on this machine.
#[derive(Debug)]
pub struct Cluster {
    setup: ClusterSetup,
    members: Vec<Member>,
    ids: Vec<u64>,
    endpoints: Arc<Vec<MemberEndpoint>>,
    network: Network,
    runtime: Runtime,
    names: usize,
    defragmented: Arc<AtomicU64>,
    // The last field, so that the directory is removed when no process uses it any more.
    dir: TempDir,
}

impl Cluster {
    /// Starts a cluster and waits until every member serves. It has one place more than members, for a member that joins later.
    ///
    /// # Errors
    /// A member does not start. The text contains the end of its log.
    pub fn start(setup: &ClusterSetup) -> Outcome<Cluster> {
        let mut cluster = Cluster::new(setup, &ClientSetup::default())?;
        cluster.found()?;
        Ok(cluster)
    }

    /// Creates the members of a cluster without starting them.
    pub(super) fn new(setup: &ClusterSetup, clients: &ClientSetup) -> Outcome<Cluster> {
        let dir = tempfile::Builder::new().prefix("quorate-it-").tempdir()?;
        let runtime = runtime()?;
        let mut cluster = Cluster {
            setup: setup.clone(),
            members: Vec::new(),
            ids: vec![0; setup.members + 1],
            endpoints: Arc::default(),
            network: Network::new(setup.seed)?,
            runtime,
            names: 0,
            defragmented: Arc::default(),
            dir,
        };
        for place in 0..=setup.members {
            let mut member = cluster.new_member(place)?;
            member.client_tls.clone_from(&clients.tls);
            let proxy_port = member.proxy_port;
            let peer = member.peer_port;
            if proxy_port != peer {
                cluster.network.open_listener(place, proxy_port, peer)?;
            }
            cluster.members.push(member);
        }
        let endpoint = |member: &Member| MemberEndpoint::new(member.endpoint(), clients);
        let endpoints = cluster.members.iter().map(endpoint);
        cluster.endpoints = Arc::new(endpoints.collect::<Outcome<_>>()?);
        Ok(cluster)
    }

    /// Starts the initial members, and waits until each serves.
    pub(super) fn found(&mut self) -> Outcome {
        let initial = self.initial_cluster(0..self.setup.members);
        for place in 0..self.setup.members {
            self.members[place].initial_cluster.clone_from(&initial);
            self.spawn(place)?;
        }
        (0..self.setup.members).try_for_each(|place| self.wait_ready(place))
    }

    /// Returns the value of `--initial-cluster` that names the members at these places.
    pub(super) fn initial_cluster(&self, places: impl IntoIterator<Item = Place>) -> String {
        let pair = |member: &Member| format!("{}={}", member.name, member.peer_url());
        let pairs = places.into_iter().map(|place| pair(&self.members[place]));
        Vec::from_iter(pairs).join(",")
    }

    /// Returns the places of the listed members.
    pub(super) fn places_of(&self, listed: &[Listed]) -> Vec<Place> {
        let is_listed = |place: &Place| {
            let url = self.members[*place].peer_url();
            listed.iter().any(|member| member.peer_ur_ls.contains(&url))
        };
        (0..self.members.len()).filter(is_listed).collect()
    }

    fn new_member(&mut self, place: Place) -> Outcome<Member> {
        let name = format!("m{}", self.names);
        self.names += 1;
        let binary = &self.setup.binaries[place % self.setup.binaries.len()];
        let client = free_port();
        let peer = free_port();
        let proxy_port = if self.setup.is_direct {
            peer
        } else {
            free_port()
        };
        let ports = [client, peer, proxy_port];
        let dir = self.dir.path().join(format!("place-{place}"));
        let mut member = Member::new(name, binary.clone(), ports, dir, self.setup.disk)?;
        member.args.clone_from(&self.setup.args);
        Ok(member)
    }

    /// Returns the information for clients, by place.
    #[must_use]
    pub fn endpoints(&self) -> Arc<Vec<MemberEndpoint>> {
        Arc::clone(&self.endpoints)
    }

    /// Returns the links between the members.
    #[must_use]
    pub fn network(&self) -> &Network {
        &self.network
    }

    /// Returns the member at a place.
    #[must_use]
    pub fn member(&self, place: Place) -> &Member {
        &self.members[place]
    }

    /// Returns the member at a place, for a change of its settings.
    pub(super) fn member_mut(&mut self, place: Place) -> &mut Member {
        &mut self.members[place]
    }

    /// Returns the programs of the configuration.
    #[must_use]
    pub fn binaries(&self) -> &[Binary] {
        &self.setup.binaries
    }

    /// Returns the temporary directory. It has a directory for each place.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the places that have a member.
    #[must_use]
    pub fn places(&self) -> Vec<Place> {
        let in_use = |place: &Place| self.endpoints[*place].is_in_use();
        (0..self.members.len()).filter(in_use).collect()
    }

    /// Returns the places whose member runs and is not paused.
    #[must_use]
    pub fn running(&self) -> Vec<Place> {
        let runs =
            |place: &Place| self.members[*place].is_running() && !self.members[*place].is_paused();
        self.places().into_iter().filter(runs).collect()
    }

    /// Returns a place without a member.
    #[must_use]
    pub fn spare(&self) -> Option<Place> {
        (0..self.members.len()).find(|place| !self.endpoints[*place].is_in_use())
    }

    fn spawn(&mut self, place: Place) -> Outcome {
        self.members[place].spawn()?;
        self.network.set_process(place, self.members[place].pid());
        self.endpoints[place].set_in_use(true);
        self.advance_epoch(place);
        Ok(())
    }

    /// Records the start or stop of a process.
    fn advance_epoch(&self, place: Place) {
        self.endpoints[place].advance_epoch();
    }

    fn wait_ready(&mut self, place: Place) -> Outcome {
        self.members[place].wait_ready()?;
        self.read_member_id(place)
    }

    fn read_member_id(&mut self, place: Place) -> Outcome {
        if self.ids[place] != 0 {
            return Ok(());
        }
        let status = self.retry(SETTLE_TIMEOUT, |cluster| {
            cluster.status(place).map_err(Failure::from)
        })?;
        self.ids[place] = status.header.unwrap_or_default().member_id;
        Ok(())
    }

    /// Starts a stopped member without waiting until it serves.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn begin_start(&mut self, place: Place) -> Outcome {
        self.spawn(place)
    }

    /// Waits until a member serves.
    ///
    /// # Errors
    /// It does not serve in time.
    pub fn end_start(&mut self, place: Place) -> Outcome {
        self.wait_ready(place)
    }

    /// Kills a member.
    ///
    /// # Errors
    /// It had already stopped by itself.
    pub fn kill(&mut self, place: Place) -> Outcome {
        self.members[place].kill()?;
        self.advance_epoch(place);
        Ok(())
    }

    /// Sends SIGTERM to a member.
    ///
    /// # Errors
    /// It is not running.
    pub fn begin_stop(&mut self, place: Place) -> Outcome {
        self.members[place].signal(Signal::TERM)
    }

    /// Waits until a stopping member has ended, and returns its exit status.
    ///
    /// # Errors
    /// It does not end in time.
    pub fn end_stop(&mut self, place: Place) -> Outcome<ExitStatus> {
        let ended = self.members[place].wait_end()?;
        self.advance_epoch(place);
        Ok(ended)
    }

    /// Starts a stopped member once with additional arguments, and waits until it serves.
    ///
    /// # Errors
    /// It does not start.
    pub fn start_with(&mut self, place: Place, args: &[&str]) -> Outcome {
        let usual = self.members[place].args.clone();
        let more = args.iter().map(|&arg| arg.to_owned());
        self.members[place].args.extend(more);
        let started = self.spawn(place).and_then(|()| self.wait_ready(place));
        self.members[place].args = usual;
        started
    }

    /// Marks the place of a stopped member as unused, without removing the member from the cluster.
    pub fn mark_unused(&self, place: Place) {
        self.endpoints[place].set_in_use(false);
    }

    /// Opens another peer port for a member and returns its URL. The member uses it from its next start on.
    ///
    /// # Errors
    /// The port is in use.
    pub fn move_peer_address(&mut self, place: Place) -> Outcome<String> {
        let old = self.members[place].peer_url();
        let new = free_port();
        self.members[place].proxy_port = new;
        self.network
            .open_listener(place, new, self.members[place].peer_port)?;
        let url = self.members[place].peer_url();
        let initial = self.members[place].initial_cluster.replace(&old, &url);
        self.members[place].initial_cluster = initial;
        Ok(url)
    }

    /// Records the id of a member, which a restore may have changed.
    pub(super) fn set_id(&mut self, place: Place, id: u64) {
        self.ids[place] = id;
    }

    /// Returns the id of the member at a place.
    #[must_use]
    pub fn id(&self, place: Place) -> u64 {
        self.ids[place]
    }

    /// Returns true if the process of a member has ended by itself. The member then counts as stopped.
    ///
    /// # Errors
    /// The system does not return the state of the process.
    pub fn has_ended(&mut self, place: Place) -> Outcome<bool> {
        let ended = self.members[place].poll()?.is_some();
        if ended {
            self.advance_epoch(place);
        }
        Ok(ended)
    }

    /// Pauses the process of a member, or resumes it.
    ///
    /// # Errors
    /// It is not running.
    pub fn pause(&mut self, place: Place, is_paused: bool) -> Outcome {
        let signal = if is_paused {
            Signal::STOP
        } else {
            Signal::CONT
        };
        self.members[place].signal(signal)
    }

    /// Fills the disk of a member, or frees the space again.
    ///
    /// # Errors
    /// The member has no small disk.
    pub fn fill_disk(&self, place: Place, is_full: bool) -> Outcome {
        self.members[place].fill_disk(is_full)
    }

    /// Changes the effect on the syncs of a member.
    ///
    /// # Errors
    /// The member has no slow disk.
    pub fn stall_disk(&self, place: Place, stall: Stall) -> Outcome {
        self.members[place].stall_disk(stall)
    }

    /// Returns the processor time that all members have used so far.
    ///
    /// # Errors
    /// A member is not running.
    pub fn cpu(&self) -> Outcome<Duration> {
        let places = self.places();
        let times = places.iter().map(|place| self.members[*place].cpu());
        times.sum()
    }

    /// Sends a request to a member.
    ///
    /// # Errors
    /// The status of the member, or that it did not respond in time.
    pub fn call<Q, A>(&self, place: Place, method: &str, request: Q) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        self.call_as(place, None, method, request)
    }

    /// Sends a request to a member with the token of a user.
    ///
    /// # Errors
    /// The status of the member, or that it did not respond in time.
    pub fn call_as<Q, A>(
        &self,
        place: Place,
        token: Option<&str>,
        method: &str,
        request: Q,
    ) -> Result<A, Status>
    where
        Q: Message + 'static,
        A: Message + Default + 'static,
    {
        let mut metadata = MetadataMap::new();
        if let Some(token) = token {
            let token = token.parse().map_err(|_| Status::internal("no token"))?;
            metadata.insert("token", token);
        }
        let path = format!("/etcdserverpb.{method}");
        self.block_on(async {
            let client = self.endpoints[place].direct_client();
            let client = client.map_err(|e| Status::internal(e.to_string()))?;
            let codec = ProstCodec::<Q, A>::default();
            let answer = client.unary(&path, request, codec, metadata);
            let late = |_| Status::deadline_exceeded("no answer in time");
            tokio::time::timeout(CALL_TIMEOUT, answer)
                .await
                .map_err(late)?
        })
    }

    pub(super) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Sends a request to each running member until one succeeds. Skips the member `not`.
    pub(super) fn call_any<Q, A>(
        &self,
        not: Option<Place>,
        method: &str,
        request: &Q,
    ) -> Result<A, Status>
    where
        Q: Message + Clone + 'static,
        A: Message + Default + 'static,
    {
        let mut last = Status::unavailable("no member runs");
        for place in self.running() {
            if Some(place) == not {
                continue;
            }
            match self.call(place, method, request.clone()) {
                Err(status) => last = status,
                done => return done,
            }
        }
        Err(last)
    }

    fn retry<T>(
        &self,
        limit: Duration,
        mut step: impl FnMut(&Cluster) -> Outcome<T>,
    ) -> Outcome<T> {
        crate::polling::retry(limit, || step(self))
    }

    /// Repeats a linearizable read on every running member until it succeeds, and returns the times.
    ///
    /// # Errors
    /// A member does not respond in time.
    pub fn time_to_serve(&self, limit: Duration) -> Outcome<RecoveryTime> {
        let begun = Instant::now();
        let endpoints = self.running();
        let endpoints = endpoints
            .iter()
            .map(|place| &self.endpoints[*place].endpoint);
        let times = self.block_on(async {
            let mut reads = JoinSet::new();
            for client in endpoints.filter_map(|endpoint| Client::lazy(endpoint).ok()) {
                reads.spawn(async move { first_read(&client, begun, limit).await });
            }
            reads.join_all().await
        });
        let times: Option<Vec<Duration>> = times.into_iter().collect();
        let times = times.ok_or_else(|| {
            let text = format!("a member answers no read for {} s", limit.as_secs());
            Failure::new(text)
        })?;
        Ok(RecoveryTime {
            first: times.iter().min().copied().unwrap_or_default(),
            all: times.iter().max().copied().unwrap_or_default(),
        })
    }

    /// Returns the status of a member.
    ///
    /// # Errors
    /// It does not respond.
    pub fn status(&self, place: Place) -> Result<StatusResponse, Status> {
        self.call(place, "Maintenance/Status", StatusRequest::default())
    }

    /// Returns the member that reports itself as the leader, in the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<Place> {
        let led = self.running().into_iter().filter_map(|place| {
            let status = self.status(place).ok()?;
            let own = status.header?.member_id;
            (status.leader == own).then_some((status.raft_term, place))
        });
        led.max().map(|(_, place)| place)
    }

    /// Waits until there is a leader.
    ///
    /// # Errors
    /// There is none in time.
    pub fn wait_leader(&self) -> Outcome<Place> {
        self.retry(SETTLE_TIMEOUT, |cluster| {
            cluster
                .leader()
                .ok_or_else(|| Failure::new("the cluster has no leader"))
        })
    }

    /// Asks the leader to transfer the leadership to another member.
    ///
    /// # Errors
    /// It rejects the request or does not respond.
    pub fn move_leader(&self, from: Place, to: Place) -> Result<(), Status> {
        let request = MoveLeaderRequest {
            target_id: self.ids[to],
        };
        let _: MoveLeaderResponse = self.call(from, "Maintenance/MoveLeader", request)?;
        Ok(())
    }

    /// Defragments a member on a background thread.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn begin_defragment(&self, place: Place) -> Outcome<JoinHandle<()>> {
        let done = Arc::clone(&self.defragmented);
        self.spawn_call(place, |client| async move {
            let answer: Result<DefragmentResponse, Status> = client
                .call("Maintenance/Defragment", DefragmentRequest {})
                .await;
            // This fails if the member is killed or installs a snapshot.
            if answer.is_ok() {
                done.fetch_add(1, Ordering::Relaxed);
            }
        })
    }

    /// Returns the number of successful defragmentations.
    pub fn defragmented(&self) -> u64 {
        self.defragmented.load(Ordering::Relaxed)
    }

    /// Reads a backup of a member on a background thread and discards it.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn begin_backup(&self, place: Place) -> Outcome<JoinHandle<()>> {
        self.spawn_call(place, |client| async move {
            let codec = ProstCodec::<SnapshotRequest, SnapshotResponse>::default();
            let path = "/etcdserverpb.Maintenance/Snapshot";
            let parts = client.server_stream(path, SnapshotRequest {}, codec, MetadataMap::new());
            if let Ok(mut parts) = parts.await {
                while let Ok(Some(_)) = parts.message().await {}
            }
        })
    }

    fn spawn_call<F>(
        &self,
        place: Place,
        call: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Outcome<JoinHandle<()>>
    where
        F: Future<Output = ()>,
    {
        let endpoints = self.endpoints();
        let runtime = runtime()?;
        Ok(thread::Builder::new().spawn(move || {
            runtime.block_on(async {
                if let Ok(client) = endpoints[place].direct_client() {
                    // The member may be killed or paused in the meantime.
                    let _ = tokio::time::timeout(BACKGROUND_TIMEOUT, call(client)).await;
                }
            });
        })?)
    }

    /// Returns the list of members.
    ///
    /// # Errors
    /// No member responds.
    pub fn list(&self) -> Outcome<Vec<Listed>> {
        let request = MemberListRequest { linearizable: true };
        let listed: MemberListResponse = self.call_any(None, "Cluster/MemberList", &request)?;
        Ok(listed.members)
    }

    /// Removes a member from the cluster. If it runs, waits until it stops by itself.
    ///
    /// # Errors
    /// The cluster does not remove it, or it does not stop.
    pub fn remove(&mut self, place: Place) -> Outcome {
        let id = self.ids[place];
        self.retry(CHANGE_TIMEOUT, |cluster| {
            if cluster.list()?.iter().all(|member| member.id != id) {
                return Ok(());
            }
            let request = MemberRemoveRequest { id };
            let done: Result<MemberRemoveResponse, Status> =
                cluster.call_any(Some(place), "Cluster/MemberRemove", &request);
            // An earlier attempt without a response may have removed it.
            match done {
                Err(status) if status.code() != Code::NotFound => Err(status.into()),
                _ => Ok(()),
            }
        })?;
        let deadline = Instant::now() + LEAVE_TIMEOUT;
        while self.members[place].is_running() && !self.has_ended(place)? {
            if Instant::now() > deadline {
                return Err(self.members[place].failure("was removed and does not end"));
            }
            thread::sleep(RETRY);
        }
        self.endpoints[place].set_in_use(false);
        Ok(())
    }

    /// Adds a new member without data at a place, starts it and waits until it serves. A learner may not report that before it
    /// has caught up.
    ///
    /// # Errors
    /// The cluster does not accept it, or it does not start.
    pub fn add(&mut self, place: Place, binary: Option<&Binary>, is_learner: bool) -> Outcome {
        let name = format!("m{}", self.names);
        self.names += 1;
        let member = &mut self.members[place];
        member.wipe()?;
        member.name = name;
        member.is_joining = true;
        if let Some(binary) = binary {
            member.binary = binary.clone();
        }
        let url = member.peer_url();
        let listed = self.retry(CHANGE_TIMEOUT, |cluster| {
            let listed = cluster.list()?;
            if listed.iter().any(|m| m.peer_ur_ls.contains(&url)) {
                return Ok(listed);
            }
            let request = MemberAddRequest {
                peer_ur_ls: vec![url.clone()],
                is_learner,
            };
            let added: MemberAddResponse =
                cluster.call_any(Some(place), "Cluster/MemberAdd", &request)?;
            Ok(added.members)
        })?;
        self.members[place].initial_cluster = self.initial_cluster(self.places_of(&listed));
        let id = listed.iter().find(|m| m.peer_ur_ls.contains(&url));
        self.ids[place] = id.map_or(0, |member| member.id);
        self.spawn(place)?;
        self.wait_ready(place)
    }

    /// Promotes a learner. The cluster rejects this until the learner has caught up.
    ///
    /// # Errors
    /// The cluster rejects it for too long.
    pub fn promote(&self, place: Place) -> Outcome {
        let id = self.ids[place];
        self.retry(CHANGE_TIMEOUT, |cluster| {
            let listed = cluster.list()?;
            if listed.iter().any(|m| m.id == id && !m.is_learner) {
                return Ok(());
            }
            let request = MemberPromoteRequest { id };
            let _: MemberPromoteResponse =
                cluster.call_any(None, "Cluster/MemberPromote", &request)?;
            Ok(())
        })
    }

    /// Waits until a member with `--rejoin` serves as a voter under a new id.
    ///
    /// # Errors
    /// It does not do so in time.
    pub fn wait_rejoined(&mut self, place: Place) -> Outcome {
        let url = self.members[place].peer_url();
        self.ids[place] = self.retry(CHANGE_TIMEOUT, |cluster| {
            let mut listed = cluster.list()?.into_iter();
            let voter = listed.find(|m| m.peer_ur_ls.contains(&url) && !m.is_learner);
            let id = voter.map(|m| m.id).filter(|id| *id != cluster.ids[place]);
            id.ok_or_else(|| Failure::new("it is no voter with a new id"))
        })?;
        self.wait_ready(place)
    }

    /// Waits until all members have the same revision, and returns it.
    ///
    /// # Errors
    /// They do not reach it in time.
    pub fn converge(&self) -> Outcome<i64> {
        self.retry(SETTLE_TIMEOUT, |cluster| {
            let mut seen = Vec::new();
            for place in cluster.places() {
                let status = cluster.status(place)?;
                seen.push(status.header.unwrap_or_default().revision);
            }
            match seen.iter().max() {
                Some(last) if seen.iter().all(|revision| revision == last) => Ok(*last),
                _ => Err(Failure::new(format!(
                    "the members are at revisions {seen:?}"
                ))),
            }
        })
    }

    /// Returns the hashes of all members at their common revision.
    ///
    /// # Errors
    /// They do not reach the same revision and the same compact revision in time.
    pub fn hashes(&self) -> Outcome<Vec<Hash>> {
        self.retry(SETTLE_TIMEOUT, |cluster| {
            let revision = cluster.converge()?;
            let mut hashes = Vec::new();
            for place in cluster.places() {
                let request = HashKvRequest { revision };
                let hash: HashKvResponse = cluster.call(place, "Maintenance/HashKV", request)?;
                hashes.push(Hash {
                    member: cluster.members[place].name.clone(),
                    revision,
                    compacted: hash.compact_revision,
                    hash: hash.hash,
                });
            }
            let is_same = |hash: &Hash| hash.compacted == hashes[0].compacted;
            if hashes.iter().all(is_same) {
                return Ok(hashes);
            }
            Err(Failure::new(format!(
                "the members have compacted differently: {hashes:?}"
            )))
        })
    }

    /// Describes the program and the address of each member.
    #[must_use]
    pub fn describe(&self) -> String {
        let mut text = String::new();
        for place in self.places() {
            let member = &self.members[place];
            let _ = writeln!(
                text,
                "  {} at {}: {}",
                member.name,
                member.endpoint(),
                member.binary.path().display()
            );
        }
        text
    }

    /// Creates a failure with the end of every member's log.
    #[must_use]
    pub fn failure(&self, what: &str) -> Failure {
        let logs = self
            .places()
            .into_iter()
            .map(|place| self.members[place].failure("printed last").to_string());
        Failure::new(format!("{what}\n{}", logs.collect::<Vec<_>>().join("\n")))
    }
}

/// Repeats a linearizable read until it succeeds. Returns the time since `begun`, or `None` if it took too long.
async fn first_read(client: &Client, begun: Instant, limit: Duration) -> Option<Duration> {
    while begun.elapsed() < limit {
        let request = range_request("served");
        let read = client.call::<_, RangeResponse>("KV/Range", request);
        if let Ok(Ok(_)) = tokio::time::timeout(READ_TIMEOUT, read).await {
            return Some(begun.elapsed());
        }
        tokio::time::sleep(READ_PAUSE).await;
    }
    None
}
