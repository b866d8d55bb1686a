//! Writes objects again that the garbage collector of Kubernetes has deleted, because it had not yet seen their owners come back.

use std::time::Duration;

use quorate_insight::text::escape;
use quorate_kubernetes::Identity;
use quorate_proto::etcdserverpb::RangeRequest;

use super::change_file::{Change, ChangeReader};
use super::pages::range;
use super::report::Report;
use super::write::write_one;
use crate::failure::Outcome;
use crate::run::invocation::{Connected, to_failure};
use crate::terminal::show_progress;

/// Time in which the garbage collector deletes an object that it takes for an orphan.
const COLLECTION_TIME: Duration = Duration::from_secs(3);
/// Most times that an object is written again. Its owner may really be missing.
const REWRITES_MAX: usize = 2;

/// Waits until the restored objects at these positions of the file stay. Warns about those that do not.
pub(super) async fn write_again(
    ctx: &Connected,
    file: &mut ChangeReader,
    positions: &[u64],
    report: &mut Report,
) -> Outcome {
    let mut may_be_lost = !positions.is_empty();
    let mut rewrites = 0;
    while std::mem::take(&mut may_be_lost) {
        show_progress("waiting for the garbage collector of Kubernetes");
        tokio::time::sleep(COLLECTION_TIME).await;
        for position in positions {
            let Some(change) = change_if_lost(ctx, file.read_at(*position)?).await? else {
                continue;
            };
            if rewrites == REWRITES_MAX {
                let key = escape(&change.key);
                report.warn(format!(
                    "Kubernetes has deleted {key} again; check that its owner exists"
                ));
            } else {
                write_one(ctx, change).await?;
                may_be_lost = true;
            }
        }
        rewrites += 1;
    }
    show_progress("");
    Ok(())
}

/// Returns the change that brings a written object back, if its key is gone or has another object.
async fn change_if_lost(ctx: &Connected, written: Change) -> Outcome<Option<Change>> {
    let Some(old) = &written.old else {
        return Ok(None);
    };
    let request = RangeRequest {
        key: written.key.clone(),
        ..RangeRequest::default()
    };
    let now = range(ctx, &request).await.map_err(to_failure)?.kvs.pop();
    let uid_of = |value: &[u8]| Identity::of(value).map(|identity| identity.uid);
    if now
        .as_ref()
        .is_some_and(|now| uid_of(&now.value) == uid_of(&old.value))
    {
        return Ok(None);
    }
    Ok(Some(Change {
        is_replacement: now.is_some(),
        seen_revision: now.map_or(0, |now| now.mod_revision),
        ..written
    }))
}
