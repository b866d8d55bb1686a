//! Messages of the gRPC service `quorate.Insight`. Each travels as JSON in a `google.protobuf.StringValue`. Members send each other
//! an [`ActivityRequest`] and a [`MemberActivity`] as JSON too. Keys are [escaped](crate::text::escape).
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_core::DatedMark;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::doctor::Waiting;
use crate::heat::{Column, Span};
use crate::limits::Limited;
use crate::operator::{Event, MemberDay};
use crate::slow::SlowCall;
use crate::space::Space;
use crate::text::escape_start;
use crate::traffic::{Traffic, address_text};

const USER_BYTES_MAX: usize = 128;
use crate::users::RevisionUsers;

/// Path of the service. The name of the method follows.
pub const PATH: &str = "/quorate.Insight/";
/// Topic of the requests between members.
pub const ACTIVITY_TOPIC: &str = "activity";
/// Path of the service with the messages of [`operator`](crate::operator).
pub const OPERATOR_PATH: &str = "/quorate.v1.Operator/";
/// Error of a member that is asked about its shadow, and is none.
pub const NO_SHADOW: &str = "this member is not a shadow";
/// Topic of a [`RecordsRequest`].
pub const RECORDS_TOPIC: &str = "records";

/// Asks another member for what it remembers. It responds with [`Records`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordsRequest {
    /// Its events.
    Events,
    /// Its last day.
    Day,
    /// The authors of those of these revisions that it has proposed.
    Authors(Vec<i64>),
}

/// Records of one member, as far as they were asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Records {
    /// Its events.
    pub events: Vec<Event>,
    /// Its last day.
    pub day: MemberDay,
    /// Revisions with their authors.
    pub authors: Vec<(i64, Author)>,
}

/// Origin of a version.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Author {
    /// Its user, or else the common name of its certificate; empty if it has neither.
    pub user: String,
    /// Address of its client; empty for the server's own work.
    pub address: String,
    /// Method that was called.
    pub method: String,
}

impl Author {
    /// Describes its client, unless it is the server's own work.
    #[must_use]
    pub fn client(&self) -> Option<String> {
        match (&*self.user, &*self.address) {
            (_, "") => None,
            ("", address) => Some(format!("a client at {address}")),
            (user, address) => Some(format!("{user} at {address}")),
        }
    }
}

impl From<&quorate_core::Author> for Author {
    fn from(author: &quorate_core::Author) -> Self {
        Self {
            user: escape_start(author.user.as_bytes(), USER_BYTES_MAX),
            address: author.remote.map(address_text).unwrap_or_default(),
            method: author.method.to_owned(),
        }
    }
}

/// Request of a method.
pub trait Request: Serialize + DeserializeOwned {
    /// Name of the method.
    const METHOD: &str;
    /// Its response.
    type Response: Serialize + DeserializeOwned;
}

/// Asks for the sizes below a prefix.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SpaceRequest {
    /// The prefix.
    pub prefix: String,
}

impl Request for SpaceRequest {
    const METHOD: &str = "Space";
    type Response = Space;
}

/// Asks all members for some of their statistics.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ActivityRequest {
    /// The heaviest keys and clients.
    #[default]
    Traffic,
    /// The heat map.
    Heat(Span),
    /// The slowest calls.
    Slow,
    /// Status and metrics.
    Health,
}

impl Request for ActivityRequest {
    const METHOD: &str = "Activity";
    type Response = Vec<MemberActivity>;
}

/// Statistics of one member, as far as they were asked for.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberActivity {
    /// Its id.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Reason why it has told nothing.
    pub error: Option<String>,
    /// True if it is connected, but is etcd.
    pub is_foreign: bool,
    /// Its data, if it has an `error` because it serves no clients yet.
    pub waiting: Option<Waiting>,
    /// Its traffic.
    pub traffic: Traffic,
    /// Its heat map.
    pub heat: Vec<Column>,
    /// Its slowest calls.
    pub slow_calls: Vec<SlowCall>,
    /// Its release of Quorate; empty for one that does not tell.
    pub release: String,
    /// Its encoded `StatusResponse`.
    pub status: Binary,
    /// Some of its metrics in the text format.
    pub metrics: String,
    /// Those of its latencies, one to two minutes ago.
    pub earlier_metrics: Option<String>,
    /// Its last index with the revision there, unless it was applying entries.
    pub settled: Option<(u64, i64)>,
    /// Time at which it has applied its newest revision, in milliseconds since 1970.
    pub newest_unix_ms: Option<u64>,
    /// Its prefixes that are at a limit, or that its guard has named.
    pub limits: Vec<Limited>,
    /// The flags that it was given, without their secrets.
    pub flags: Vec<String>,
}

