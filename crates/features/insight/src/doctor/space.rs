//! The check of a member's disk space.

use quorate_core::humanized;

use super::{Examined, Report};
use crate::Metrics;

const FREE_BYTES_MIN: u64 = 512 << 20;

impl Report {
    /// Finds a disk that is nearly full, or that has no free space for a second copy of the database.
    pub(super) fn check_space(&mut self, examined: &Examined, metrics: &Metrics) {
        let of_dir = |name, dir| {
            let mut series = metrics.series(name);
            series
                .find(|(labels, _)| labels.concat() == dir)
                .map(|(_, value)| bytes(value))
        };
        let data_free = of_dir("quorate_disk_free_bytes", "data").unwrap_or(u64::MAX);
        let wal_free = of_dir("quorate_disk_free_bytes", "wal").unwrap_or(u64::MAX);
        let only_free = |free| format!("only {} of disk space is free", humanized(free));
        // If the WAL's disk is low and has less than half the free space of the data's disk, the general warning is
        // more urgent.
        let is_wal_worse = wal_free < FREE_BYTES_MIN.min(data_free / 2);
        if let Some(file_size) = metrics.value("quorate_backend_file_bytes").map(bytes)
            && let Some(volume_size) = of_dir("quorate_disk_size_bytes", "data")
            && data_free < FREE_BYTES_MIN.max(file_size)
            && !is_wal_worse
        {
            let in_use = examined
                .status
                .as_ref()
                .map_or(0, |status| status.db_size_in_use.unsigned_abs());
            let problem = format!(
                "{}; the database file takes {} of the {} volume, and holds {} of data",
                only_free(data_free),
                humanized(file_size),
                humanized(volume_size),
                humanized(in_use)
            );
            let volume_used = volume_size.saturating_sub(data_free);
            // The advice depends on what fills the volume: other files, free space within the database file, or data.
            let remedy = if file_size < volume_used / 2 {
                "free up disk space, or enlarge the volume"
            } else if file_size / 2 > in_use {
                "enlarge the volume, or stop the member and run: quoratectl defrag --data-dir DIR"
            } else {
                "enlarge the volume, or delete keys and compact"
            };
            self.add("space", Some(examined), problem, remedy);
            return;
        }
        let least_free = data_free.min(wal_free);
        if least_free < FREE_BYTES_MIN {
            self.add(
                "space",
                Some(examined),
                only_free(least_free),
                "free up disk space",
            );
        }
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
