//! The list of an operator's procedures, and those of them that need no module of their own.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;

use quorate_proto::etcdserverpb as pb;

use super::ctl::Ctl;
use super::health::{check_diagnosis, check_doctor, is_ready, settle, wait_whole};
use super::mistakes::{self, Mistake};
use super::restores::SEVERAL;
use super::settings::Settings;
use super::site::{STEP_TIMEOUT, Site, VOTERS};
use super::{archive, bursts, directories, limits, membership};
use crate::checker::{KeyRange, UNRECORDED_PREFIX};
use crate::cluster::translate::kvs;
use crate::cluster::{DirectoryLoss, DiskKind, Place};
use crate::failure::{Failure, Outcome};
use crate::random::Random;
use crate::requests::{delete_between, operation, put_request, range_between};

/// Number of procedures in a run.
const PROCEDURES: usize = 4;
/// Longest time for which faults begin during one procedure.
const STORM_TIME_MAX: Duration = Duration::from_secs(18);
/// Time in which damaged members must have repaired themselves, or have said that they cannot.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(40);

/// Something that an operator does, or that happens to one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Procedure {
    /// Asks `doctor` again and again during faults, and then about one that is planted.
    Doctor,
    /// Restarts one member after the other.
    RollingRestart,
    /// Replaces a member.
    Replace,
    /// Empties the directory of a member that has `--rejoin`.
    LoseDisk,
    /// Takes the directory from a running member.
    LoseDirectory(DirectoryLoss),
    /// Flips bits in the databases of members, and scrubs them.
    Damage,
    /// Deletes keys, and undoes that.
    Undo,
    /// Sends many large calls at once.
    Burst,
    /// Creates keys until a limit refuses them, and deletes them.
    RunAway,
    /// Makes a mistake that may begin a second history.
    Mistake(Mistake),
    /// Changes the key of the archive by the manual.
    RotateKey,
    /// Overwrites the key file of the archive.
    OverwriteKey,
    /// Deletes objects of the archive.
    LoseObjects,
    /// Takes the directory of the archive away for a while.
    MissArchive,
    /// Tries a restored moment with a member that inherits the URL of the archive.
    Trial,
}

impl Procedure {
    /// Draws the procedures of a run from those that apply to its settings.
    pub(super) fn draw_list(settings: &Settings, random: &mut Random) -> Vec<Procedure> {
        use DirectoryLoss::{Deleted, Moved, Overmounted};
        use Procedure::*;
        use mistakes::Mistake::{Force, MissingVolume, OldCopy, Restore};
        let groups = [
            (true, &[Doctor, RollingRestart, Replace, Damage, Undo][..]),
            (settings.rejoins, &[LoseDisk]),
            (true, &[Deleted, Moved].map(LoseDirectory)),
            (
                Overmounted.missing_requirement().is_none(),
                &[LoseDirectory(Overmounted)],
            ),
            (settings.has_limits, &[RunAway]),
            (settings.disk != DiskKind::Small, &[Burst]),
            // Members of etcd and of the last release tell no history, so two histories mix among them.
            (
                settings.other.is_none(),
                &[MissingVolume, OldCopy, Force, Restore].map(Mistake),
            ),
            (settings.has_backup, &[LoseObjects, MissArchive, Trial]),
            (settings.is_encrypted, &[RotateKey, OverwriteKey]),
        ];
        let groups = groups.into_iter().filter(|(applies, _)| *applies);
        let all = Vec::from_iter(groups.flat_map(|(_, procedures)| procedures.iter().copied()));
        (0..PROCEDURES).map(|_| random.pick(&all)).collect()
    }