/// Asks for the versions of a key, the newest first.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryRequest {
    /// The key.
    pub key: String,
    /// Revision below which versions are wanted; 0 for all.
    pub before: i64,
    /// Most versions. The member may send fewer.
    pub limit: usize,
    /// True if versions are listed without their values once the response is large. Otherwise it ends there.
    pub is_brief: bool,
    /// True if the response should have the times and the users of all revisions.
    pub wants_times: bool,
    /// A time whose revision is wanted, and the present by the client's clock, both in milliseconds since 1970.
    pub moment_ms: Option<(u64, u64)>,
}

impl Request for HistoryRequest {
    const METHOD: &str = "History";
    type Response = HistoryResponse;
}

/// Versions of a key.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryResponse {
    /// The versions, the newest first.
    pub versions: Vec<Version>,
    /// True if there are older ones.
    pub has_more: bool,
    /// Revision before which history is compacted; 0 if that is unknown, or there was no compaction.
    pub compact_revision: i64,
    /// False if it is from ranges, which see neither deletions nor what came before them.
    pub has_deletions: bool,
    /// True if the member reaches no leader, so that there may be newer versions.
    pub is_stale: bool,
    /// The times of the revisions, if they were asked for.
    pub times: RevisionTimes,
    /// Their users.
    pub users: RevisionUsers,
    /// The revision at the wanted time, and the time at which the member has applied it, if it knows them and the clocks agree.
    pub moment: Option<(i64, u64)>,
}

/// Ascending revisions, each with the time in milliseconds since 1970 of those since the one before it, if that is known.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RevisionTimes(Vec<(i64, Option<u64>)>);

impl RevisionTimes {
    /// Takes the times from a member's marks. A late mark has none, because the cluster had its revisions earlier.
    #[must_use]
    pub fn new(marks: &[DatedMark]) -> Self {
        let time_of =
            |dated: &DatedMark| dated.late_since_ms.is_none().then_some(dated.mark.time_ms);
        Self(
            marks
                .iter()
                .map(|dated| (dated.mark.revision, time_of(dated)))
                .collect(),
        )
    }

    /// Returns the approximate time of a revision.
    #[must_use]
    pub fn of(&self, revision: i64) -> Option<u64> {
        let at = self.0.partition_point(|(marked, _)| *marked < revision);
        self.0.get(at).or(self.0.last())?.1
    }

    /// Returns the last revision that is known to be older than a time, or else 0.
    #[must_use]
    pub fn last_before(&self, unix_ms: u64) -> i64 {
        let is_older = |(_, time): &&(i64, Option<u64>)| time.is_some_and(|time| time < unix_ms);
        self.0
            .iter()
            .rfind(is_older)
            .map_or(0, |(revision, _)| *revision)
    }
}

/// A put or a deletion.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Version {
    /// Its revision.
    pub revision: i64,
    /// Approximate time in milliseconds since 1970, unless it is from before the member's start.
    pub unix_ms: Option<u64>,
    /// Number of the version since the key was created; 0 for a deletion.
    pub version: i64,
    /// Its lease, or 0.
    pub lease: i64,
    /// Its value.
    pub value: Binary,
    /// True if its value is left out.
    pub is_omitted: bool,
    /// Its origin, if a member remembers that, and the caller has the role `root`.
    pub author: Option<Author>,
}

/// Asks what the continuous backup can restore.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct BackupsRequest {}

impl Request for BackupsRequest {
    const METHOD: &str = "Backups";
    type Response = Option<Backups>;
}

/// The archive of a member with `--backup-url`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Backups {
    /// Its URL.
    pub url: String,
    /// Size of all its objects.
    pub bytes: u64,
    /// Ranges that can be restored.
    pub ranges: Vec<Restorable>,
    /// Objects that are missing.
    pub problems: Vec<String>,
    /// Time of the last rehearsal that has succeeded in milliseconds since 1970, and its duration in milliseconds.
    pub rehearsed_ms: Option<(u64, u64)>,
}

/// Revisions without a gap.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Restorable {
    /// Id of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// Name of the timeline.
    pub timeline: String,
    /// First and last revision.
    pub revisions: (i64, i64),
    /// Their times in milliseconds since 1970.
    pub unix_ms: (u64, u64),
    /// Reason why its timeline is not the newest; empty if it is.
    pub note: String,
}

/// Bytes, which JSON has in Base64.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Binary(pub Vec<u8>);

impl From<Binary> for String {
    fn from(bytes: Binary) -> Self {
        STANDARD.encode(bytes.0)
    }
}

impl TryFrom<String> for Binary {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        STANDARD.decode(text).map(Self)
    }
}
