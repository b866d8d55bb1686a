//! The list of what an archive can restore, for the console.
use quorate_archive::{Archive, Catalog, Scope, Target, TimelineRelations};
use quorate_insight::service::{Backups, Restorable};

/// Lists what an archive can restore. It waits for the store.
pub(super) fn list_backups(url: &str, archive: &Archive) -> Result<Backups, String> {
    let mut backups = Backups {
        url: url.to_owned(),
        ..Backups::default()
    };
    let all = Catalog::load(archive).map_err(|error| error.to_string())?;
    let lineage = TimelineRelations::of(&all.timelines);
    for catalog in &all.timelines {
        let standing = lineage.standing(catalog.timeline.id);
        backups.bytes += catalog.size_bytes;
        backups
            .problems
            .extend(catalog.missing().iter().map(ToString::to_string));
        let rehearsed = catalog.rehearsed().map(|done| (done.time_ms, done.took_ms));
        backups.rehearsed_ms = backups.rehearsed_ms.max(rehearsed);
        for history in catalog
            .branches(archive)
            .map_err(|error| error.to_string())?
        {
            backups.ranges.push(Restorable {
                cluster_id: format!("{:x}", catalog.timeline.cluster_id),
                timeline: catalog.timeline.id.to_string(),
                revisions: (history.start().revision, history.end().revision),
                unix_ms: (history.start().time_ms, history.end().time_ms),
                note: standing.to_string(),
            });
        }
    }
    if backups.problems.is_empty() && !all.timelines.is_empty() {
        let error = all.plan(archive, Target::Latest, Scope::default()).err();
        backups.problems.extend(
            error.map(|error| format!("the latest point in time cannot be restored: {error}")),
        );
    }
    Ok(backups)
}
