//! Limits by prefix: a writer that runs away, and the counts of the members.

use quorate_proto::etcdserverpb as pb;
use serde_json::Value;
use tonic::Code;

use super::ctl::Ctl;
use super::site::{STEP_TIMEOUT, Site, VOTERS};
use crate::checker::UNRECORDED_PREFIX;
use crate::failure::{Failure, Outcome};
use crate::requests::put_request;

/// Limit of the runaway's keys.
const KEYS_MAX: usize = 40;

fn prefix() -> String {
    format!("{UNRECORDED_PREFIX}runaway/")
}

/// Returns the file of the members. Its first rule only counts all other keys.
pub(super) fn rules() -> String {
    format!(
        "limits:\n- {{prefix: '', name: others}}\n- {{prefix: '{}', keys: {KEYS_MAX}}}\n",
        prefix()
    )
}

/// Creates keys through one member until it refuses them, and then deletes them.
pub(super) fn run_away(site: &mut Site) -> Outcome {
    let place = site.random.pick(&VOTERS);
    let mut created = 0;
    site.retry(STEP_TIMEOUT, |site| {
        // A member that is behind may not have counted the puts whose responses were lost, but each is repeated with its key.
        while created <= 2 * KEYS_MAX {
            let put = put_request(format!("{}{created}", prefix()), "");
            match site
                .cluster
                .call::<_, pb::PutResponse>(place, "KV/Put", put)
            {
                Ok(_) => created += 1,
                Err(status)
                    if status.code() == Code::ResourceExhausted
                        && status.message().contains(&prefix()) =>
                {
                    break;
                }
                Err(status) => return Err(status.into()),
            }
        }
        Ok(())
    })?;
    if created > KEYS_MAX {
        site.find("limits", format!("m{place} has taken {created} keys"));
    }
    let line = format!("del --prefix {}", prefix());
    site.retry(STEP_TIMEOUT, |site| Ctl::run(site, &line).map(drop))
}

/// Checks that each voter at rest counts what `du` finds.
pub(super) fn check_counts(site: &mut Site) {
    for place in VOTERS {
        let url = site.cluster.member(place).client_url();
        let compared = site.retry(STEP_TIMEOUT, |site| {
            let text = Ctl::run_at(site, &url, "du -w json")?;
            let space: Value = text
                .lines()
                .find_map(|line| line.parse().ok())
                .unwrap_or_default();
            let rows = space["limits"]
                .as_array()
                .into_iter()
                .flatten()
                .filter(|row| row["rule"] != "quota-guard");
            let sum = |name| {
                rows.clone()
                    .map(|row| row["used"][name].as_i64())
                    .sum::<Option<i64>>()
            };
            let is_equal = |name| sum(name) == space["root"][name].as_i64();
            let has_sums = ["keys", "live_bytes", "history_bytes"]
                .into_iter()
                .all(is_equal);
            has_sums
                .then_some(())
                .ok_or_else(|| Failure::new(space["limits"].to_string()))
        });
        if let Err(failure) = compared {
            site.find(
                "limits",
                format!("m{place} counts other sums than du: {failure}"),
            );
        }
    }
}
