//! `--rejoin`: a member that has lost its disk or its log leaves under its old id, and joins under a new one.
//!
//! | step | decides | runs in |
//! |---|---|---|
//! | the member reads the lists of the others, to find out whether it has run before | `applicant.rs` | here |
//! | it asks the voters in turn, until one finds that its old id may go | `admission.rs` | `voter.rs` |
//! | it notes that, and asks again | | `directory.rs` |
//! | the voter removes the old id, and adds a learner | `admission.rs` | `voter.rs` |
//! | the member moves its old files away, and joins | | `directory.rs` |
//!
//! A start after a crash begins at the first step again. A learner that was added meanwhile is replaced like the old id.
mod admission;
mod applicant;
mod directory;
mod mounts;
pub(crate) mod voter;

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use prost::Message as _;
use quorate_backend::Error::ForeignIdentity;
use quorate_core::FailureKind;
use quorate_disk::{Disk, RealDisk};
use quorate_etcd_data::Format;
use quorate_net::Listener;
use quorate_proto::etcdserverpb::MemberListResponse;
use quorate_proto::{ClusterId, MemberId};
use quorate_tls::ClientTls;
use quorate_transport::{Newcomer, PeerClient, serve_as_newcomer};
use tokio::task::JoinSet;

pub use self::admission::{Findings, Refusal, Request, Verdict, judge};
pub use self::applicant::{Applicant, Reply, Step, Voter};
pub use self::directory::{Note, set_aside};
use self::voter::REJOIN_TOPIC;
use crate::bootstrap::{self, Start};
use crate::config::{Config, InitialClusterConfig, Resources};
use crate::crate_options::{bootstrap_options, ms, unix_time_ms};
use crate::data_dir::has_database_of;
use crate::found_or_join::{JoinError, RunningCluster, new_cluster};
use crate::repair::{Fault, History, notes};
use crate::startup_log::url_texts;
use crate::{Failure, StartError};

const LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for a voter's response, in timeouts of requests: it reads, asks the others, and makes two changes.
const VOTER_TIMEOUTS: u64 = 4;
/// Number of reasons for waiting that are not logged again.
const LOGGED_REASONS_MAX: usize = 16;
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Reason why a member does not rejoin.
#[derive(Debug, thiserror::Error)]
pub enum RejoinError {
    /// Neither its flags nor its files name another member, and none has contacted it.
    #[error("it knows no other member")]
    NoPeers,
    /// All voters are etcd, or earlier releases.
    #[error("no other voter runs this release of Quorate; use `member replace`")]
    Unsupported,
    /// Somebody else has removed it.
    #[error(
        "its cluster has no member with its peer URLs; compare with `member list`, or empty its directories and use --join"
    )]
    NotListed,
    /// It is new, and may add itself to the cluster, because its initial cluster names all voters.
    #[error("its cluster has to add it first")]
    NotAdded,
    /// The limit of a day is reached.
    #[error(
        "it has lost its log too often within a day; check its disk, and remove member/{}",
        notes::REPAIRS
    )]
    TooOften,
    /// Its files may be on this volume.
    #[error("{} is in /etc/fstab, and is not mounted", .0.display())]
    NotMounted(PathBuf),
    /// Its directory cannot be changed.
    #[error("{0}")]
    Directory(#[from] bootstrap::Error),
}

/// Returns true if a start has failed because the member has lost data that only a new id can do without.
#[must_use]
pub fn is_loss_at_start(config: &Config, error: &StartError) -> bool {
    match error {
        // The volume of the log is back after a rejoin. Any other foreign log may be that of another member.
        StartError::Open(bootstrap::Error::Backend(ForeignIdentity { expected, .. })) => {
            notes::read::<History>(&config.data_dir, notes::REPAIRS).has_left(expected.member_id)
        }
        StartError::Open(error) => error.is_of_log(),
        error => matches!(
            error,
            StartError::Join(JoinError::AlreadyBootstrapped { .. })
        ),
    }
}

/// Does the same for the failure with which a member has ended.
#[must_use]
pub fn is_loss(failure: &Failure) -> bool {
    matches!(failure, Failure::Member(FailureKind::DataLost, _))
}

/// Lets the rejoin of a member that its cluster has removed succeed, as if it had asked for that removal itself.
pub fn note_removal(config: &Config, cluster_id: ClusterId, id: MemberId) {
    let mut note = Note::new(cluster_id, Some(id), &[]);
    note.was_removed = true;
    if let Err(error) = note.write(&RealDisk, &config.data_dir) {
        tracing::warn!(%error, "cannot note the removal of this member");
    }
}

/// Removes the note of a member that has its place in the cluster.
pub fn finish(config: &Config) {
    Note::remove(&RealDisk, &config.data_dir);
}

