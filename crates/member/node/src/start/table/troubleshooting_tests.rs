//! Checks that the troubleshooting page covers each reason for which a member exits or waits.
use std::path::Path;

use super::{Plan, rows};

const PAGE: &str = "docs/operate/troubleshooting.md";

/// Files whose string literals are reasons to exit or wait. Reading the source finds a new variant or branch without a list of samples.
const MESSAGE_FILES: &[&str] = &[
    "crates/backend/src/error.rs",
    "crates/features/etcd-data/src/error.rs",
    "crates/member/node/src/data_dir/bootstrap/error.rs",
    "crates/member/node/src/data_dir/recovery.rs",
    "crates/member/node/src/error/join.rs",
    "crates/member/node/src/error/mod.rs",
    "crates/member/node/src/healing/rejoin/admission.rs",
    "crates/member/node/src/start/applicant.rs",
    "crates/member/node/src/start/founding.rs",
    "crates/member/node/src/start/planner.rs",
    "crates/member/node/src/start/platform_check.rs",
    "crates/member/node/src/start/refusal.rs",
    "crates/member/node/src/start/survey.rs",
    "crates/server/src/error.rs",
    "crates/snap/src/error.rs",
    "crates/wal/src/error.rs",
];

/// Literals in those files that are no reason to exit or wait.
const EXEMPT: &[&str] = &[
    // Parts of other messages.
    "at byte {offset}",
    ": expected {:#x}",
    "set --survivor to that member",
    // A defragmentation fails, and the member keeps running.
    "defragmentation is already",
    "faster than it can be defragmented",
    "replaced during defragmentation",
    // The read is repeated on another thread.
    "the data is not in memory",
    // Only `quoratectl data` or the embedding API returns these.
    "contains no {format} member",
    "still have the lost keys",
    "can be salvaged",
    "the member is not ready",
];
/// Part of another message. It is compared exactly, because real reasons contain it.
const NO_OWNER: &str = "no member";

fn read(path: &str) -> String {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    std::fs::read_to_string(root.join(path)).expect(path)
}

/// Returns the parts of `text` between pairs of `quote`.
fn quoted(text: &str, quote: char) -> Vec<&str> {
    text.split(quote).skip(1).step_by(2).collect()
}

/// Returns the string literals of a source file, except those that merely wrap another error, such as `"cannot {0}: {1}"`.
fn messages_in(source: &str) -> Vec<String> {
    let is_code = |line: &&str| !line.starts_with("//") && !line.contains("[expect(");
    let lines = source.lines().take_while(|line| *line != "#[cfg(test)]");
    let code: String = lines.map(str::trim).filter(is_code).collect();
    let is_word = |word: &&str| word.starts_with(char::is_alphabetic);
    quoted(&code.replace("\\\"", ""), '"')
        .into_iter()
        .map(|literal| literal.replace('\\', ""))
        .filter(|text| text.split(' ').filter(is_word).count() > 1)
        .collect()
}

/// Fails unless each message contains a phrase from the first column of the page's tables of log messages.
fn assert_documented(mut messages: Vec<String>) {
    let page = read(PAGE);
    let (_, tables) = page.split_once("\n## A member exits").unwrap();
    let cells = tables.lines().filter_map(|line| line.split('|').nth(1));
    let phrases: Vec<&str> = cells.flat_map(|cell| quoted(cell, '`')).collect();
    let has = |text: &str, phrase: &str| phrase.split(" ... ").all(|part| text.contains(part));
    messages.retain(|text| !phrases.iter().any(|phrase| has(text, phrase)));
    assert!(messages.is_empty(), "add to {PAGE}: {messages:#?}");
}

#[test]
fn each_row_that_exits_or_waits_has_an_entry() {
    use Plan::{Exit, GiveUpRepair, Leave, ReadArchive, Refuse, Wait, WaitForRoom};
    let stopping = rows().filter(|row| {
        matches!(
            row.plan,
            Exit | Leave | Refuse(_) | GiveUpRepair | Wait | WaitForRoom | ReadArchive
        )
    });
    assert_documented(stopping.map(|row| row.reason.to_owned()).collect());
}

#[test]
fn each_error_refusal_and_wait_has_an_entry() {
    for file in MESSAGE_FILES {
        let mut messages = messages_in(&read(file));
        assert!(!messages.is_empty(), "{file} has no messages");
        messages.retain(|text| text != NO_OWNER && !EXEMPT.iter().any(|part| text.contains(*part)));
        assert_documented(messages);
    }
}
