//! The command `migrate` of etcdutl, which works on the files of a stopped member.

use quorate_backend::Table;
use quorate_go_std::strconv::parse_int;

use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags, Group};
use crate::commands::data;
use crate::failure::{Failure, Outcome};
use crate::log;
use crate::shared::flags::DATA_DIR;
use crate::shared::offline::{AnyResult, finish_replacements, open_data_dir};

const FORCE: Flag<bool> = Flag::new("force", "allow an unsupported version");
const TARGET_VERSION: Flag<String> =
    Flag::new("target-version", "target version as X.Y (3.5 or later)");

pub(crate) const COMMAND: Command = Command::new(
    "migrate",
    "Sets the storage version of a stopped member",
    |call| migrate(&call.flags),
)
.under(Heading::Maintenance)
.flags(&[&DATA_DIR, &FORCE, &TARGET_VERSION])
.checks(|call| call.check_required(&Group(&[&DATA_DIR, &TARGET_VERSION])));

const STORAGE_VERSION_KEY: &[u8] = b"storageVersion";

/// Oldest storage version. It is stored as the absence of a version.
const VERSION_MIN: Version = (3, 5);

const VERSION_MAX: Version = (3, 7);

/// Major and minor version.
type Version = (i64, i64);

/// Sets the storage version of a data directory.
///
/// Source: etcd v3.7.1 `etcdutl/etcdutl/migrate_command.go`.
///
/// Differs from etcd: the log is not searched for entries that an older etcd cannot read, since etcd never reads this log.
fn migrate(flags: &Flags) -> Outcome {
    let target = target_version(&flags.get(&TARGET_VERSION)).map_err(Failure::bad_args)?;
    set_storage_version(flags, target).map_err(|error| Failure::error(error.to_string()))
}

/// Parses a storage version of the form `X.Y`. Fails if it is older than 3.5.
fn target_version(text: &str) -> Result<Version, String> {
    let parts: Vec<&str> = text.split('.').collect();
    let [major, minor] = parts[..] else {
        return Err(format!(
            "wrong target version format, expected \"X.Y\", got {text:?}"
        ));
    };
    let number = |part: &str| {
        parse_int(part.as_bytes(), 10)
            .map_err(|error| format!("failed to parse target version: {error}"))
    };
    match (number(major)?, number(minor)?) {
        (major, minor) if (major, minor) < VERSION_MIN => Err(format!(
            "target version \"{major}.{minor}\" not supported. Minimal \"3.5\""
        )),
        version => Ok(version),
    }
}

/// Writes `target` as the storage version of the database in `--data-dir`, and logs the result. Refuses an unsupported
/// change unless `--force` is set.
fn set_storage_version(flags: &Flags, target: Version) -> AnyResult<()> {
    finish_replacements(flags)?;
    let backend = open_data_dir(&data::disk(), flags)?;
    let current = match backend.read()?.get(Table::Meta, STORAGE_VERSION_KEY)? {
        Some(stored) => {
            // It is stored as `X.Y.0`.
            let stored = String::from_utf8_lossy(&stored);
            let (major_minor, _) = stored.rsplit_once('.').unwrap_or_default();
            target_version(major_minor)?
        }
        None => VERSION_MIN,
    };
    let (major, minor) = target;
    let text = format!("{major}.{minor}");
    if current == target {
        log::write(
            "info",
            "storage version up-to-date",
            &[("storage-version", &text)],
        );
        return Ok(());
    }
    let refusal = migration_error(current, target);
    if let Some(error) = &refusal
        && !flags.get(&FORCE)
    {
        return Err(format!("cannot create migration plan: {error}").into());
    }
    let mut txn = backend.maintenance()?;
    // etcd 3.5 has no storage version, so it is represented by a missing key.
    if target == VERSION_MIN {
        txn.delete(Table::Meta, STORAGE_VERSION_KEY);
    } else {
        txn.put(Table::Meta, STORAGE_VERSION_KEY, format!("{text}.0").into());
    }
    txn.commit()?;
    match refusal {
        Some(_) => log::write(
            "warn",
            "forcefully set storage version",
            &[("storage-version", &text)],
        ),
        None => log::write(
            "info",
            "updated storage version",
            &[("new-storage-version", &format!("{text}.0"))],
        ),
    }
    Ok(())
}

/// Returns the reason why the storage version cannot change from `current` to `target`, or `None` if it can.
///
/// Source: etcd v3.7.1 `server/storage/schema/migration.go` `newPlan`.
fn migration_error(current: Version, target: Version) -> Option<String> {
    let (current_major, _) = current;
    let (target_major, _) = target;
    if current_major != target_major {
        return Some("changing major storage version is not supported".to_owned());
    }
    // The error names the first unsupported version on the way from `current` to `target`.
    let (major, minor) = if current > VERSION_MAX {
        current
    } else if target > VERSION_MAX {
        let (major, minor) = VERSION_MAX;
        (major, minor + 1)
    } else {
        return None;
    };
    Some(format!("version \"{major}.{minor}.0\" is not supported"))
}
