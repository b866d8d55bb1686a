//! Compares restored moments with what the clients were told.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use prost::Message as _;
use quorate_disk::RealDisk;
use quorate_proto::mvccpb::KeyValue;
use quorate_snap::ImageReader;

use super::archive::wait_until_current;
use super::ctl::Ctl;
use super::site::Site;
use crate::checker::{Call, Kv, OpResult, Recording, state_at};
use crate::cluster::translate::kvs;
use crate::failure::{Failure, Outcome};

/// Numbers of the drawn revisions and times.
const REVISIONS: usize = 3;
const TIMES: usize = 10;
/// Error of a time that the manual allows, in microseconds.
const TIME_ERROR_US: u64 = 1_500_000;
/// Part of the error for a time that no member knows, and the text before the timelines that fit.
const TIME_UNKNOWN: &str = "that time corresponds to one of the revisions";
pub(super) const SEVERAL: &str = "several timelines have that moment: ";
/// Warning for a time after the end of a timeline.
const ENDS_BEFORE: &str = "the archive ends before that time";
/// Parts of the errors for a moment whose objects are gone, or cannot be decrypted.
const LOST: [&str; 4] = [
    ENDS_BEFORE,
    "is missing",
    "which is not in the key file",
    "does not cover that time or revision",
];
/// Log messages with which a member says that moments cannot be restored.
const HOLES: [&str; 2] = [
    "the archive has a gap",
    "the archive cannot restore the newest moment",
];

/// Restores the newest moment, and moments of the writes that began after the first base. Returns the number of those that were compared.
pub(super) fn check(
    site: &mut Site,
    recording: &Recording,
    archived_from: Duration,
) -> Outcome<usize> {
    let calls = recording
        .calls
        .iter()
        .filter(|call| Duration::from_micros(call.begun_us) > archived_from);
    let writes = Vec::from_iter(calls.filter_map(|call| Some((revision_of_put(call)?, call))));
    if !site.settings.has_backup || writes.is_empty() {
        return Ok(0);
    }
    let last = recording.hashes[0].revision;
    wait_until_current(site, last)?;
    // `restore` below names a timeline if it has to, and compares the data.
    let plain = format!("backup restore {}", site.new_path().display());
    if Ctl::run(site, "backup status").is_ok()
        && let Err(refusal) = Ctl::run(site, &plain)
    {
        site.find("archive", format!("the status is green, and {refusal}"));
    }
    let mut moments = vec![(String::new(), last..=last, None)];
    for _ in 0..REVISIONS {
        let (revision, call) = site.random.pick(&writes);
        moments.push((
            format!(" --to-revision {revision}"),
            revision..=revision,
            Some(call.begun_us),
        ));
    }
    let begin = SystemTime::now() - site.load.begin().elapsed();
    for at_us in draw_times_us(site, &writes) {
        let before = writes
            .iter()
            .filter(|(_, call)| call.ended_us + TIME_ERROR_US < at_us);
        let after = writes
            .iter()
            .filter(|(_, call)| call.begun_us > at_us + TIME_ERROR_US);
        let first = before.map(|(revision, _)| *revision).max().unwrap_or(0);
        let end = after
            .map(|(revision, _)| revision - 1)
            .min()
            .unwrap_or(last);
        moments.push((
            format!(
                " --to-time {}",
                rfc3339(begin + Duration::from_micros(at_us))
            ),
            first..=end,
            Some(at_us.saturating_sub(TIME_ERROR_US)),
        ));
    }
    let lost_until = lost_until(site);
    let mut compared = 0;
    for (flags, revisions, earliest_us) in moments {
        let may_be_lost = earliest_us.is_some_and(|us| Duration::from_micros(us) < lost_until);
        match restore(site, recording, &flags, &revisions) {
            Ok(None) => compared += 1,
            Ok(Some(difference)) => {
                site.find("archive", format!("backup restore{flags} {difference}"))
            }
            Err(refusal) if is_excused(&refusal.to_string(), may_be_lost) => {}
            Err(refusal) => site.find("archive", format!("the members are content, and {refusal}")),
        }
    }
    Ok(compared)
}

/// Returns the time of the recording before which moments may be lost. That is any time if a member has said so.
fn lost_until(site: &Site) -> Duration {
    let has_logged_hole = |place| {
        let log = site.cluster.member(place).log();
        HOLES.iter().any(|text| log.contains(text))
    };
    match site.tested_places().into_iter().any(has_logged_hole) {
        true => Duration::MAX,
        false => site.lost_until,
    }
}

fn is_excused(refusal: &str, may_be_lost: bool) -> bool {
    refusal.contains(TIME_UNKNOWN) || may_be_lost && LOST.iter().any(|text| refusal.contains(text))
}

