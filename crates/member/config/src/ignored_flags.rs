//! Warnings about flags that have no effect here, or are deprecated in etcd 3.7.

use quorate_log::{Level, Record};

use crate::flag::FlagSupport;
use crate::flag_set::FlagSet;
use crate::flag_table;
use crate::migration::is_v2_store_given_up;
use crate::redact::redact;

/// Adds a warning to `notices`, with the reason, for each flag that has no effect here and differs from its default.
pub(crate) fn warn_about_ignored(flags: &FlagSet, notices: &mut Vec<Record>) {
    let all = flag_table::SECTIONS
        .iter()
        .flat_map(|section| section.flags);
    for flag in all.filter(|flag| !flags.is_default(flag.name)) {
        if let FlagSupport::Ignored(reason) = flag.support {
            let value = flags.value(flag.name).to_string();
            notices.push(
                Record::new(Level::Warn, format!("--{} has no effect", flag.name))
                    .text("value", redact(flag.name, &value))
                    .text("reason", reason),
            );
        }
    }
}

/// Adds a warning to `notices` for each deprecated flag that is set. The texts are etcd's where they are true here.
pub(crate) fn warn_about_deprecated(flags: &FlagSet, notices: &mut Vec<Record>) {
    if flags.is_given("max-snapshots") {
        let message = "--max-snapshots is deprecated in 3.6 and will be decommissioned in 3.8.";
        notices.push(Record::new(Level::Warn, message));
    }
    if flags.is_given("v2-deprecation") {
        let effect = if is_v2_store_given_up(flags) {
            "This value implies --drop-v2-keys."
        } else {
            "The default value is enforced, ignoring user input."
        };
        let message =
            format!("--v2-deprecation is deprecated and scheduled for removal in v3.8. {effect}");
        notices.push(Record::new(Level::Warn, message));
    }
}
