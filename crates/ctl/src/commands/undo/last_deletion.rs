//! Finds the revisions in which Kubernetes has last deleted a namespace or a definition.

use jiff::Timestamp;
use quorate_insight::acts::{Act, Acts, Change, Kind, Largest};
use quorate_insight::selection::Selection;
use quorate_insight::text::escape;
use quorate_insight::undo::undo_command;
use quorate_kubernetes::{Container, Identity, Registry};

use crate::cli::invocation::Connected;
use crate::commands::backup::moment;
use crate::commands::backup::opened::Location;
use crate::failure::{Failure, Outcome};
use crate::shared::destination::Destination;
use crate::shared::past::{FIRST_WRITE, Past, Visitor};

/// Most deletions within a container that an error lists.
const LISTED_MAX: usize = 5;

/// The deletion of a container.
#[derive(Clone)]
pub(super) struct LastDeletion {
    /// Revision that has marked it as terminating.
    pub(super) begun: i64,
    /// Revision that has deleted its key, or has made it intact again. There is none while it is terminating.
    pub(super) ended: Option<i64>,
    /// True if an undo has made it intact. That undo may have been interrupted.
    is_stopped: bool,
    unix_ms: Option<u64>,
    /// `None` if its value shows neither that nor when it was marked.
    uid: Option<String>,
}

/// Follows the changes of a container's key. It keeps the last deletion of each object that has had this key, the newest last.
#[derive(Default)]
struct Search(Vec<LastDeletion>);

/// Follows the changes within a container, and keeps the largest deletions that are not just the work of controllers.
struct Within {
    open: Acts,
    largest: Largest,
}

impl Visitor for Within {
    fn visit(&mut self, change: Change) {
        let ended = self.open.add(&change).into_iter();
        self.largest.extend(ended.filter(Act::has_unowned_keys));
    }
}

impl Visitor for Search {
    fn visit(&mut self, change: Change) {
        if change.begins_deletion() {
            let previous = change.previous.as_ref();
            let uid = previous.and_then(|kv| Some(Identity::of(&kv.value)?.uid));
            self.0.retain(|earlier| earlier.uid != uid);
            self.0.push(LastDeletion {
                begun: change.kv.mod_revision,
                ended: None,
                is_stopped: false,
                unix_ms: change.unix_ms,
                uid,
            });
        }
        let Some(deletion) = self.0.last_mut().filter(|last| last.ended.is_none()) else {
            return;
        };
        deletion.is_stopped = !change.is_part_of_deletion();
        if change.is_deletion() || deletion.is_stopped {
            deletion.ended = Some(change.kv.mod_revision);
        }
    }
}

impl LastDeletion {
    /// Searches the cluster's history, and then ever earlier parts of the archive. Fails if the name fits several deletions.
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
        while search.0.is_empty() && has_earlier {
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
        let Some(last) = search.0.last() else {
            let advice = past.describe_missing(&reach).await;
            let advice = advice
                .as_deref()
                .unwrap_or("Check the name and --etcd-prefix.");
            return Err(Failure::error(format!(
                "no deletion of {key} was found. {advice}"
            )));
        };
        if last.uid.is_none() {
            return Err(Failure::error(format!(
                "{key} is encrypted or unreadable, so the beginning of its deletion is unknown; specify --to-time or --to-revision"
            )));
        }
        let selection = Selection::Container(registry.clone(), container.clone());
        let choice = |deletion: &Self| {
            let command = undo_command(Kind::Deletion, &selection, deletion.begun, deletion.ended);
            (deletion.describe(container), Some(command))
        };
        let mut choices = Vec::from_iter(search.0.iter().map(choice));
        for later in last
            .later_deletions(ctx, registry, &selection, location)
            .await?
        {
            let time = moment::about(later.unix_ms);
            let text = format!(
                "Somebody {} in {}{time}",
                later.describe(),
                later.revisions()
            );
            choices.push((text, later.undo_command()));
        }
        if choices.len() == 1 {
            return Ok(last.clone());
        }
        if last.is_stopped {
            let text = "If an undo was interrupted, the later deletions may be the rest of the stopped one";
            let command = undo_command(Kind::Deletion, &selection, last.begun, None);
            choices.push((text.to_owned(), Some(command)));
        }
        let flags = Destination::find(ctx).await.flags;
        let mut text = "the name fits several deletions, so nothing was changed. Run the command of the one that you mean.".to_owned();
        for (description, command) in choices {
            text += &format!("\n{description}");
            text.extend(command.map(|command| format!("\n    to undo it: {command}{flags}")));
        }
        Err(Failure::error(text))
    }

    /// Returns the largest deletions within the container since this one has ended.
    async fn later_deletions(
        &self,
        ctx: &Connected,
        registry: &Registry,
        selection: &Selection,
        location: Option<&Location>,
    ) -> Outcome<Vec<Act>> {
        let Some(ended) = self.ended else {
            return Ok(Vec::new());
        };
        let within = Within {
            open: Acts::new(Kind::Deletion, registry.clone(), selection.clone()),
            largest: Largest::new(LISTED_MAX),
        };
        let past = Past::open(ctx, selection).await?;
        let (mut within, _) = past.read_from(ended + 1, location, 0, within).await?;
        let open = within.open.take_if(|_| true).into_iter();
        within.largest.extend(open.filter(Act::has_unowned_keys));
        Ok(within.largest.into_acts())
    }

    /// Describes it in one line.
    pub(super) fn describe(&self, container: &Container) -> String {
        let time = moment::about(self.unix_ms);
        let end = match self.ended {
            Some(revision) if self.is_stopped => format!("was stopped in revision {revision}"),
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
