//! Completion in shells.
//!
//! A script calls the hidden command `__complete` with the words up to the cursor. The response has a line `CANDIDATE<tab>TEXT`
//! for each candidate, and then `:0` if the shell should complete file names, or `:4` if not.
//!
//! Source: the protocol of `github.com/spf13/cobra`, so that scripts which etcdctl has installed keep working.

use quorate_go_std::pflag::{Flag, Kind};

use super::command::{Arguments, Chosen, choose};
use super::programs::root;

/// Shells with their scripts, in which `PROGRAM` stands for the name of the program.
const SCRIPTS: [(&str, &str); 4] = [
    ("bash", include_str!("completion/script.bash")),
    ("zsh", include_str!("completion/script.zsh")),
    ("fish", include_str!("completion/script.fish")),
    ("powershell", include_str!("completion/script.ps1")),
];

/// Last line of a response that lets the shell complete file names.
const COMPLETE_FILE_NAMES: &str = ":0\n";
/// Last line of a response that limits the shell to the listed candidates.
const NO_FILE_NAMES: &str = ":4\n";

/// A word with its description, which may be empty.
type Candidate = (String, &'static str);

/// Returns the script for a shell, or `None` for an unknown shell.
pub(crate) fn script(program: &str, shell: &[u8]) -> Option<String> {
    let (_, script) = SCRIPTS.iter().find(|(name, _)| name.as_bytes() == shell)?;
    Some(script.replace("PROGRAM", program))
}

/// Returns the completions for the last of `words`, as the text that the shell's script reads. Returns `None` unless
/// `command` is `__complete` or `__completeNoDesc`.
pub(crate) fn respond(program: &str, command: &[u8], words: &[Vec<u8>]) -> Option<String> {
    let has_descriptions = match command {
        b"__complete" => true,
        b"__completeNoDesc" => false,
        _ => return None,
    };
    let (word, before) = match words.split_last() {
        Some((word, before)) => (String::from_utf8_lossy(word), before),
        None => ("".into(), words),
    };
    let Some((typed, candidates)) = candidates(program, before, &word) else {
        return Some(COMPLETE_FILE_NAMES.to_owned());
    };
    let mut lines: Vec<String> = candidates
        .into_iter()
        .filter(|(name, _)| name.starts_with(&typed))
        .map(|(name, description)| {
            if has_descriptions && !description.is_empty() {
                format!("{name}\t{description}\n")
            } else {
                name + "\n"
            }
        })
        .collect();
    lines.sort();
    Some(lines.concat() + NO_FILE_NAMES)
}

/// Returns the part of `word` to complete, and all words that may stand there after the arguments in `before`. Returns
/// `None` if the shell should complete file names instead.
fn candidates(program: &str, before: &[Vec<u8>], word: &str) -> Option<(String, Vec<Candidate>)> {
    let chosen = choose(root(program), program, before).ok()?;
    if before.iter().any(|word| word == b"--") {
        return None;
    }
    // The word is the value in `--flag value`.
    let previous = String::from_utf8_lossy(before.last().map_or(&[], Vec::as_slice));
    if let Some(flag) = flag(&chosen, &previous)
        && flag.kind != Kind::Bool
    {
        return Some((word.to_owned(), values(flag)?));
    }
    // The word is `--flag=value`.
    if let Some((name, value)) = word.split_once('=') {
        let flag = flag(&chosen, name)?;
        return Some((value.to_owned(), values(flag)?));
    }
    let command = chosen.command();
    let candidates = match command.run.map(|_| command.arguments) {
        _ if word.starts_with('-') => {
            let flags = chosen
                .flags()
                .into_iter()
                .map(|flag| (format!("--{}", flag.name), flag.usage));
            flags.chain([("--help".to_owned(), "show help")]).collect()
        }
        Some(Arguments::Shells) => SCRIPTS.map(|(shell, _)| (shell.to_owned(), "")).into(),
        // The arguments of `help` are a command path of their own.
        Some(Arguments::Commands) => return candidates(program, &chosen.args, word),
        Some(Arguments::Files) => return None,
        None => command
            .children
            .iter()
            .map(|child| (child.name().to_owned(), child.short))
            .collect(),
    };
    Some((word.to_owned(), candidates))
}

/// Returns the flag that `word` names in its long or short form.
fn flag(chosen: &Chosen, word: &str) -> Option<&'static Flag> {
    chosen
        .flags()
        .into_iter()
        .find(|flag| match word.as_bytes() {
            [b'-', b'-', name @ ..] => name == flag.name.as_bytes(),
            [b'-', letter] => flag.short == Some(*letter),
            _ => false,
        })
}

/// Returns the possible values of a flag, or `None` if they are not a fixed list.
fn values(flag: &Flag) -> Option<Vec<Candidate>> {
    let values: &[&str] = match flag.name {
        _ if flag.kind == Kind::Bool => &["false", "true"],
        "write-out" => &["fields", "json", "protobuf", "simple", "table"],
        "consistency" => &["l", "s"],
        "order" => &["ASCEND", "DESCEND"],
        "sort-by" => &["CREATE", "KEY", "MODIFY", "VALUE", "VERSION"],
        "load" => &["small", "medium", "large", "xLarge"],
        _ => return None,
    };
    Some(
        values
            .iter()
            .map(|value| ((*value).to_owned(), ""))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_flags_and_values_are_completed() {
        for (program, line, expected) in [
            ("quoratectl", "t", "top txn :4"),
            ("etcdctl", "t", "txn :4"),
            ("etcdutl", "snapshot ", "restore status :4"),
            ("etcdctl", "--endpoints a le l", "list :4"),
            ("etcdctl", "help lease k", "keep-alive :4"),
            ("etcdctl", "get k --pr", "--prefix --print-value-only :4"),
            ("etcdctl", "get -w j", "json :4"),
            ("etcdctl", "get --order=D", "DESCEND :4"),
            ("etcdctl", "completion z", "zsh :4"),
            ("etcdctl", "--cacert ", ":0"),
            ("etcdctl", "snapshot save b", ":0"),
            ("etcdctl", "lock l -- ls -", ":0"),
            ("etcdctl", "bogus ", ":0"),
        ] {
            let words: Vec<Vec<u8>> = line.split(' ').map(Vec::from).collect();
            let response = respond(program, b"__completeNoDesc", &words).unwrap();
            assert_eq!(response.trim_end().replace('\n', " "), expected, "{line}");
        }
    }
}
