//! The command `rollback`: puts the keys with a prefix of a live cluster back to an earlier moment.

mod changes;
mod old_state;
mod pages;
mod write;

use quorate_archive::Target;
use quorate_proto::etcdserverpb::ResponseHeader;

use self::changes::Changes;
use self::pages::{Origin, Pages};
use super::Invocation;
use super::backup::opened::{Location, until_signal};
use super::backup::{confirm, moment};
use super::invocation::{Connected, to_failure};
use crate::failure::{Failure, Outcome};
use crate::terminal::{escape_name, print, print_error};

pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let [prefix] = &invocation.args.clone()[..] else {
        return Err(Failure::bad_args(
            "rollback needs one prefix; '' means all keys",
        ));
    };
    let target = match moment::target(&invocation.flags)? {
        Target::Latest => {
            return Err(Failure::bad_args(
                "rollback needs --to-revision or --to-time",
            ));
        }
        target => target,
    };
    let location = Location::of(&invocation.flags)?;
    let s = invocation.connect().await?;
    until_signal(run(&s, prefix, target, location)).await
}

async fn run(s: &Connected, prefix: &[u8], target: Target, location: Option<Location>) -> Outcome {
    let (revision, origin) = old_state::find(s, prefix, target, location).await?;
    let place = match origin {
        Origin::Cluster(_) => "the history of the cluster",
        Origin::Archive(_) => "the archive",
    };
    print(format!("Back to revision {revision}, from {place}:\n").as_bytes());
    let current = header(s, prefix).await?.revision;
    let (old, now) = (
        Pages::new(origin, prefix, revision),
        Pages::new(Origin::Cluster(s), prefix, current),
    );
    let changes = Changes::between(s, old, now, s.flags.bool("dry-run")).await?;
    let counts = changes.counts;
    let (created, changed, deleted) = (counts.created, counts.changed, counts.deleted);
    print(format!("{created} to create, {changed} to change, {deleted} to delete\n").as_bytes());
    if counts.skipped > 0 {
        print(
            format!(
                "{} skipped, because their leases have ended\n",
                counts.skipped
            )
            .as_bytes(),
        );
    }
    if counts.total() == 0 || s.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&s.flags, "Write these changes?").await?;
    // This comes first, so that it is known after an interruption too.
    print(format!("To undo this: {}\n", undo_command(s, prefix, current)).as_bytes());
    let left = write::write_all(s, changes).await.inspect_err(|_| {
        print_error(&format!(
            "The rollback is incomplete. To finish it, repeat the command with the moment --to-revision {revision}"
        ));
    })?;
    let written = counts.total() - left.changed_meanwhile - left.lease_ended;
    print(format!("Keys rolled back: {written}\n").as_bytes());
    match left.changed_meanwhile {
        0 => Ok(()),
        count => Err(Failure::error(format!(
            "keys that were changed meanwhile, and left as they are: {count}; repeat the command to roll them back too"
        ))),
    }
}

async fn header(s: &Connected, prefix: &[u8]) -> Outcome<ResponseHeader> {
    let response = pages::range(s, &pages::request(prefix, 0, 1)).await;
    Ok(response.map_err(to_failure)?.header.unwrap_or_default())
}

/// Returns the command that puts the prefix back to a revision, quoted for a shell.
fn undo_command(s: &Connected, prefix: &[u8], revision: i64) -> String {
    let quoted = |text: &[u8]| {
        let text = String::from_utf8_lossy(&escape_name(text)).replace('\'', r"'\''");
        format!("'{text}'")
    };
    let (prefix, endpoints) = (
        quoted(prefix),
        quoted(s.settings.endpoints.join(",").as_bytes()),
    );
    let command = format!("quoratectl rollback {prefix} --to-revision {revision}");
    match s.flags.is_given("endpoints") {
        true => format!("{command} --endpoints {endpoints}"),
        false => command,
    }
}
