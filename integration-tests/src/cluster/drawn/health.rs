//! Questions about the health of the members, and the checks of their answers.

use std::time::Duration;

use quorate_proto::etcdserverpb::{PutResponse, RangeRequest, RangeResponse};

use super::ctl::Ctl;
use super::shadow::Shadow;
use super::site::{STEP_TIMEOUT, Site, VOTERS};
use crate::checker::{Kv, UNRECORDED_PREFIX};
use crate::cluster::diagnosis::{CLEAR_TIMEOUT, DOCTOR, NAMED_TIMEOUT, check_clear};
use crate::cluster::operations::http_get;
use crate::cluster::translate::kvs;
use crate::cluster::turns::{TURN_CPU_MAX_S, busiest_turn};
use crate::cluster::{DiskKind, Place};
use crate::failure::{Failure, Outcome};
use crate::inspect::metric_value;
use crate::panics::find_panic;
use crate::requests::{put_request, range_between};

/// Time for which a member must refuse writes. It is longer than an election, and than a member needs to notice that it is behind.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns the response to a request at the metrics port, if its status is 200.
fn fetch(site: &Site, place: Place, path: &str) -> Option<String> {
    http_get(site.metrics_ports[place], path)
}

pub(super) fn is_ready(site: &Site, place: Place) -> bool {
    site.cluster.running().contains(&place) && fetch(site, place, "/readyz").is_some()
}

/// Returns the values of metrics without labels, all of one moment.
pub(super) fn metrics<const N: usize>(
    site: &Site,
    place: Place,
    names: [&str; N],
) -> [Option<f64>; N] {
    let text = fetch(site, place, "/metrics").unwrap_or_default();
    names.map(|name| metric_value(&text, name))
}

/// Checks that these members are ready and follow one leader, whose cluster has them, and has the three voters and no other.
pub(super) fn check_whole(site: &Site, places: &[Place]) -> Outcome {
    if let Some(place) = places.iter().find(|place| !is_ready(site, **place)) {
        return Err(Failure::new(format!("m{place} is not ready")));
    }
    let listed = site.cluster.list()?;
    let leader = site.cluster.status(places[0])?.leader;
    for place in places {
        let status = site.cluster.status(*place)?;
        let id = status.header.unwrap_or_default().member_id;
        if status.leader != leader || listed.iter().all(|member| member.id != id) {
            return Err(Failure::new(format!(
                "m{place} is apart from m{}",
                places[0]
            )));
        }
    }
    let voters = Vec::from_iter(listed.into_iter().filter(|member| !member.is_learner));
    match voters.len() == VOTERS.len() && site.cluster.places_of(&voters) == VOTERS {
        true => Ok(()),
        false => Err(Failure::new(format!("the voters are {voters:?}"))),
    }
}

/// Waits until the faults are over, and then until the cluster is whole with these members.
pub(super) fn wait_whole(site: &mut Site, places: &[Place], limit: Duration) -> Outcome {
    site.wait_until("the faults end", |site| site.faults.is_calm())?;
    site.retry(limit, |site| check_whole(site, places))
}

/// Waits until the faults are over, all members are whole, and the clients write.
pub(super) fn settle(site: &mut Site) -> Outcome {
    wait_whole(site, &site.cluster.places(), STEP_TIMEOUT)?;
    let goal = site.load.writes() + 50;
    site.wait_until("clients write", |site| site.load.writes() >= goal)
}

/// Returns the revision of a member, and the keys of the load at `revision`, or at the newest one for 0.
pub(super) fn read_keys(site: &Site, place: Place, revision: i64) -> Outcome<(i64, Vec<Kv>)> {
    let request = RangeRequest {
        revision,
        ..range_between("a", UNRECORDED_PREFIX)
    };
    let response: RangeResponse = site.cluster.call(place, "KV/Range", request)?;
    Ok((
        response.header.unwrap_or_default().revision,
        kvs(response.kvs),
    ))
}

/// Puts a key through a member.
pub(super) fn write(site: &Site, place: Place) -> Outcome {
    let request = put_request(format!("{UNRECORDED_PREFIX}probe"), "");
    let _: PutResponse = site.cluster.call(place, "KV/Put", request)?;
    Ok(())
}

/// Waits until `doctor` is content with a new cluster, since [`check_doctor`] passes whenever it is not.
pub(super) fn wait_for_doctor(site: &mut Site) -> Outcome {
    // It is never content with the room on a small disk.
    if site.settings.disk == DiskKind::Small {
        return Ok(());
    }
    site.retry(STEP_TIMEOUT, |site| Ctl::run(site, "doctor"))
        .map(drop)
}

