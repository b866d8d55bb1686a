//! Procedures and mistakes around the archive.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::ctl::Ctl;
use super::health::{metrics, read_keys, settle};
use super::procedures::restart_each;
use super::restores::SEVERAL;
use super::settings::{ARCHIVE, KEY_FILE};
use super::site::{STEP_TIMEOUT, Site};
use crate::cluster::{DiskKind, Member};
use crate::failure::Outcome;
use crate::ports::free_port;
use crate::random::Random;

/// Time in which the writer checks the archive twice, while clients write.
const CHECK_TIME: Duration = Duration::from_secs(13);

/// Returns a line of a key file.
pub(super) fn new_key(random: &mut Random) -> String {
    String::from_iter([(); 4].map(|()| format!("{:016x}", random.number()))) + "\n"
}

/// Waits until a member says that the archive has this revision, if there is a backup.
pub(super) fn wait_until_current(site: &mut Site, revision: i64) -> Outcome {
    #[expect(clippy::cast_precision_loss, reason = "a run has few revisions")]
    let is_current = |site: &Site, place| {
        let names = [
            "quorate_backup_writer",
            "quorate_backup_failing",
            "quorate_backup_revision",
        ];
        let [writer, failing, archived] = metrics(site, place, names);
        writer == Some(1.0) && failing == Some(0.0) && archived >= Some(revision as f64)
    };
    site.wait_until("the writer says that the archive is current", |site| {
        !site.settings.has_backup
            || site
                .tested_places()
                .into_iter()
                .any(|place| is_current(site, place))
    })
}

/// Waits until the members say that the archive is whole again after a loss. From then on they must keep each moment.
pub(super) fn end_loss(site: &mut Site) -> Outcome {
    let (revision, _) = site.retry(STEP_TIMEOUT, |site| read_keys(site, 0, 0))?;
    wait_until_current(site, revision)?;
    site.lost_until = site.load.begin().elapsed();
    Ok(())
}

/// Adds a key as a further line, and then moves it to the first one.
pub(super) fn rotate_key(site: &mut Site) -> Outcome {
    let path = site.dir().join(KEY_FILE);
    let old = fs::read_to_string(&path)?;
    let new = new_key(&mut site.random);
    for text in [format!("{old}{new}"), format!("{new}{old}")] {
        write_keys(site, &text)?;
        restart_each(site)?;
    }
    Ok(())
}

pub(super) fn overwrite_key(site: &mut Site) -> Outcome {
    let key = new_key(&mut site.random);
    write_keys(site, &key)?;
    restart_each(site)
}

/// Replaces the key file at once, because a member may be starting.
fn write_keys(site: &mut Site, text: &str) -> Outcome {
    let path = site.new_path();
    fs::write(&path, text)?;
    Ok(fs::rename(path, site.dir().join(KEY_FILE))?)
}

/// Deletes all objects, or some, as a lifecycle rule does.
pub(super) fn lose_objects(site: &mut Site) -> Outcome {
    let one_in = site.random.pick(&[1, 3, 10]);
    let mut random = Random::new(site.random.number());
    for path in files_below(&site.dir().join(ARCHIVE)) {
        if random.one_in(one_in) && fs::remove_file(&path).is_ok() {
            site.note(format_args!("delete {}", path.display()));
        }
    }
    settle(site)?;
    site.sleep(CHECK_TIME)
}

fn files_below(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .flat_map(|entry| files_below(&entry.path()))
            .collect(),
        Err(_) => vec![path.to_owned()],
    }
}

/// Takes the directory away as an unmounted share, which hides what was written below its mount point when it returns.
pub(super) fn miss_directory(site: &mut Site) -> Outcome {
    let dir = site.dir().join(ARCHIVE);
    let away = site.new_path();
    let hidden = site.new_path();
    fs::rename(&dir, &away)?;
    site.linger(1_000, 5_000)?;
    site.retry(CHECK_TIME, |_| {
        // It exists only if a member has created it.
        let _ = fs::rename(&dir, &hidden);
        Ok(fs::rename(&away, &dir)?)
    })?;
    settle(site)?;
    site.sleep(CHECK_TIME)
}

/// Restores the newest moment, and runs a member on it for some seconds with the variables of the archive.
pub(super) fn try_restore(site: &mut Site) -> Outcome {
    let file = site.new_path().display().to_string();
    let dir = site.new_path();
    let restore = |site: &mut Site| match Ctl::run(site, &format!("backup restore {file}")) {
        Err(refusal) if site.has_forked && refusal.to_string().contains(SEVERAL) => Ok(false),
        result => result.map(|_| true),
    };
    if !site.retry(STEP_TIMEOUT, restore)? {
        return Ok(());
    }
    site.has_forked = true;
    let client = free_port();
    let peer = free_port();
    let binary = site.settings.tested.clone();
    let mut trial = Member::new(
        "default".to_owned(),
        binary,
        [client, peer, peer],
        dir,
        DiskKind::Plain,
    )?;
    trial.initial_cluster = format!("default={}", trial.peer_url());
    let variables = site.settings.archive_variables(site.dir()).into_iter();
    trial.args = variables
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    Ctl::run(
        site,
        &format!(
            "snapshot restore {file} --data-dir {}",
            trial.data_dir().display()
        ),
    )?;
    trial.spawn()?;
    site.wait_until("the member of the trial serves", |_| trial.is_ready())?;
    site.linger(3_000, 5_000)
}
