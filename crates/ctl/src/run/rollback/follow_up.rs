//! The rest of a deletion that a rollback has stopped. The controller of Kubernetes finishes the pass that it has begun.

use std::time::Duration;

use quorate_insight::selection::Selection;

use super::changes::Changes;
use super::earlier::Earlier;
use super::write::{self, Left, Writer};
use crate::failure::Outcome;
use crate::run::invocation::Connected;
use crate::terminal::show_progress;

/// Time between two looks at a deletion that was stopped, and the number of looks without a new deletion after which it has ended.
const FOLLOW_UP_INTERVAL: Duration = Duration::from_secs(1);
const QUIET_FOLLOW_UPS: usize = 5;

/// Brings back each object that is deleted, until the deletions have ended.
pub(super) async fn follow_up<'a>(
    ctx: &'a Connected,
    selection: &Selection,
    mut earlier: Earlier<'a>,
    writer: &mut Writer<'_>,
) -> Outcome<Left> {
    let mut left = Left::default();
    let mut quiet_looks = 0;
    while quiet_looks < QUIET_FOLLOW_UPS && !left.has_refused() {
        show_progress("waiting until Kubernetes has stopped deleting");
        tokio::time::sleep(FOLLOW_UP_INTERVAL).await;
        earlier = earlier.select(selection);
        let warnings = earlier.read_deletions(ctx, selection).await?;
        let mut now = earlier.current(ctx, selection);
        let changes = Changes::between(ctx, &mut earlier, &mut now, writer.report).await?;
        for warning in warnings.iter().chain(&changes.warnings) {
            writer.report.warn(warning.clone());
        }
        let written_before = writer.report.written;
        left = write::write_all(writer, changes).await?;
        quiet_looks = match writer.report.written > written_before {
            true => 0,
            false => quiet_looks + 1,
        };
    }
    Ok(left)
}
