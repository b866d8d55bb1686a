//! The command `rollback`: puts the keys with a prefix of a live cluster back to an earlier moment.

mod changes;
mod old_state;
mod pages;
mod write;

use quorate_archive::Target;
use quorate_insight::text::rollback_command;
use quorate_proto::etcdserverpb::ResponseHeader;

use self::changes::Changes;
use self::pages::{Origin, Pages};
use super::Invocation;
use super::backup::opened::{Location, until_signal};
use super::backup::{confirm, moment};
use super::invocation::{Connected, to_failure};
use crate::cli::env::variable;
use crate::failure::{Failure, Outcome};
use crate::shell_words::quote_word;
use crate::terminal::{print, print_error};

pub(super) async fn rollback(invocation: Invocation) -> Outcome {
    let prefix = &prefix(&invocation)?;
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

/// Returns the argument, or `--prefix-hex`.
fn prefix(invocation: &Invocation) -> Outcome<Vec<u8>> {
    let digits = invocation.flags.bytes("prefix-hex");
    let byte = |pair: &[u8]| {
        let digit = |at| char::from(*pair.get(at)?).to_digit(16);
        u8::try_from(digit(0)? << 4 | digit(1)?).ok()
    };
    match (&invocation.args[..], digits.is_empty()) {
        ([prefix], true) => Ok(prefix.clone()),
        ([], false) => Option::from_iter(digits.chunks(2).map(byte)).ok_or_else(|| {
            Failure::bad_args("--prefix-hex needs two hexadecimal digits for each byte")
        }),
        _ => Err(Failure::bad_args(
            "rollback needs one prefix; '' means all keys",
        )),
    }
}

/// Returns the keys at `--until-revision`, if that is given.
async fn until<'a>(
    s: &'a Connected,
    prefix: &[u8],
    back_to: i64,
    location: Option<Location>,
) -> Outcome<Option<Pages<'a>>> {
    let revision = s.flags.int("until-revision");
    if !s.flags.is_given("until-revision") {
        return Ok(None);
    } else if revision < back_to {
        return Err(Failure::bad_args("--until-revision lies before the moment"));
    }
    let (revision, origin) =
        old_state::find(s, prefix, Target::Revision(revision), location).await?;
    Ok(Some(Pages::new(origin, prefix, revision)))
}

async fn run(s: &Connected, prefix: &[u8], target: Target, location: Option<Location>) -> Outcome {
    let (revision, origin) = old_state::find(s, prefix, target, location.clone()).await?;
    let until = until(s, prefix, revision, location).await?;
    let is_partial = until.is_some();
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
    let changes = Changes::between(s, old, until, now, s.flags.bool("dry-run")).await?;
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
    if counts.superseded > 0 {
        print(
            format!(
                "{} skipped, because they were changed later\n",
                counts.superseded
            )
            .as_bytes(),
        );
    }
    if counts.total() == 0 || s.flags.bool("dry-run") {
        return Ok(());
    }
    confirm(&s.flags, "Write these changes?").await?;
    // The undo of a whole prefix comes first, so that it is known after an interruption too.
    let undo = undo_command(s, prefix, current);
    if !is_partial {
        print(format!("To undo this: {undo}\n").as_bytes());
    }
    let left = write::write_all(s, changes).await.inspect_err(|_| {
        print_error(&format!(
            "The rollback is incomplete. To finish it, repeat the command with the moment --to-revision {revision}"
        ));
    })?;
    let written = counts.total() - left.changed_meanwhile - left.lease_ended;
    print(format!("Keys rolled back: {written}\n").as_bytes());
    if is_partial {
        let end = header(s, prefix).await?.revision;
        print(format!("To undo this: {undo} --until-revision {end}\n").as_bytes());
    }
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

/// Returns the command that puts the prefix back to a revision. It reaches the same cluster, and has no password.
fn undo_command(s: &Connected, prefix: &[u8], revision: i64) -> String {
    let mut command = format!("{} --to-revision {revision}", rollback_command(prefix));
    let user = s.flags.string("user");
    let values = [
        ("endpoints", s.settings.endpoints.join(",")),
        ("discovery-srv", s.flags.string("discovery-srv")),
        ("discovery-srv-name", s.flags.string("discovery-srv-name")),
        ("cacert", s.flags.string("cacert")),
        ("cert", s.flags.string("cert")),
        ("key", s.flags.string("key")),
        (
            "user",
            user.split(':').next().unwrap_or_default().to_owned(),
        ),
    ];
    for (name, value) in values {
        // The variable of the user holds for the next command too, and may have the password.
        let is_inherited =
            name == "user" && std::env::var(variable(name)).is_ok_and(|set| set == user);
        if s.flags.is_given(name) && !is_inherited {
            command += &format!(" --{name} {}", quote_word(&value));
        }
    }
    for name in [
        "insecure-discovery",
        "insecure-skip-tls-verify",
        "insecure-transport",
    ] {
        if s.flags.is_given(name) {
            command += &format!(" --{name}={}", s.flags.bool(name));
        }
    }
    command
}
