//! A running member loses its data directory, and gets it back or is replaced.

use std::time::Duration;

use super::health::{is_ready, settle};
use super::membership;
use super::site::Site;
use crate::cluster::Place;
use crate::cluster::lost_directory::{DirectoryLoss, LostDirectory, NOTICE_TIMEOUT};
use crate::failure::Outcome;

/// Longest time from the member's notice until the operator acts, in milliseconds. With `--rejoin`, the member may heal itself before.
const REACTION_MS_MAX: u64 = 8_000;

pub(super) fn lose(site: &mut Site, place: Place, loss: DirectoryLoss) -> Outcome {
    // Under faults, the member could be unready for another reason.
    site.faults.begin_storm(Duration::ZERO);
    settle(site)?;
    // A start on the empty directory would be another mistake.
    site.supervisor.disable(place);
    site.note(format_args!("the directory of m{place} is {loss:?}"));
    let lost = LostDirectory::take(site.cluster.member(place), loss)?;
    let noticed = site.retry(NOTICE_TIMEOUT, |site| {
        lost.check_noticed(site.cluster.member(place), is_ready(site, place))
    });
    if let Err(failure) = noticed {
        site.find("directory", failure.to_string());
    }

    if site.random.one_in(2) {
        site.faults
            .begin_storm(Duration::from_millis(REACTION_MS_MAX));
    }
    site.linger(0, REACTION_MS_MAX)?;
    let may_use_path = site.settings.rejoins;
    if site.random.one_in(3) || loss == DirectoryLoss::Deleted || may_use_path {
        site.stop(&[place])?;
    }
    if !may_use_path && let Err(failure) = lost.check_untouched() {
        site.find("directory", failure.to_string());
    }

    site.note(format_args!("clear the path of m{place}"));
    lost.give_back()?;
    if loss == DirectoryLoss::Deleted && !site.settings.rejoins {
        return membership::enrol(site, place);
    }
    site.start_members(&[place])
}
