//! The check of a member's disk space.

use quorate_core::humanized;

use super::{Examined, Report};
use crate::Metrics;

const FREE_BYTES_MIN: u64 = 512 << 20;

impl Report {
    /// Finds a disk that is nearly full, or that will soon have no room for a second database.
    pub(super) fn check_space(&mut self, examined: &Examined, metrics: &Metrics) {
        let of_dir = |name, dir| {
            let mut series = metrics.series(name);
            series
                .find(|(labels, _)| labels.concat() == dir)
                .map(|(_, value)| bytes(value))
        };
        let [data, wal] =
            ["data", "wal"].map(|dir| of_dir("quorate_disk_free_bytes", dir).unwrap_or(u64::MAX));
        let only = |free| format!("only {} of disk space is free", humanized(free));
        // Members of earlier releases do not report these sizes.
        let file = metrics.value("quorate_backend_file_bytes").map(bytes);
        let sizes = file.zip(of_dir("quorate_disk_size_bytes", "data"));
        let is_wal_worse = wal < FREE_BYTES_MIN.min(data / 2);
        let Some((file, disk)) =
            sizes.filter(|(file, _)| data < FREE_BYTES_MIN.max(*file) && !is_wal_worse)
        else {
            if data.min(wal) < FREE_BYTES_MIN {
                self.add(
                    "space",
                    Some(examined),
                    only(data.min(wal)),
                    "free up disk space",
                );
            }
            return;
        };
        let in_use = examined
            .status
            .as_ref()
            .map_or(0, |status| status.db_size_in_use.unsigned_abs());
        let problem = format!(
            "{}; the database file takes {} of the {} volume, and holds {} of data",
            only(data),
            humanized(file),
            humanized(disk),
            humanized(in_use)
        );
        let remedy = if file < disk.saturating_sub(data) / 2 {
            "free up disk space, or enlarge the volume"
        } else if file / 2 > in_use {
            "enlarge the volume, or stop the member and run: quoratectl defrag --data-dir DIR"
        } else {
            "enlarge the volume, or delete keys and compact"
        };
        self.add("space", Some(examined), problem, remedy);
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a number of bytes"
)]
fn bytes(value: f64) -> u64 {
    value as u64
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::StatusResponse;

    use super::*;

    #[test]
    fn remedy_depends_on_what_fills_the_disk() {
        for (free_gb, file_gb, remedy) in [
            (5, 4, None),
            (4, 5, Some("compact")),
            (2, 7, Some("defrag")),
            (1, 4, Some("free up")),
        ] {
            let metrics = Metrics::parse(&format!(
                "quorate_disk_free_bytes{{dir=\"data\"}} {free_gb}e9\nquorate_disk_size_bytes{{dir=\"data\"}} 1e10\n\
                 quorate_backend_file_bytes {file_gb}e9"
            ));
            let examined = Examined {
                status: Ok(StatusResponse {
                    db_size_in_use: 3_000_000_000,
                    ..StatusResponse::default()
                }),
                ..Examined::unseen(Default::default(), String::new())
            };
            let mut report = Report::default();
            report.check_space(&examined, &metrics);
            assert_eq!(report.findings.len(), remedy.iter().len());
            for (finding, remedy) in report.findings.iter().zip(remedy) {
                assert!(
                    finding.remedy.contains(remedy) && finding.problem.contains("3.0 GB of data"),
                    "{finding:?}"
                );
            }
        }
    }
}
