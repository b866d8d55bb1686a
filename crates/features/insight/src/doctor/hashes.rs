//! The comparison of `HashKV`. Quorate members compare their states continuously, but not with etcd members.

use std::collections::BTreeSet;

use quorate_proto::etcdserverpb::HashKvResponse;

use super::{Examined, Report};
use crate::Metrics;

impl Report {
    /// Notes that the data of a cluster with both kinds of members was not compared.
    pub fn note_uncompared_members(&mut self, members: &[Examined]) {
        let all_metrics = || members.iter().filter_map(|m| m.metrics.as_ref());
        // Only Quorate has this metric.
        let is_quorate =
            |metrics: &Metrics| metrics.value("quorate_backend_damaged_values").is_some();
        let has_quorate = all_metrics().any(is_quorate);
        let has_etcd = !all_metrics().all(is_quorate);
        if has_quorate && has_etcd {
            let note = "Data on the etcd members was not compared. Run doctor with --hashkv before you replace one.";
            self.notes.push(note.to_owned());
        }
    }

    /// Compares the members' `HashKV` responses for `revision`. Different hashes are a critical finding. A member
    /// without a valid response gets a warning, and so do different compact revisions, which make the hashes
    /// incomparable.
    pub fn check_hashes(
        &mut self,
        revision: i64,
        responses: &[(&Examined, Result<HashKvResponse, String>)],
    ) {
        let mut hashes = Vec::new();
        for (member, response) in responses {
            let reason = match response {
                Ok(hash) if hash.header.is_some_and(|h| h.member_id == member.member.id) => {
                    hashes.push((member.label(), hash));
                    continue;
                }
                Ok(_) => "a different member responds at its URL",
                Err(error) => error,
            };
            let problem = format!("its HashKV was not compared: {reason}");
            self.add(
                "hashkv",
                Some(member),
                problem,
                "retry with its URL in --endpoints and a longer --command-timeout",
            );
        }
        let compact_revisions =
            BTreeSet::from_iter(hashes.iter().map(|(_, hash)| hash.compact_revision));
        let distinct_hashes = BTreeSet::from_iter(hashes.iter().map(|(_, hash)| hash.hash));
        if compact_revisions.len() > 1 {
            let problem =
                "HashKV was not compared, because the members report different compact revisions";
            self.add(
                "hashkv",
                None,
                problem.to_owned(),
                "retry after the next write",
            );
        } else if distinct_hashes.len() > 1 {
            let each = Vec::from_iter(
                hashes
                    .iter()
                    .map(|(label, hash)| format!("{} on {label}", hash.hash)),
            );
            let problem = format!(
                "Clients get different data: HashKV at revision {revision} is {}.",
                each.join(", ")
            );
            let remedy = "save a snapshot from each member before you replace any; the majority may be wrong";
            self.add("hashkv", None, problem, remedy).critical();
        } else if hashes.len() == responses.len() {
            self.notes.push(format!(
                "All {} members have the same HashKV at revision {revision}.",
                hashes.len()
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::ResponseHeader;

    use super::super::Severity;
    use super::super::tests::member;
    use super::*;

    #[test]
    fn hashes_count_only_from_the_right_member_and_after_the_same_compaction() {
        let response = |member_id, compact_revision, hash| {
            let header = Some(ResponseHeader {
                member_id,
                ..ResponseHeader::default()
            });
            Ok(HashKvResponse {
                header,
                compact_revision,
                hash,
                ..HashKvResponse::default()
            })
        };
        for (second, severity) in [
            (response(2, 5, 77), Severity::Ok),
            (response(2, 5, 78), Severity::Critical),
            (response(2, 6, 78), Severity::Warning),
            (response(1, 5, 77), Severity::Warning),
            (Err("timeout".to_owned()), Severity::Warning),
        ] {
            let mut report = Report::default();
            report.check_hashes(
                9,
                &[
                    (&member(1, ""), response(1, 5, 77)),
                    (&member(2, ""), second),
                ],
            );
            assert_eq!(report.verdict().severity, severity);
            assert_eq!(report.notes.len(), usize::from(severity == Severity::Ok));
        }
    }
}
