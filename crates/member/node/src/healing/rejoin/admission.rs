//! A voter's decision about a member that asks to rejoin.
use quorate_core::HasStarted as _;
use quorate_proto::etcdserverpb::Member;
use quorate_proto::{ClusterId, MemberId};
use serde::{Deserialize, Serialize};

/// Request of a member without usable data.
///
/// **Shape** on the wire: JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    /// Its peer URLs.
    pub peer_urls: Vec<String>,
    /// Number that only its process shows at these URLs.
    pub token: u64,
    /// True if it knows by itself that it has run before.
    pub has_run: bool,
    /// Id of the cluster that has told it [`Verdict::Lost`].
    pub noted_cluster: Option<u64>,
    /// Id that it had in that cluster.
    pub noted_id: Option<u64>,
}

/// Knowledge of a voter after a linearizable read.
#[derive(Debug)]
pub struct Findings<'a> {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// The members.
    pub members: &'a [Member],
    /// Its `--max-learners`.
    pub max_learners: usize,
    /// True if it has `--rejoin` itself, or authenticates its peers.
    pub is_allowed: bool,
    /// True if the applicant's token is shown at its [place](Request::place).
    pub is_at_its_place: bool,
    /// True if neither this voter nor another one that responds has heard the member at that place for a while.
    pub is_absent: bool,
    /// True if a voter has rejoined lately itself. That hints at a faulty rollout, not at two bad disks.
    pub follows_a_rejoin: bool,
    /// True if the cluster has removed the id that the applicant has [noted](Request::noted_id).
    pub has_removed_it: bool,
}

/// Decision of a voter.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The applicant takes this id, which has never run.
    Take(MemberId),
    /// The applicant notes durably that it will be replaced, and asks again. So its own removal can be told from an operator's.
    Lost,
    /// The voter removes the old id if it is still there, and then adds a learner at these URLs.
    Replace(Option<MemberId>, Vec<String>),
    /// The applicant has no place in the cluster.
    NotListed,
}

/// Reason why an applicant must wait.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// See [`Findings::is_allowed`].
    #[error(
        "the voter has neither --rejoin nor peer certificate authentication, so it will not remove member {0} automatically; run \
         `quoratectl member replace {0} --peer-urls URL`"
    )]
    NotAllowed(MemberId),
    /// See [`Findings::follows_a_rejoin`].
    #[error(
        "another member has lost its data within --rejoin-interval; check for missing volumes before you skip the wait with \
         `quoratectl member remove {0}`"
    )]
    TooSoon(MemberId),
    /// See [`Findings::is_at_its_place`].
    #[error(
        "this member's peer URLs do not lead to this process; check for another process at that address"
    )]
    Elsewhere,
    /// See [`Findings::is_absent`].
    #[error("the old member ID was active recently, or a member was just removed; retrying")]
    Heard,
    /// The cluster would stay smaller after the removal.
    #[error("the cluster has reached its learner limit; raise --max-learners")]
    NoRoom,
    /// An initial member that has founded its cluster again has the same cluster id.
    #[error(
        "the voter has no record of the old member ID; check whether it has bootstrapped a second cluster"
    )]
    Stranger,
}

impl Request {
    /// Returns the member that has the applicant's place, if there is one, and the peer URLs of that place.
    #[must_use]
    pub fn place<'a>(&'a self, members: &'a [Member]) -> (Option<&'a Member>, &'a [String]) {
        let is_there = |m: &&Member| m.peer_ur_ls.iter().any(|url| self.peer_urls.contains(url));
        let old = members.iter().find(is_there);
        (old, old.map_or(&self.peer_urls, |old| &old.peer_ur_ls))
    }
}

