//! The list of what an archive can restore, for the console.
use quorate_archive::{Archive, Catalog, Scope, Target, TimelineRelations};
use quorate_insight::service::{Backups, Restorable};

/// Lists the ranges of revisions that an archive can restore, with its size, its latest rehearsal and any problems.
/// Blocks while it reads the archive.
pub(super) fn list_backups(url: &str, archive: &Archive) -> Result<Backups, String> {
    let mut backups = Backups {
        url: url.to_owned(),
        ..Backups::default()
    };
    let catalog = Catalog::load(archive).map_err(|error| error.to_string())?;
    let relations = TimelineRelations::of(&catalog.timelines);
    for listed in &catalog.timelines {
        let standing = relations.standing(listed.timeline.id);
        backups.bytes += listed.size_bytes;
        backups
            .problems
            .extend(listed.missing().iter().map(ToString::to_string));
        let rehearsed = listed.rehearsed().map(|done| (done.time_ms, done.took_ms));
        backups.rehearsed_ms = backups.rehearsed_ms.max(rehearsed);
        let chains = listed
            .branches(archive)
            .map_err(|error| error.to_string())?;
        for chain in chains {
            backups.ranges.push(Restorable {
                cluster_id: format!("{:x}", listed.timeline.cluster_id),
                timeline: listed.timeline.id.to_string(),
                revisions: (chain.start().revision, chain.end().revision),
                unix_ms: (chain.start().time_ms, chain.end().time_ms),
                note: standing.to_string(),
            });
        }
    }
    if backups.problems.is_empty()
        && !catalog.timelines.is_empty()
        && let Err(error) = catalog.plan(archive, Target::Latest, Scope::default())
    {
        backups.problems.push(format!(
            "the latest point in time cannot be restored: {error}"
        ));
    }
    Ok(backups)
}
