//! The doctor's check of the continuous backup. A member's own failures come with its status.
use super::{Examined, Report, age};
use crate::Metrics;

const LAG_S_MAX: f64 = 60.0;
const REMEDY: &str = "check the members' logs for backup errors";

impl Report {
    pub(super) fn check_backup(&mut self, members: &[Examined], now_s: f64) {
        let metrics = || {
            members
                .iter()
                .filter_map(|examined| examined.metrics.as_ref())
        };
        let values = |name| metrics().filter_map(move |m| m.value(name));
        let least = |name| values(name).reduce(f64::min);
        let is_broken = metrics().any(|m| {
            m.value("quorate_backup_breaks_total") > Some(0.0)
                && m.value("quorate_backup_revision") == Some(0.0)
        });
        metrics().for_each(|metrics| self.check_timeline(metrics));
        let newest_age_s = least("quorate_backup_newest_entry_age_seconds");
        match (least("quorate_backup_lag_seconds"), newest_age_s) {
            _ if is_broken => {
                let problem =
                    "the latest state cannot be restored until a new base snapshot is uploaded";
                self.add("backup", None, problem.to_owned(), REMEDY);
            }
            (Some(lag_s), _) if lag_s > LAG_S_MAX => {
                let problem = format!("the last {} of writes are not in the backup", age(lag_s));
                self.add("backup", None, problem, REMEDY);
            }
            (_, Some(age_s)) => self.notes.push(format!(
                "The newest entry in the backup is {} old.",
                age(age_s)
            )),
            _ if least("quorate_backup_revision").is_some() => {
                self.notes.push(
                    "The backup is uploading its first base snapshot. Nothing can be restored yet."
                        .to_owned(),
                );
            }
            _ => self
                .notes
                .push("No member reports a continuous backup.".to_owned()),
        }
        let rehearsals = metrics().filter_map(|m| {
            let time_s = m.value("quorate_backup_rehearsal_last_time_seconds")?;
            Some((
                time_s,
                m.value("quorate_backup_rehearsal_duration_seconds")?,
            ))
        });
        self.notes.extend(
            rehearsals
                .max_by(|a, b| a.0.total_cmp(&b.0))
                .map(|last| match last {
                    (0.0, _) => "No restore rehearsal has succeeded yet.".to_owned(),
                    (time_s, took_s) => format!(
                        "The last restore rehearsal was {} ago and took {}.",
                        age((now_s - time_s).max(0.0)),
                        age(took_s.ceil())
                    ),
                }),
        );
    }

    fn check_timeline(&mut self, metrics: &Metrics) {
        if let Some((labels, _)) = metrics.series("quorate_backup_needs_timeline").next() {
            let problem = format!(
                "the archive contains other timelines, so restoring this cluster needs --timeline {}",
                labels.concat()
            );
            self.add(
                "backup",
                None,
                problem,
                "move the timelines you no longer need out of the archive; `backup list` shows them",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{NOW_S, member};
    use super::*;

    #[test]
    fn notes_tell_of_the_first_base_and_of_the_last_rehearsal_of_any_member() {
        let rehearsed = |time_s| {
            format!(
                "quorate_backup_revision 0\nquorate_backup_rehearsal_last_time_seconds {time_s}\nquorate_backup_rehearsal_duration_seconds 2.5"
            )
        };
        let members = [
            member(1, &rehearsed(0.0)),
            member(2, &rehearsed(NOW_S - 600.0)),
        ];
        let notes = Report::of(&members, NOW_S).notes.join("\n");
        for part in [
            "uploading its first base",
            "rehearsal was 10 min ago and took 3 s",
        ] {
            assert!(notes.contains(part), "{notes}");
        }
    }
}