/// Decides about a request to rejoin. An ID that has already run is never handed out again, because its votes and
/// acknowledgements are lost.
///
/// A rejoin takes two requests. The first gets [`Verdict::Lost`], and the applicant records the cluster's ID. The
/// second carries that ID, and gets [`Verdict::Replace`]. The old member is the one at the applicant's peer URLs; it is
/// missing if an interrupted rejoin or an operator has already removed it.
///
/// # Errors
/// See [`Refusal`].
pub fn judge(request: &Request, findings: &Findings<'_>) -> Result<Verdict, Refusal> {
    let (old, peer_urls) = request.place(findings.members);
    let is_noted = request.noted_cluster == Some(findings.cluster_id.0);
    let is_other_learner = |m: &&Member| m.is_learner && Some(m.id) != old.map(|old| old.id);
    let learners = findings.members.iter().filter(is_other_learner).count();
    match old {
        None if !is_noted => Ok(Verdict::NotListed),
        _ if !findings.is_at_its_place => Err(Refusal::Elsewhere),
        Some(old) if !request.has_run && !old.has_started() => Ok(Verdict::Take(MemberId(old.id))),
        Some(old) if !findings.is_allowed => Err(Refusal::NotAllowed(MemberId(old.id))),
        Some(_) if !findings.is_absent => Err(Refusal::Heard),
        _ if learners >= findings.max_learners => Err(Refusal::NoRoom),
        _ if !is_noted => Ok(Verdict::Lost),
        Some(old) if old.has_started() && findings.follows_a_rejoin => {
            Err(Refusal::TooSoon(MemberId(old.id)))
        }
        None if !findings.has_removed_it => Err(Refusal::Stranger),
        _ => Ok(Verdict::Replace(
            old.map(|old| MemberId(old.id)),
            peer_urls.to_vec(),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::start::applicant::tests::members;

    fn verdict(
        names: &str,
        noted_cluster: u64,
        change: fn(&mut Findings<'_>),
    ) -> Result<Verdict, Refusal> {
        let request = Request {
            peer_urls: vec!["a".to_owned()],
            token: 0,
            has_run: noted_cluster != 0,
            noted_cluster: Some(noted_cluster),
            noted_id: Some(1),
        };
        let mut findings = Findings {
            cluster_id: ClusterId(9),
            members: &members(names),
            max_learners: 1,
            is_allowed: true,
            is_at_its_place: true,
            is_absent: true,
            follows_a_rejoin: false,
            has_removed_it: true,
        };
        change(&mut findings);
        judge(&request, &findings)
    }

    #[test]
    fn only_an_id_that_has_never_run_is_handed_out() {
        let replace =
            |old: Option<u64>| Ok(Verdict::Replace(old.map(MemberId), vec!["a".to_owned()]));
        assert_eq!(verdict("aBC", 0, |_| {}), Ok(Verdict::Take(MemberId(1))));
        assert_eq!(verdict("ABC", 0, |_| {}), Ok(Verdict::Lost));
        assert_eq!(verdict("ABC", 9, |_| {}), replace(Some(1)));
        assert_eq!(verdict("BCa", 9, |_| {}), replace(Some(3)));
        assert_eq!(verdict("BC", 9, |f| f.is_absent = false), replace(None));
        assert_eq!(verdict("BC", 8, |_| {}), Ok(Verdict::NotListed));
        assert_eq!(
            verdict("B", 9, |f| f.has_removed_it = false),
            Err(Refusal::Stranger)
        );
    }

    #[test]
    fn each_doubt_keeps_the_old_id() {
        assert_eq!(
            verdict("ABC", 9, |f| f.is_allowed = false),
            Err(Refusal::NotAllowed(MemberId(1)))
        );
        assert_eq!(
            verdict("ABC", 9, |f| f.follows_a_rejoin = true),
            Err(Refusal::TooSoon(MemberId(1)))
        );
        assert_eq!(
            verdict("ABC", 9, |f| f.is_at_its_place = false),
            Err(Refusal::Elsewhere)
        );
        assert_eq!(
            verdict("ABC", 9, |f| f.is_absent = false),
            Err(Refusal::Heard)
        );
        assert_eq!(
            verdict("ABC", 9, |f| f.max_learners = 0),
            Err(Refusal::NoRoom)
        );
    }
}
