//! Warnings about flags that have no effect here.

use quorate_log::{Level, Record};

use crate::flag::FlagSupport;
use crate::flag_set::FlagSet;
use crate::flag_table;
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
