//! Writes objects again that the garbage collector of Kubernetes has deleted, because it had not yet seen their owners come back.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_kubernetes::Identity;

use super::change_file::{Change, ChangeFile};
use super::pages;
use super::write::Writer;
use crate::failure::Outcome;
use crate::run::invocation::Connected;
use crate::terminal::show_progress;

/// Time in which the garbage collector deletes an object that it takes for an orphan.
const COLLECTION_TIME: Duration = Duration::from_secs(3);
/// Most times that an object is written again. Its owner may really be missing.
const REWRITES_MAX: usize = 3;

/// The state of a restored object.
enum Fate {
    Stays,
    /// It is gone, or its owner's controller has created a substitute. The change brings it back.
    Collected(Change),
    /// Somebody else has created an object with its name.
    Displaced(Bytes),
}

/// Waits until the restored objects at these positions of the file stay. Warns about those that do not.
pub(super) async fn write_again(
    writer: &mut Writer<'_>,
    file: &mut ChangeFile,
    positions: &[u64],
) -> Outcome {
    let mut has_written = !positions.is_empty();
    let mut rewrites = 0;
    let mut lost = BTreeSet::new();
    while std::mem::take(&mut has_written) {
        show_progress("waiting for the garbage collector of Kubernetes");
        tokio::time::sleep(COLLECTION_TIME).await;
        for position in positions {
            match fate_of(writer.ctx, file.read_at(*position)?).await? {
                Fate::Stays => {}
                Fate::Collected(change) if rewrites < REWRITES_MAX => {
                    writer.rewrite(change).await?;
                    has_written = true;
                }
                Fate::Collected(Change { key, .. }) | Fate::Displaced(key) => {
                    lost.insert(key);
                }
            }
        }
        rewrites += 1;
    }
    show_progress("");
    for key in lost {
        writer.report.warn_of_loss(&key);
    }
    Ok(())
}

async fn fate_of(ctx: &Connected, written: Change) -> Outcome<Fate> {
    let Some(old) = written
        .old
        .as_ref()
        .and_then(|old| Identity::of(&old.value))
    else {
        return Ok(Fate::Stays);
    };
    let now = pages::current(ctx, &written.key).await?;
    if let Some(now) = &now {
        let present = Identity::of(&now.value).unwrap_or_default();
        if present.uid == old.uid {
            return Ok(Fate::Stays);
        }
        if present.owners != old.owners {
            return Ok(Fate::Displaced(written.key));
        }
    }
    Ok(Fate::Collected(Change {
        is_replacement: now.is_some(),
        seen_revision: now.map_or(0, |now| now.mod_revision),
        ..written
    }))
}