    /// Runs the procedure, mostly among faults, and waits until the cluster is whole.
    pub(super) fn run(self, site: &mut Site) -> Outcome {
        site.note(format_args!("== {self:?}"));
        let storm = site.random.between(Duration::ZERO, STORM_TIME_MAX);
        site.faults
            .begin_storm(storm * u32::from(!site.random.one_in(4)));
        site.linger(0, 2_000)?;
        let voter = site.random.pick(&VOTERS);
        match self {
            Procedure::Doctor => ask_doctor(site),
            Procedure::RollingRestart => restart_each(site),
            Procedure::Replace if site.random.one_in(2) => membership::enrol(site, voter),
            Procedure::Replace => membership::replace(site, voter),
            Procedure::LoseDisk => lose_disk(site),
            Procedure::LoseDirectory(loss) => {
                let place = tested_voters(site)[0];
                directories::lose(site, place, loss)
            }
            Procedure::Damage => damage(site),
            Procedure::Undo => undo(site),
            Procedure::Burst => bursts::run(site),
            Procedure::RunAway => limits::run_away(site),
            Procedure::Mistake(mistake) => mistakes::run(site, mistake),
            Procedure::RotateKey => archive::rotate_key(site),
            Procedure::OverwriteKey => archive::overwrite_key(site),
            Procedure::LoseObjects => archive::lose_objects(site),
            Procedure::MissArchive => archive::miss_directory(site),
            Procedure::Trial => archive::try_restore(site),
        }?;
        settle(site)?;
        if let Procedure::Mistake(_) | Procedure::OverwriteKey | Procedure::LoseObjects = self {
            archive::end_loss(site)?;
        }
        membership::reset_flags(site);
        Ok(())
    }
}

fn ask_doctor(site: &mut Site) -> Outcome {
    for _ in 0..4 {
        site.faults.begin_storm(STORM_TIME_MAX / 4);
        site.linger(1_000, 4_000)?;
        check_doctor(site)?;
    }
    check_diagnosis(site)
}

/// Restarts each member when the one before is ready.
pub(super) fn restart_each(site: &mut Site) -> Outcome {
    for place in site.random.shuffled(site.cluster.places()) {
        site.stop(&[place])?;
        site.start_members(&[place])?;
        site.wait_until("a restarted member is ready", |site| is_ready(site, place))?;
    }
    Ok(())
}

/// Returns the voters that run the server under test, in any order.
fn tested_voters(site: &mut Site) -> Vec<Place> {
    let voters = VOTERS
        .into_iter()
        .filter(|place| site.settings.is_tested(*place));
    site.random.shuffled(voters.collect())
}

fn lose_disk(site: &mut Site) -> Outcome {
    let place = tested_voters(site)[0];
    membership::discard(site, place)?;
    site.start_members(&[place])
}

/// Damages one member, or two if the third can repair them. A member that says that it cannot be repaired is replaced.
fn damage(site: &mut Site) -> Outcome {
    let mut damaged = tested_voters(site);
    damaged.truncate(site.random.pick(&[1, damaged.len() - 1]));
    site.damaged.extend(&damaged);
    for place in &damaged {
        let is_stopped = site.random.one_in(3);
        site.stop(&[*place][..usize::from(is_stopped)])?;
        flip_bits(site, *place)?;
        site.start_members(&[*place])?;
    }
    let places = site.cluster.places();
    site.retry(2 * STEP_TIMEOUT, |site| {
        if let Err(failure) = wait_whole(site, &places, REPAIR_TIMEOUT) {
            let gives_up = |place: &&Place| {
                site.cluster
                    .member(**place)
                    .log()
                    .contains("cannot repair this member")
            };
            let unready = damaged
                .iter()
                .filter(|place| !is_ready(site, **place))
                .find(gives_up);
            membership::enrol(site, *unready.ok_or(failure)?)?;
        }
        site.sleep(Duration::from_secs(1))?;
        Ctl::run(site, "scrub --cluster").map(drop)
    })
}

