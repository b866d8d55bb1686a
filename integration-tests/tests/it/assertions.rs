//! Assertions on logs and on the output of commands. A failure prints the text.

use quorate_integration_tests::find_panic;

/// Checks that a text contains all these parts.
#[track_caller]
pub(crate) fn assert_has(text: &str, parts: &[&str]) {
    assert!(
        parts.iter().all(|part| text.contains(part)),
        "{parts:?} in {text}"
    );
}

/// Checks that a text does not contain this part.
#[track_caller]
pub(crate) fn assert_lacks(text: &str, part: &str) {
    assert!(!text.contains(part), "{part:?} must not be in {text}");
}

/// Checks that a log reports no panic.
#[track_caller]
pub(crate) fn assert_no_panic(log: &str) {
    assert!(find_panic(log).is_none(), "{log}");
}
