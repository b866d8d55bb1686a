//! Authors of revisions, from which the server writes its audit log. Each proposal has its token as the user.
use quorate_core::{
    ApplyResult, Author, OwnRevision, SkippedRevisions, Submission, SubmitResult, Thresholds, Token,
};

use super::World;
use crate::check::Violation;

const CHECK: &str = "revisions have their authors";

/// Returns the authors of the proposals in a batch.
pub(super) fn authors_of(submissions: &[Submission]) -> Vec<(Token, Author)> {
    let author = |submission: &Submission| {
        let Submission::Propose(proposal) = submission else {
            return None;
        };
        let author = Author {
            user: proposal.token.0.to_string(),
            remote: None,
            method: proposal.request.name(),
        };
        Some((proposal.token, author))
    };
    submissions.iter().filter_map(author).collect()
}

impl World {
    /// Checks that each reported revision fits its author's request, and that each acknowledged put is reported with its author.
    pub(super) fn check_authors(
        &mut self,
        number: u64,
        revisions: &[OwnRevision],
        skipped: Option<SkippedRevisions>,
        replies: &[(Token, SubmitResult)],
    ) {
        let limits = &self.machines[&number].limits;
        if !limits.keeps_authors {
            return;
        }
        let may_evict =
            limits.thresholds.abandoned_authors < Thresholds::default().abandoned_authors;
        for own in revisions {
            let is_skipped = skipped
                .as_ref()
                .is_some_and(|skipped| skipped.revisions.contains(&own.events.main));
            let kind = match own.author.method {
                "LeaseExpiry" => "LeaseRevoke",
                method => method,
            };
            if is_skipped || own.request().map(|r| r.name()) != Some(kind) {
                let text = format!("m{number} reports {own:?}, and has skipped {skipped:?}");
                return self.fail(Violation::new(CHECK, text));
            }
        }
        for (token, result) in replies {
            let SubmitResult::Applied(ApplyResult::Put(put)) = result else {
                continue;
            };
            let own = revisions.iter().find(|own| own.events.main == put.revision);
            match own.filter(|own| !own.is_recovered) {
                Some(own) if own.author.user == token.0.to_string() => {
                    self.hit("author was reported")
                }
                None if may_evict => {}
                _ => {
                    let text = format!(
                        "m{number} acknowledges put {}, and reports {own:?}",
                        token.0
                    );
                    return self.fail(Violation::new(CHECK, text));
                }
            }
        }
    }
}
