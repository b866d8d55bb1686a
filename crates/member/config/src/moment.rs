//! Times as values of flags.

use std::time::SystemTime;

/// Reads a time as `quoratectl --to-time` does, by the local zone and clock. Returns milliseconds since 1970.
///
/// # Errors
///
/// Returns the reason, as a user reads it, if the text is no time, may mean several, or lies in the future.
#[expect(
    clippy::disallowed_methods,
    reason = "a time such as '10m ago' counts from now"
)]
pub fn parse_moment(text: &str) -> Result<u64, String> {
    quorate_go_std::moment::parse_local_ms(text, SystemTime::now())
}