/// Returns the start under a new id if the member needs one, and `None` if it may start as usual. `has_log` is true if it has a
/// log, sound or not. While it waits for its cluster, it responds on `listeners`.
pub(crate) fn start_if_lost(
    config: &Config,
    tls: &ClientTls,
    listeners: &[Listener],
    has_log: bool,
) -> Result<Option<Start>, StartError> {
    let note = Note::read(&RealDisk, &config.data_dir);
    let is_lost = config.healing().has_lost_data || note.as_ref().is_some_and(|n| n.is_replaced);
    // The conversion of a directory of etcd decides about that.
    let is_of_etcd = has_database_of(&config.data_dir, Format::Etcd);
    if !is_lost && (has_log || is_of_etcd) {
        return Ok(None);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(StartError::Runtime)?;
    let token = RandomState::new().hash_one(unix_time_ms());
    let has_run = is_lost || note.is_some();
    // The others must not found the cluster again while only its log is missing here.
    let has_database = has_database_of(&config.data_dir, Format::Quorate);
    let newcomer = Arc::new(Newcomer::new(token, !has_run && !has_database));
    for listener in listeners.iter().filter_map(|l| l.try_clone().ok()) {
        runtime.spawn(serve_as_newcomer(
            listener,
            config.platform().version.server,
            newcomer.clone(),
        ));
    }
    let initial = config
        .parse_initial_cluster(Instant::now() + LIST_TIMEOUT)
        .ok();
    let rejoin = Rejoin {
        config,
        client: PeerClient::with_tls(LIST_TIMEOUT, config.links.local_address, Some(tls.clone())),
        applicant: applicant(config, initial.as_ref(), has_run),
        known_urls: known_urls(config, initial.as_ref(), note.as_ref()),
        newcomer,
        token,
        note,
    };
    let start = runtime.block_on(rejoin.run());
    // Resolving a host name may take long, and nothing waits for the result.
    runtime.shutdown_background();
    match start {
        // The usual start has the better words for these.
        Err(RejoinError::NoPeers | RejoinError::Unsupported) if !is_lost => Ok(None),
        start => Ok(start?),
    }
}

fn applicant(config: &Config, initial: Option<&InitialClusterConfig>, has_run: bool) -> Applicant {
    let initial = initial.filter(|_| config.healing().join.is_empty());
    let mut peer_urls = url_texts(&config.initial_advertise_peer_urls);
    peer_urls.extend(
        initial
            .iter()
            .flat_map(|initial| url_texts(&initial.members[&config.name])),
    );
    peer_urls.sort();
    peer_urls.dedup();
    let founder = initial.filter(|initial| !initial.joins);
    let founder = founder.and_then(|initial| new_cluster(&config.name, initial).identity());
    Applicant {
        peer_urls,
        founder_id: founder.map(|identity| MemberId(identity.member_id)),
        has_run,
        election_ms: ms(config.election_timeout()),
    }
}

/// Returns the peer URLs of each member that the flags and the notes name.
fn known_urls(
    config: &Config,
    initial: Option<&InitialClusterConfig>,
    note: Option<&Note>,
) -> BTreeSet<Vec<String>> {
    let mut known: BTreeSet<_> = notes::read(&config.data_dir, notes::PEERS);
    let initial = initial.iter().flat_map(|initial| initial.members.values());
    known.extend(initial.map(|urls| url_texts(urls)));
    known.extend(config.healing().join.chunks(1).map(url_texts));
    known.extend(note.iter().flat_map(|note| note.voters.clone()));
    known
}

struct Rejoin<'a> {
    config: &'a Config,
    client: PeerClient,
    applicant: Applicant,
    known_urls: BTreeSet<Vec<String>>,
    newcomer: Arc<Newcomer>,
    token: u64,
    note: Option<Note>,
}

/// Result of one round.
enum Round {
    Done(Option<Start>),
    Wait(String),
}

