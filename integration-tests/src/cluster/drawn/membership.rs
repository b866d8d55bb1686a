//! The manual's ways to give a place a new member.

use quorate_proto::etcdserverpb as pb;

use super::ctl::Ctl;
use super::health::is_ready;
use super::site::{REPLICA, STEP_TIMEOUT, Site, VOTERS};
use crate::cluster::Place;
use crate::failure::{Failure, Outcome};

/// Returns the member that the cluster lists at a place.
fn listed_at(site: &Site, place: Place) -> Outcome<Option<pb::Member>> {
    let url = site.cluster.member(place).peer_url();
    let mut listed = site.cluster.list()?.into_iter();
    Ok(listed.find(|member| member.peer_ur_ls.contains(&url)))
}

/// Stops a member and empties its directory.
pub(super) fn discard(site: &mut Site, place: Place) -> Outcome {
    site.stop(&[place])?;
    site.note(format_args!("empty m{place}"));
    site.cluster.member(place).wipe()
}

/// Has the cluster remove the member that it lists at a place, if that has ever started.
pub(super) fn remove(site: &mut Site, place: Place) -> Outcome {
    site.retry(STEP_TIMEOUT, |site| {
        if let Some(pb::Member { id, .. }) =
            listed_at(site, place)?.filter(|m| !m.client_ur_ls.is_empty())
        {
            let request = pb::MemberRemoveRequest { id };
            let _: pb::MemberRemoveResponse =
                site.cluster
                    .call_any(Some(place), "Cluster/MemberRemove", &request)?;
        }
        Ok(())
    })
}

/// Puts a new member at a place, by `member remove` and `member add`, and waits until it is ready.
pub(super) fn enrol(site: &mut Site, place: Place) -> Outcome {
    discard(site, place)?;
    remove(site, place)?;
    let request = pb::MemberAddRequest {
        peer_ur_ls: vec![site.cluster.member(place).peer_url()],
        is_learner: place == REPLICA,
    };
    let listed = site.retry(STEP_TIMEOUT, |site| {
        if listed_at(site, place)?.is_some() {
            return site.cluster.list();
        }
        let added: pb::MemberAddResponse =
            site.cluster.call_any(None, "Cluster/MemberAdd", &request)?;
        Ok(added.members)
    })?;
    join(site, place, &listed)?;
    site.wait_until("the new member is ready", |site| is_ready(site, place))
}

/// Starts an empty member with the settings that its addition prints.
fn join(site: &mut Site, place: Place, listed: &[pb::Member]) -> Outcome {
    let initial = site.cluster.initial_cluster(site.cluster.places_of(listed));
    let member = site.cluster.member_mut(place);
    member.initial_cluster = initial;
    member.is_joining = true;
    site.start_members(&[place])
}

/// Gives all voters the flags with which they have founded the cluster, as a chart does.
pub(super) fn reset_flags(site: &mut Site) {
    let initial = site.cluster.initial_cluster(VOTERS);
    for place in VOTERS {
        let member = site.cluster.member_mut(place);
        member.initial_cluster = initial.clone();
        member.is_joining = false;
    }
}

/// Puts a new voter at a place by `member replace`. The command is interrupted once, and repeated until it succeeds.
pub(super) fn replace(site: &mut Site, place: Place) -> Outcome {
    let old = site.retry(STEP_TIMEOUT, |site| listed_at(site, place))?;
    let id = old
        .ok_or_else(|| Failure::new("the member is not listed"))?
        .id;
    discard(site, place)?;
    let url = site.cluster.member(place).peer_url();
    let line = format!("member replace {id:x} --peer-urls {url} --yes");
    Ctl::interrupt(site, &line)?;
    let mut command = Ctl::begin(site, &line)?;
    let mut is_started = false;
    site.retry(2 * STEP_TIMEOUT, |site| {
        if !is_started && matches!(listed_at(site, place), Ok(Some(member)) if member.id != id) {
            join(site, place, &site.cluster.list()?)?;
            is_started = true;
        }
        let result = command
            .poll(site)?
            .ok_or_else(|| Failure::new("it does not end"))?;
        if result.is_err() {
            command = Ctl::begin(site, &line)?;
        }
        result.map(drop)
    })?;
    is_started
        .then_some(())
        .ok_or_else(|| Failure::new("it has succeeded without a new member"))
}
