//! Finds the revisions in which Kubernetes has last deleted a namespace or a definition.

use jiff::Timestamp;
use quorate_insight::deletions::Change;
use quorate_insight::selection::Selection;
use quorate_insight::text::escape;
use quorate_kubernetes::{Container, Identity, Registry};

use crate::failure::{Failure, Outcome};
use crate::run::backup::moment;
use crate::run::backup::opened::Location;
use crate::run::invocation::Connected;
use crate::run::past::{FIRST_WRITE, Past, Visitor};

/// The deletion of a container.
#[derive(Clone, Copy)]
pub(super) struct LastDeletion {
    /// Revision that has marked it as terminating.
    pub(super) begun: i64,
    /// Revision that has deleted its key, or has made it intact again. There is none while it is terminating.
    pub(super) ended: Option<i64>,
    /// True if a rollback has made it intact. That rollback may have been interrupted.
    is_stopped: bool,
    unix_ms: Option<u64>,
    /// False if its value does not show when it was marked.
    is_readable: bool,
}

/// Follows the changes of a container's key.
#[derive(Default)]
struct Search(Option<LastDeletion>);

impl Visitor for Search {
    fn visit(&mut self, change: Change) {
        if change.begins_deletion() {
            let previous = change.previous.as_ref();
            self.0 = Some(LastDeletion {
                begun: change.kv.mod_revision,
                ended: None,
                is_stopped: false,
                unix_ms: change.unix_ms,
                is_readable: previous.is_some_and(|kv| Identity::of(&kv.value).is_some()),
            });
        }
        let Some(deletion) = self.0.as_mut().filter(|last| last.ended.is_none()) else {
            return;
        };
        deletion.is_stopped = !change.is_part_of_deletion();
        if change.is_deletion() || deletion.is_stopped {
            deletion.ended = Some(change.kv.mod_revision);
        }
    }
}

impl LastDeletion {
    /// Searches the cluster's history, and then ever earlier parts of the archive.
    pub(super) async fn find(
        ctx: &Connected,
        registry: &Registry,
        container: &Container,
        location: Option<&Location>,
    ) -> Outcome<Self> {
        let key = registry.key_of(container);
        let selection = Selection::Key(key.clone().into());
        let past = Past::open(ctx, &selection).await?;
        let (mut search, mut reach) = past.read(None, 0, Search::default()).await?;
        let now_ms = Timestamp::now().as_millisecond().unsigned_abs();
        let mut has_earlier = location.is_some() && reach.missing.is_some();
        let mut since_ms = now_ms;
        while search.0.is_none() && has_earlier {
            let read = past.read_from(FIRST_WRITE, location, since_ms, Search::default());
            (search, reach) = read.await?;
            // A later deletion may be in the part that cannot be read.
            if reach.archive_error.is_some()
                && let Some(gap) = past.describe_missing(&reach).await
            {
                return Err(Failure::error(format!(
                    "{gap}; specify --to-time or --to-revision"
                )));
            }
            has_earlier = reach.has_earlier;
            // Each round reads up to the present, so it goes twice as far back as the last one.
            let from_ms = reach.archive_from_ms.unwrap_or(0).min(since_ms);
            since_ms = from_ms.saturating_sub(now_ms - from_ms + 1);
        }
        let key = escape(key.as_bytes());
        match search.0 {
            Some(deletion) if deletion.is_readable => Ok(deletion),
            Some(_) => Err(Failure::error(format!(
                "{key} is encrypted or unreadable, so the beginning of its deletion is unknown; specify --to-time or --to-revision"
            ))),
            None => {
                let advice = past.describe_missing(&reach).await;
                let advice = advice
                    .as_deref()
                    .unwrap_or("Check the name and --etcd-prefix.");
                Err(Failure::error(format!(
                    "no deletion of {key} was found. {advice}"
                )))
            }
        }
    }

    /// Describes it in one line.
    pub(super) fn describe(&self, container: &Container) -> String {
        let time = moment::about(self.unix_ms);
        let end = match self.ended {
            Some(revision) if self.is_stopped => format!(
                "was stopped in revision {revision}. To undo later deletions too, add --only-deleted --to-revision {}",
                self.begun - 1
            ),
            Some(revision) => format!("ended in revision {revision}"),
            None => "has not ended".to_owned(),
        };
        format!(
            "The deletion of the {} {} began in revision {}{time}, and {end}",
            container.kind(),
            container.name(),
            self.begun,
        )
    }
}