/// Flips a bit in some of the pages that a member's database has written.
fn flip_bits(site: &mut Site, place: Place) -> Outcome {
    const PAGE_BYTES: u64 = 4_096;
    let path = site
        .cluster
        .member(place)
        .data_dir()
        .join("member/snap/quorate.db");
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut written = Vec::new();
    for page in 1..file.metadata()?.len() / PAGE_BYTES {
        let at = page * PAGE_BYTES + site.random.below(256);
        let mut byte = [0];
        if file.read_at(&mut byte, at)? == 1 && byte != [0] {
            written.push((at, byte[0]));
        }
    }
    if written.is_empty() {
        return Err(Failure::new(format!("m{place} has no page to damage")));
    }
    let count = written.len().div_ceil(site.random.pick(&[2, 20]));
    site.note(format_args!("damage {count} pages of m{place}"));
    for (at, byte) in site.random.shuffled(written).into_iter().take(count) {
        file.write_all_at(&[byte ^ 1], at)?;
    }
    Ok(())
}

pub(super) fn undo(site: &mut Site) -> Outcome {
    use pb::request_op::Request::{RequestDeleteRange, RequestPut};
    let prefix = format!("{UNRECORDED_PREFIX}undo-{:x}/", site.random.number());
    let KeyRange {
        key,
        end: range_end,
    } = KeyRange::prefix(prefix.as_bytes());
    let put = |number| {
        RequestPut(put_request(
            format!("{prefix}{number}"),
            format!("{number}"),
        ))
    };
    let range = range_between(key.clone(), range_end.clone());
    let read = |site: &mut Site| -> Outcome<_> {
        let response: pb::RangeResponse = site.cluster.call_any(None, "KV/Range", &range)?;
        let pairs = kvs(response.kvs).into_iter().map(|kv| (kv.key, kv.value));
        Ok((
            response.header.unwrap_or_default().revision,
            Vec::from_iter(pairs),
        ))
    };
    write_once(site, (0..100).map(put).collect())?;
    let (revision, before) = site.retry(STEP_TIMEOUT, read)?;
    write_once(
        site,
        vec![RequestDeleteRange(delete_between(key, range_end))],
    )?;
    write_once(site, (90..110).map(put).collect())?;
    site.linger(0, 4_000)?;
    let line = format!("rollback {prefix} --to-revision {revision} --yes");
    Ctl::interrupt(site, &line)?;
    if !site.retry(STEP_TIMEOUT, |site| roll_back(site, &line))? {
        return Ok(());
    }
    if site.retry(STEP_TIMEOUT, read)?.1 != before {
        site.find("undo", format!("{line} has succeeded with other keys"));
    }
    Ok(())
}

/// Runs a rollback. Returns false if it is refused for a reason that the manual gives.
fn roll_back(site: &mut Site, line: &str) -> Outcome<bool> {
    let Err(refusal) = Ctl::run(site, line) else {
        return Ok(true);
    };
    // The load compacts the history within seconds, and then only an archive has the keys.
    let text = refusal.to_string();
    let is_gone = !site.settings.has_backup && text.contains("compacted");
    let is_ambiguous = site.has_forked && text.contains(SEVERAL);
    (is_gone || is_ambiguous).then_some(false).ok_or(refusal)
}

/// Repeats a transaction until it succeeds. Only one of the attempts has an effect, even if others arrive late.
fn write_once(site: &mut Site, requests: Vec<pb::request_op::Request>) -> Outcome {
    let key: bytes::Bytes = format!("{UNRECORDED_PREFIX}done-{:x}", site.random.number()).into();
    let mark = pb::request_op::Request::RequestPut(put_request(key.clone(), ""));
    let is_missing = pb::Compare {
        key,
        target_union: Some(pb::compare::TargetUnion::Version(0)),
        ..pb::Compare::default()
    };
    let operations = requests.into_iter().chain([mark]).map(operation);
    let txn = pb::TxnRequest {
        compare: vec![is_missing],
        success: operations.collect(),
        failure: Vec::new(),
    };
    site.retry(STEP_TIMEOUT, |site| {
        let response = site
            .cluster
            .call_any::<_, pb::TxnResponse>(None, "KV/Txn", &txn);
        response.map(drop).map_err(Failure::from)
    })
}
