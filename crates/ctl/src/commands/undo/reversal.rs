//! The command that reverses an undo.

use quorate_insight::selection::Selection;
use quorate_kubernetes::Container;
use quorate_undo::Plan;

use super::WITH_LEASES;
use super::pages::{Origin, Pages};
use super::report::Report;
use crate::cli::invocation::Connected;
use crate::failure::Outcome;
use crate::shared::connection_flags::connection_flags;
use crate::shared::past::header;

pub(super) struct Reversal {
    /// Revision before the first write.
    before: i64,
    /// The selected namespace or definition, with its key, if the plan brings it back.
    revived: Option<(Container, String)>,
    /// The command without its last revision. It reaches the same cluster, and has no password.
    pub(super) command: String,
}

impl Reversal {
    /// Notes the current revision, and prints it for the case that the command is killed.
    pub(super) async fn begin(
        ctx: &Connected,
        selection: &Selection,
        plan: &Plan,
        report: &Report,
    ) -> Outcome<Self> {
        let before = header(ctx, selection).await?.revision;
        report
            .text
            .line(&format!("Writing after revision {before}"));
        let revived = match selection {
            Selection::Container(registry, container) if plan.revives(registry, container) => {
                Some((container.clone(), registry.key_of(container)))
            }
            _ => None,
        };
        let leases = if ctx.flags.get(&WITH_LEASES) {
            " --with-leases"
        } else {
            ""
        };
        let command = format!(
            "quoratectl rollback {}{leases} --to-revision {before}{}",
            selection.arguments(),
            connection_flags(&ctx.flags, &ctx.settings)
        );
        Ok(Self {
            before,
            revived,
            command,
        })
    }

    /// Prints the command, limited to the revisions up to the last write. Warns if it would also undo writes of other clients.
    pub(super) async fn show(
        self,
        ctx: &Connected,
        selection: &Selection,
        report: &mut Report,
    ) -> Outcome {
        // An undo deletes no namespace or definition, because Kubernetes must clean up after it. One that was left is somebody else's.
        if let Some((container, key)) = &self.revived
            && !report.is_left(key)
        {
            report.show_undo(format!(
                "kubectl delete {} {}",
                container.kind(),
                container.name()
            ));
            return Ok(());
        }
        let end = match report.revisions.last() {
            None => return Ok(()),
            // The revision of a write is unknown.
            Some(_) if report.revisions.contains(&0) => header(ctx, selection).await?.revision,
            Some(&last) => last.max(self.before),
        };
        report.show_undo(format!("{} --until-revision {end}", self.command));
        let is_foreign = |revision: i64| {
            revision > self.before && revision <= end && !report.revisions.contains(&revision)
        };
        if !(self.before..=end).any(is_foreign) {
            return Ok(());
        }
        let mut keys = Pages::new(ctx, Origin::Current, selection, end).keys_only();
        let mut count = 0;
        while let Some(key) = keys.peek().await? {
            let kv = keys.take(&key);
            count += u64::from(kv.is_some_and(|kv| is_foreign(kv.mod_revision)));
        }
        if count > 0 {
            report.warn(format!(
                "that command also undoes the writes of other clients to {count} keys; preview it with --dry-run"
            ));
        }
        Ok(())
    }
}
