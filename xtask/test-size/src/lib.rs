//! Sizes the exhaustive loops of the tests. They are short in a plain `cargo test`, and whole with `QUORATE_EXHAUSTIVE=1`.

/// Variable that asks for the whole loops. `cargo xtask ci` sets it.
pub const VARIABLE: &str = "QUORATE_EXHAUSTIVE";

/// Returns `short`, or `whole` in an exhaustive run.
pub fn pick<T>(short: T, whole: T) -> T {
    match std::env::var_os(VARIABLE) {
        Some(value) if value != "0" && !value.is_empty() => whole,
        _ => short,
    }
}

/// Returns one of every `step` cases, or all of them in an exhaustive run.
pub fn sample<I: IntoIterator>(step: usize, cases: I) -> impl Iterator<Item = I::Item> {
    cases.into_iter().step_by(pick(step, 1))
}

#[cfg(test)]
mod tests {
    /// `cargo xtask ci` runs this like any other test, so it fails if the variable does not reach them.
    #[test]
    #[ignore = "needs an exhaustive run"]
    fn loops_are_whole() {
        assert_eq!(super::sample(7, 0..100).count(), 100);
    }
}
