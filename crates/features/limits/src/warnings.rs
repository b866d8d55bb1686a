//! Warnings about valid rules that may not mean what their author expects.
use quorate_insight::text::escape;

use crate::rules::{Rule, Rules};

/// Most warnings of one kind.
pub(crate) const WARNINGS_MAX: usize = 20;

impl Rules {
    /// Returns the warnings that follow from the rules alone, without a look at the stored keys.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warnings = self.all().iter().filter_map(syntax_warning);
        warnings.take(WARNINGS_MAX).collect()
    }
}

/// Returns a warning if the prefix of a rule looks like a list or a regular expression.
fn syntax_warning(rule: &Rule) -> Option<String> {
    let prefix = escape(&rule.pattern());
    if !prefix.contains([',', '^', '$', '|']) && !prefix.contains("/.*") {
        return None;
    }
    Some(format!(
        "the prefix \"{prefix}\" of {} is matched literally, not as a list or a regular expression",
        rule.name
    ))
}