impl Rejoin<'_> {
    async fn run(mut self) -> Result<Option<Start>, RejoinError> {
        let dirs = [self.config.data_dir.clone(), self.config.wal_dir()];
        if let Some(volume) = dirs.iter().find_map(|dir| mounts::missing_volume(dir)) {
            return Err(RejoinError::NotMounted(volume));
        }
        let history: History = notes::read(&self.config.data_dir, notes::REPAIRS);
        if !history.allows(Fault::Loss, unix_time_ms()) {
            return Err(RejoinError::TooOften);
        }
        let (begun, mut logged) = (Instant::now(), BTreeSet::new());
        loop {
            let replies = self.read_lists().await;
            let round = match self.applicant.next_step(&replies, ms(begun.elapsed())) {
                Step::StartAsUsual => Round::Done(None),
                Step::GiveUp => return Err(RejoinError::NoPeers),
                Step::Wait(reason) => Round::Wait(reason.to_owned()),
                Step::Ask(voters) => match self.ask(&voters).await {
                    Err(error @ RejoinError::Unsupported) => {
                        let reason = self.applicant.reason_not_to_found(&replies);
                        Round::Wait(reason.ok_or(error)?.to_owned())
                    }
                    Err(RejoinError::NotListed) if self.may_add_itself(&voters) => {
                        return Err(RejoinError::NotAdded);
                    }
                    round => round?,
                },
            };
            match round {
                Round::Done(start) => return Ok(start),
                Round::Wait(reason) if logged.contains(&reason) => {}
                Round::Wait(reason) => {
                    tracing::warn!(reason, "this member waits for its cluster");
                    if logged.len() == LOGGED_REASONS_MAX {
                        logged.clear();
                    }
                    logged.insert(reason);
                }
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    fn may_add_itself(&self, voters: &[Voter]) -> bool {
        let follows = self.config.healing().join.is_empty() && self.config.is_wanted();
        follows && self.applicant.may_add_itself(voters, &self.known_urls)
    }

    async fn read_lists(&self) -> Vec<Reply> {
        let mut others = self.known_urls.clone();
        others.extend(self.newcomer.callers());
        let mut requests = JoinSet::new();
        for urls in others
            .into_iter()
            .filter(|urls| !self.applicant.is_at(urls))
        {
            let client = self.client.clone();
            requests.spawn(async move { client.members(&urls, LIST_TIMEOUT).await });
        }
        let to_reply = |response| match response {
            Ok((cluster_id, members)) => Reply::Members(RunningCluster {
                cluster_id,
                members,
            }),
            Err(error) if Newcomer::is_empty_in(&error) => Reply::NotStarted,
            Err(_) => Reply::Silent,
        };
        requests
            .join_all()
            .await
            .into_iter()
            .map(to_reply)
            .collect()
    }

    /// Asks the voters in turn, until one of them gives this member an id.
    async fn ask(&mut self, voters: &[Voter]) -> Result<Round, RejoinError> {
        let request = self.applicant.request(self.token, self.note.as_ref());
        let mut reason = None;
        for voter in voters {
            match self.ask_voter(voter, &request).await {
                Ok(Some(Start::Join {
                    member_id: MemberId(0),
                    cluster_id,
                    members,
                })) => {
                    let old = members.first().map(|old| MemberId(old.id));
                    let note = self.note.insert(Note::new(cluster_id, old, voters));
                    note.write(&RealDisk, &self.config.data_dir)?;
                    return Ok(Round::Wait(
                        "it has lost its data, and asks for the removal of its old id".to_owned(),
                    ));
                }
                Ok(Some(start)) => return self.take_place(start).map(Some).map(Round::Done),
                Ok(None) => return Err(RejoinError::NotListed),
                Err(error) if error.is_unknown_topic() => {}
                Err(error @ quorate_transport::Error::Refused(_)) => {
                    reason = Some(error.to_string())
                }
                Err(error) => drop(reason.get_or_insert_with(|| error.to_string())),
            }
        }
        reason.map(Round::Wait).ok_or(RejoinError::Unsupported)
    }

    async fn ask_voter(
        &self,
        voter: &Voter,
        request: &Request,
    ) -> Result<Option<Start>, quorate_transport::Error> {
        let sender = quorate_transport::Config {
            server_version: self.config.platform().version.server.to_owned(),
            ..quorate_transport::Config::new(MemberId(0), voter.cluster_id)
        };
        let timeout_ms =
            VOTER_TIMEOUTS * quorate_core::request_timeout_ms(self.applicant.election_ms);
        let (body, timeout) = (
            serde_json::to_vec(request).unwrap_or_default(),
            Duration::from_millis(timeout_ms),
        );
        let response = self.client.exchange(
            &voter.peer_urls,
            &sender,
            REJOIN_TOPIC,
            body.into(),
            timeout,
        );
        let response = MemberListResponse::decode(response.await?)
            .map_err(|_| quorate_transport::Error::Malformed("list of members"))?;
        Ok(response.header.map(|header| Start::Join {
            member_id: MemberId(header.member_id),
            cluster_id: ClusterId(header.cluster_id),
            members: response.members,
        }))
    }

    /// Makes the directory ready for the new id.
    fn take_place(&mut self, start: Start) -> Result<Start, RejoinError> {
        let Some(note) = self.note.take() else {
            return Ok(start);
        };
        let (config, disk): (_, Arc<dyn Disk>) = (self.config, Arc::new(RealDisk));
        let options = bootstrap_options(config, &Resources::detect(config).budgets, Start::Restart);
        let (old_id, was_removed) = (note.old_id, note.was_removed);
        set_aside(&disk, &options, note)?;
        if was_removed {
            tracing::info!(
                "joining the cluster under a new id, because the initial cluster names this member"
            );
            return Ok(start);
        }
        let mut history: History = notes::read(&config.data_dir, notes::REPAIRS);
        history.add_rejoin(old_id, unix_time_ms());
        // Without the note, the limit only comes later.
        let _ = notes::write(&config.data_dir, notes::REPAIRS, &history);
        let id = start.identity().map_or(0, |identity| identity.member_id);
        tracing::warn!("local-member-id" = %MemberId(id), "rejoining the cluster under a new id; check this member's disk");
        Ok(start)
    }
}