/// Checks that `doctor` is content only if each member takes a write. The faults stay as they are meanwhile.
pub(super) fn check_doctor(site: &mut Site) -> Outcome {
    site.faults.is_frozen = true;
    if Ctl::run(site, "doctor").is_ok() {
        for place in site.cluster.places() {
            let written = site.retry(WRITE_TIMEOUT, |site| write(site, place));
            if written.is_err()
                && Ctl::run(site, "doctor").is_ok()
                && let Err(failure) = write(site, place)
            {
                site.find(
                    "doctor",
                    format!("it is content, and m{place} takes no write: {failure}"),
                );
            }
        }
    }
    site.faults.is_frozen = false;
    Ok(())
}

/// Checks that `doctor` names a fault that is planted in a calm cluster.
pub(super) fn check_diagnosis(site: &mut Site) -> Outcome {
    settle(site)?;
    let place = site.random.pick(&site.tested_places()).min(2);
    let planted = site.faults.plant(&mut site.cluster, place)?;
    site.note(format_args!("{planted:?} of m{place} is planted"));
    let named = site.retry(NAMED_TIMEOUT, |site| {
        planted.check_named(&report(site), &site.cluster, place)
    });
    site.faults.is_frozen = false;
    named.unwrap_or_else(|failure| site.find("doctor", failure.to_string()));
    Ok(())
}

/// Checks that `doctor` names no fault after all have ended.
pub(super) fn check_nothing_named(site: &mut Site) {
    let clear = site.retry(CLEAR_TIMEOUT, |site| {
        check_clear(&report(site), site.settings.disk)
    });
    clear.unwrap_or_else(|failure| site.find("doctor", failure.to_string()));
}

fn report(site: &mut Site) -> String {
    Ctl::run(site, DOCTOR).unwrap_or_else(|failure| failure.to_string())
}

/// Compares the histories until all members are at one entry.
pub(super) fn compare_all_histories(site: &mut Site) -> Outcome {
    // Its logins and auth calls are entries.
    site.shadow.as_mut().map_or(Ok(()), Shadow::stop)?;
    let count = site.cluster.places().len();
    site.retry(STEP_TIMEOUT, |site| match compare_histories(site) {
        Ok(compared) if compared < count => Err(Failure::new("the members are never at one entry")),
        outcome => Ok(outcome.map(drop)),
    })?
}

/// Checks that ready members which have applied the same entry of the same leader have the same keys. No client may write meanwhile.
/// Returns the size of the largest group that was compared.
pub(super) fn compare_histories(site: &mut Site) -> Outcome<usize> {
    let position = |place| {
        let status = site.cluster.status(place).ok()?;
        Some((
            status.header?.cluster_id,
            status.leader,
            status.raft_term,
            status.raft_applied_index,
        ))
    };
    let view = |place| {
        let before = is_ready(site, place).then(|| position(place))??;
        let keys = read_keys(site, place, 0).ok()?;
        // A member may count an entry as applied a moment after its keys can be read.
        std::thread::sleep(Duration::from_millis(100));
        (position(place)? == before).then_some((place, before, keys))
    };
    // All logins come first, because each is an entry.
    site.cluster
        .running()
        .into_iter()
        .for_each(|place| drop(site.cluster.status(place)));
    let views = Vec::from_iter(site.cluster.places().into_iter().filter_map(view));
    for (one, position, keys) in &views {
        if let Some((other, _, theirs)) = views
            .iter()
            .find(|view| view.1 == *position && view.2 != *keys)
        {
            let revision = keys.0;
            let other_revision = theirs.0;
            site.find("histories", format!("m{one} at revision {revision} and m{other} at {other_revision} are ready, and differ"));
            return Err(Failure::new("the members serve different histories"));
        }
    }
    let group =
        |(_, position, _): &(_, _, _)| views.iter().filter(|view| view.1 == *position).count();
    Ok(views.iter().map(group).max().unwrap_or(0))
}

/// Checks the members for panics, crashes and long turns, and for the most memory that they have had.
pub(super) fn check_logs(site: &mut Site) {
    for place in site.tested_places() {
        let member = site.cluster.member(place);
        let crash = member.crash.map(|status| status.to_string());
        let log = member.log();
        if let Some((_, line)) = busiest_turn(&log).filter(|(cpu_s, _)| *cpu_s > TURN_CPU_MAX_S) {
            site.find("turn", format!("m{place}: {line}"));
        }
        if let Some(text) = find_panic(&log).map(str::to_owned).or(crash) {
            site.find("panic", format!("m{place}: {text:.300}"));
        }
        let mib = site
            .supervisor
            .memory_bytes
            .get(&place)
            .map(|bytes| bytes >> 20);
        match (mib, site.settings.memory_limit_mib) {
            (None, _) => site.find("memory", format!("m{place} was never measured")),
            (Some(mib), Some(limit)) if mib > limit => {
                site.find("memory", format!("m{place} has had {mib} MiB"))
            }
            _ => {}
        }
    }
}
