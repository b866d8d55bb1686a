//! The doctor's check of the continuous backup. A member's own failures come with its status.
use super::{Examined, Report, age};
use crate::Metrics;

const LAG_S_MAX: f64 = 60.0;
const REMEDY: &str = "check the members' logs for backup errors";
/// Advice for an archive in which several timelines are the newest.
pub const AFTER_RESTORE: &str = "after a restore this is normal: it ends once a client has put a key, within 15 minutes; \
    keep the old timeline, which has the only archived copy of the writes that the restore has undone";

impl Report {
    /// Reports the state of the continuous backup: a warning if it is broken or lags, and otherwise a note. The
    /// smallest lag and entry age of all members count. Also checks for other timelines in the archive, and notes the
    /// last restore rehearsal.
    pub(super) fn check_backup(&mut self, members: &[Examined], now_s: f64) {
        let all_metrics = || {
            members
                .iter()
                .filter_map(|examined| examined.metrics.as_ref())
        };
        let least = |name| {
            let values = all_metrics().filter_map(|metrics| metrics.value(name));
            values.reduce(f64::min)
        };
        // A member has found a required object missing or unusable, and reports no restorable revision.
        let is_broken = all_metrics().any(|metrics| {
            metrics.value("quorate_backup_breaks_total") > Some(0.0)
                && metrics.value("quorate_backup_revision") == Some(0.0)
        });
        for metrics in all_metrics() {
            self.check_timeline(metrics);
        }
        if is_broken {
            let problem =
                "the latest state cannot be restored until a new base snapshot is uploaded";
            self.add("backup", None, problem.to_owned(), REMEDY);
        } else if let Some(lag_s) = least("quorate_backup_lag_seconds")
            && lag_s > LAG_S_MAX
        {
            let problem = format!("the last {} of writes are not in the backup", age(lag_s));
            self.add("backup", None, problem, REMEDY);
        } else if let Some(age_s) = least("quorate_backup_newest_entry_age_seconds") {
            let note = format!("The newest entry in the backup is {} old.", age(age_s));
            self.notes.push(note);
        } else if least("quorate_backup_revision").is_some() {
            let note =
                "The backup is uploading its first base snapshot. Nothing can be restored yet.";
            self.notes.push(note.to_owned());
        } else {
            let note = "No member reports a continuous backup.";
            self.notes.push(note.to_owned());
        }
        self.note_last_rehearsal(members, now_s);
    }

    /// Notes the newest restore rehearsal of any member, if one reports rehearsals.
    fn note_last_rehearsal(&mut self, members: &[Examined], now_s: f64) {
        let rehearsals = members.iter().filter_map(|examined| {
            let metrics = examined.metrics.as_ref()?;
            let time_s = metrics.value("quorate_backup_rehearsal_last_time_seconds")?;
            let took_s = metrics.value("quorate_backup_rehearsal_duration_seconds")?;
            Some((time_s, took_s))
        });
        let newest = rehearsals.max_by(|(a_time_s, _), (b_time_s, _)| a_time_s.total_cmp(b_time_s));
        let note = match newest {
            None => return,
            Some((0.0, _)) => "No restore rehearsal has succeeded yet.".to_owned(),
            Some((time_s, took_s)) => format!(
                "The last restore rehearsal was {} ago and took {}.",
                age((now_s - time_s).max(0.0)),
                age(took_s.ceil())
            ),
        };
        self.notes.push(note);
    }

    /// Warns if a restore would have to choose among the archive's timelines.
    fn check_timeline(&mut self, metrics: &Metrics) {
        if let Some((labels, _)) = metrics.series("quorate_backup_needs_timeline").next() {
            let problem = format!(
                "the archive contains other timelines, so restoring this cluster needs --timeline {}",
                labels.concat()
            );
            let remedy = format!("{AFTER_RESTORE}; `backup list` shows the timelines");
            self.add("backup", None, problem, &remedy);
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
