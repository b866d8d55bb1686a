//! Panics in the output of a program.

/// Beginnings of a panic: in the log of a server, and as Rust's own hook prints it.
const MARKS: [&str; 2] = [r#"{"level":"panic""#, "panicked at"];

/// Returns the output of a program from a panic on, if it has one.
#[must_use]
pub fn find_panic(output: &str) -> Option<&str> {
    MARKS
        .iter()
        .find_map(|mark| Some(&output[output.find(mark)?..]))
}