/// Returns times at which writes were acknowledged. Most are at the ends of the longest faults, when a member was furthest behind.
fn draw_times_us(site: &mut Site, writes: &[(i64, &Call)]) -> Vec<u64> {
    let mut faults = site.faults.times.clone();
    faults.sort_by_key(|(begin, end)| *end - *begin);
    let last_before = |(_, end): &(Instant, Instant)| {
        let times = writes.iter().map(|(_, call)| call.ended_us);
        times
            .filter(|us| Duration::from_micros(*us) < *end - site.load.begin())
            .max()
    };
    let mut times = Vec::from_iter(faults.iter().rev().filter_map(last_before).take(TIMES - 2));
    times.resize_with(TIMES, || site.random.pick(writes).1.ended_us);
    times
}

fn revision_of_put(call: &Call) -> Option<i64> {
    let answer = call.reply.answer()?;
    let is_put = |result: &OpResult| matches!(result, OpResult::Put(_));
    answer.results.iter().any(is_put).then_some(answer.revision)
}

/// Restores a moment that has one of these revisions, and returns how it differs. If the command asks for a timeline, each is restored.
fn restore(
    site: &mut Site,
    recording: &Recording,
    flags: &str,
    revisions: &RangeInclusive<i64>,
) -> Outcome<Option<String>> {
    let file = site.new_path();
    let line = format!("backup restore {} --bump-revision 0{flags}", file.display());
    // A named timeline that has ended gives its last moment, and says that this is not the requested one.
    let is_other_moment =
        |output: &String| flags.contains("--timeline") && output.contains(ENDS_BEFORE);
    let result = Ctl::run(site, &line);
    let warning = result
        .as_ref()
        .ok()
        .filter(|output| is_other_moment(output))
        .cloned();
    if let Err(refusal) = result {
        let text = refusal.to_string();
        let (_, list) = text
            .split_once(SEVERAL)
            .filter(|_| !flags.contains("--timeline"))
            .ok_or(refusal)?;
        let is_in_selector = |c: char| c.is_ascii_hexdigit() || c == '@';
        let selectors = list
            .split(|c| !is_in_selector(c))
            .filter(|word| word.len() >= 16);
        let results = Vec::from_iter(selectors.map(|selector| {
            restore(
                site,
                recording,
                &format!("{flags} --timeline {selector}"),
                revisions,
            )
        }));
        return judge_timelines(results, site.has_forked)
            .unwrap_or_else(|| Err(Failure::new(text)));
    }
    let (revision, keys) = read_snapshot(&file)?;
    std::fs::remove_file(file)?;
    if let Some(warning) = warning.filter(|_| revision < *revisions.start()) {
        return Err(Failure::new(warning));
    }
    if !revisions.contains(&revision) {
        return Ok(Some(format!(
            "gives revision {revision}, not one of {revisions:?}"
        )));
    }
    let is_right = state_at(recording, revision).is_some_and(|told| told == keys);
    Ok((!is_right).then(|| format!("gives other keys than revision {revision} had")))
}

/// Returns the result that counts among those of several timelines. Without a fork, no timeline may differ. With one, the clients'
/// history is that of a timeline which is right, or else of one that refuses. One that has ended before cannot speak for the others.
fn judge_timelines(
    results: Vec<Outcome<Option<String>>>,
    has_forked: bool,
) -> Option<Outcome<Option<String>>> {
    results.into_iter().min_by_key(|result| match result {
        Ok(Some(_)) if !has_forked => 0,
        Ok(None) => 1,
        Err(refusal) if !refusal.to_string().contains(ENDS_BEFORE) => 2,
        Err(_) => 3,
        Ok(Some(_)) => 4,
    })
}

/// Returns the revision of a snapshot file, and its keys.
fn read_snapshot(path: &Path) -> Outcome<(i64, Vec<Kv>)> {
    let failure = |error: &dyn std::error::Error| Failure::new(error.to_string());
    let image = ImageReader::open(&RealDisk, path).map_err(|e| failure(&e))?;
    let mut revision = 1;
    let mut keys = BTreeMap::new();
    for row in image.rows(b"key") {
        let (position, record) = row.map_err(|e| failure(&e))?;
        revision = position
            .first_chunk()
            .copied()
            .map_or(0, i64::from_be_bytes);
        let kv = KeyValue::decode(record).map_err(|e| failure(&e))?;
        // The record of a deletion has only its key.
        match kv.version {
            0 => keys.remove(&kv.key),
            _ => keys.insert(kv.key.clone(), kv),
        };
    }
    Ok((revision, kvs(keys.into_values().collect())))
}

fn rfc3339(time: SystemTime) -> String {
    let nanos = time
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_nanos();
    quorate_go_std::time::format_rfc3339(nanos.try_into().unwrap_or(i64::MAX))
}
