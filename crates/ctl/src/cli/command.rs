//! Tree of commands, and the choice of a command by the arguments.
//!
//! Source: `github.com/spf13/cobra` with prefix matching: a name may be shortened as long as it is unambiguous.

use quorate_go_std::pflag::{Flag, Kind};

use super::flags::{FlagSet, Group};
use super::invocation::Invocation;
use crate::failure::Outcome;

/// Heading under which help lists a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heading {
    KeyValue,
    Maintenance,
    Concurrency,
    Authentication,
    Utility,
}

/// The words that a shell offers for the arguments of a command.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Arguments {
    Files,
    Shells,
    Commands,
}

/// Command with its flags and help texts. The methods that set the fields describe them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Command {
    /// Name of the command, followed by its arguments as help shows them.
    pub(crate) usage: &'static str,
    pub(crate) short: &'static str,
    pub(crate) children: &'static [Command],
    /// `None` for a command that only groups others.
    pub(crate) run: Option<fn(Invocation) -> Outcome>,
    pub(crate) long: Option<&'static str>,
    pub(crate) heading: Option<Heading>,
    pub(crate) flags: Group,
    pub(crate) persistent: Group,
    pub(crate) check: fn(&Invocation) -> Result<(), String>,
    pub(crate) arguments: Arguments,
    pub(crate) names: usize,
    pub(crate) variables: &'static [&'static str],
    pub(crate) needs_full_name: bool,
    pub(crate) is_quiet: bool,
}

impl Command {
    pub(crate) const fn new(
        usage: &'static str,
        short: &'static str,
        run: fn(Invocation) -> Outcome,
    ) -> Self {
        let mut command = Self::parent(usage, short, &[]);
        command.run = Some(run);
        command
    }

    /// Returns a command that only has subcommands.
    pub(crate) const fn parent(
        usage: &'static str,
        short: &'static str,
        children: &'static [Self],
    ) -> Self {
        Self {
            usage,
            short,
            children,
            run: None,
            long: None,
            heading: None,
            flags: Group(&[]),
            persistent: Group(&[]),
            check: |_| Ok(()),
            arguments: Arguments::Files,
            names: 0,
            variables: &[],
            needs_full_name: false,
            is_quiet: false,
        }
    }

    /// Sets the description for `--help`, in place of the short one.
    pub(crate) const fn long(mut self, text: &'static str) -> Self {
        self.long = Some(text);
        self
    }

    /// Sets the heading of a command at the top level.
    pub(crate) const fn under(mut self, heading: Heading) -> Self {
        self.heading = Some(heading);
        self
    }

    /// Sets its own flags.
    pub(crate) const fn flags(mut self, flags: &'static [&'static dyn FlagSet]) -> Self {
        self.flags = Group(flags);
        self
    }

    /// Sets the flags that its subcommands have too.
    pub(crate) const fn persistent(mut self, flags: &'static [&'static dyn FlagSet]) -> Self {
        self.persistent = Group(flags);
        self
    }

    /// Sets a check whose error is printed with the usage, as that of an unknown flag is.
    pub(crate) const fn checks(mut self, check: fn(&Invocation) -> Result<(), String>) -> Self {
        self.check = check;
        self
    }

    /// Sets what a shell offers for its arguments, in place of file names.
    pub(crate) const fn completes(mut self, arguments: Arguments) -> Self {
        self.arguments = arguments;
        self
    }

    /// Sets the number of leading arguments that are names of users or roles, and so must be UTF-8.
    pub(crate) const fn names(mut self, count: usize) -> Self {
        self.names = count;
        self
    }

    /// Sets the environment variables that it reads itself.
    pub(crate) const fn variables(mut self, names: &'static [&'static str]) -> Self {
        self.variables = names;
        self
    }

    /// Requires its whole name, so that the abbreviations of etcdctl's commands stay unambiguous.
    pub(crate) const fn unabbreviated(mut self) -> Self {
        self.needs_full_name = true;
        self
    }

    /// Turns off the client's warnings, for a command that expects some calls to fail, and reports other failures itself.
    pub(crate) const fn quiet(mut self) -> Self {
        self.is_quiet = true;
        self
    }

    pub(crate) fn name(&self) -> &'static str {
        self.usage.split(' ').next().unwrap_or(self.usage)
    }

    /// Returns the subcommand named `word`, or else the only one whose name begins with `word`; `None` if none or several do.
    fn child(&self, word: &[u8]) -> Option<&'static Command> {
        let exact = self.children.iter().find(|c| c.name().as_bytes() == word);
        if exact.is_some() {
            return exact;
        }
        let is_meant = |c: &&Command| c.name().as_bytes().starts_with(word) && !c.needs_full_name;
        let mut abbreviated = self.children.iter().filter(is_meant);
        let first = abbreviated.next()?;
        let is_unambiguous = abbreviated.next().is_none();
        is_unambiguous.then_some(first)
    }

    /// Returns names similar to `word`, which the user may have meant.
    fn suggestions(&self, word: &str) -> Vec<&'static str> {
        let word = word.to_lowercase();
        let names = self.children.iter().map(Command::name);
        names
            .filter(|name| distance(&word, name) <= 2 || name.starts_with(&word))
            .collect()
    }
}

/// Command chosen by the arguments.
#[derive(Debug)]
pub(crate) struct Chosen {
    /// Commands from the root to the chosen one; never empty.
    pub(crate) path: Vec<&'static Command>,
    /// Arguments without the names in the path.
    pub(crate) args: Vec<Vec<u8>>,
}

impl Chosen {
    pub(crate) fn command(&self) -> &'static Command {
        self.path.last().expect("a path begins with the root")
    }

    /// Returns the names in the path, with the program's name first.
    pub(crate) fn full_name(&self, program: &str) -> String {
        let names = self.path.iter().skip(1).map(|c| c.name());
        std::iter::once(program)
            .chain(names)
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Returns all flags that the command accepts.
    pub(crate) fn flags(&self) -> Vec<&'static Flag> {
        let persistent = self.path.iter().flat_map(|c| c.persistent.list());
        self.command()
            .flags
            .list()
            .into_iter()
            .chain(persistent)
            .collect()
    }

    /// Returns the flags inherited from parent commands.
    pub(crate) fn inherited(&self) -> Vec<&'static Flag> {
        let above = &self.path[..self.path.len() - 1];
        above.iter().flat_map(|c| c.persistent.list()).collect()
    }
}

/// Finds the command that `args` name, starting at `root`.
///
/// # Errors
/// The error text for an unknown name directly below the root. At deeper levels such a word is an argument.
pub(crate) fn choose(
    root: &'static Command,
    program: &str,
    args: &[Vec<u8>],
) -> Result<Chosen, String> {
    let mut chosen = Chosen {
        path: vec![root],
        args: args.to_vec(),
    };
    while let Some(at) = command_name_index(&chosen) {
        let command = chosen.command();
        let Some(child) = command.child(&chosen.args[at]) else {
            if chosen.path.len() == 1 {
                return Err(unknown_command_error(command, program, &chosen.args[at]));
            }
            break;
        };
        chosen.args.remove(at);
        chosen.path.push(child);
    }
    Ok(chosen)
}

/// Returns the index of the first non-empty argument that is neither a flag nor the value of a flag; `None` if there is
/// none before `--`.
fn command_name_index(chosen: &Chosen) -> Option<usize> {
    let flags = chosen.flags();
    // An unknown flag is assumed to take a value: it may belong to a subcommand.
    let takes_value = |arg: &[u8]| match arg {
        [b'-', b'-', name @ ..] => {
            let flag = flags.iter().find(|f| f.name.as_bytes() == name);
            !name.contains(&b'=') && flag.is_none_or(|f| f.kind != Kind::Bool)
        }
        [b'-', letter] => {
            let flag = flags.iter().find(|f| f.short == Some(*letter));
            flag.is_none_or(|f| f.kind != Kind::Bool)
        }
        _ => false,
    };
    let mut at = 0;
    while let Some(arg) = chosen.args.get(at) {
        match arg.as_slice() {
            b"--" => return None,
            [b'-', _, ..] if matches!(arg.as_slice(), b"-h" | b"--help") => at += 1,
            [b'-', _, ..] => at += 1 + usize::from(takes_value(arg)),
            [] => at += 1,
            _ => return Some(at),
        }
    }
    None
}

fn unknown_command_error(root: &Command, program: &str, word: &[u8]) -> String {
    let word = String::from_utf8_lossy(word);
    let mut text = format!("unknown command {word:?} for {program:?}");
    let suggestions = root.suggestions(&word);
    if !suggestions.is_empty() {
        text += "\n\nDid you mean this?\n";
        for name in suggestions {
            text += &format!("\t{name}\n");
        }
    }
    text
}

/// Returns the Levenshtein distance of two words.
fn distance(from: &str, to: &str) -> usize {
    let to: Vec<char> = to.chars().collect();
    // One row of the Wagner-Fischer matrix: `row[j]` is the distance between the part of `from` read so far and `to[..j]`.
    let mut row: Vec<usize> = (0..=to.len()).collect();
    for (i, from_char) in from.chars().enumerate() {
        let mut diagonal = row[0];
        row[0] = i + 1;
        for (j, to_char) in to.iter().enumerate() {
            let above = row[j + 1];
            let substitution = diagonal + usize::from(from_char != *to_char);
            let insertion = row[j] + 1;
            let deletion = above + 1;
            row[j + 1] = substitution.min(insertion).min(deletion);
            diagonal = above;
        }
    }
    row[to.len()]
}

#[cfg(test)]
mod tests {
    use super::super::programs::ETCDCTL;
    use super::*;

    fn chosen(args: &[&str]) -> Result<Chosen, String> {
        let args: Vec<Vec<u8>> = args.iter().map(|a| a.as_bytes().to_vec()).collect();
        choose(&ETCDCTL, "etcdctl", &args)
    }

    fn name(args: &[&str]) -> String {
        chosen(args).unwrap().full_name("etcdctl")
    }

    #[test]
    fn command_names_may_be_shortened_if_unambiguous() {
        assert_eq!(name(&["g", "k"]), "etcdctl get");
        assert_eq!(name(&["le", "ti", "1"]), "etcdctl lease timetolive");
        assert_eq!(name(&["lease", "l"]), "etcdctl lease list");
        assert_eq!(name(&["en", "hea"]), "etcdctl endpoint health");
        assert_eq!(name(&["lease", "bogus"]), "etcdctl lease");
        assert!(chosen(&["de", "k"]).is_err());
    }

    #[test]
    fn flags_before_command_name_are_skipped() {
        let found =
            chosen(&["--endpoints", "get", "--hex", "-w", "json", "put", "a", "b"]).unwrap();
        assert_eq!(found.args.len(), 7);
        assert_eq!(found.full_name("etcdctl"), "etcdctl put");
    }

    #[test]
    fn unknown_command_gets_suggestions() {
        assert_eq!(
            chosen(&["geet"]).unwrap_err(),
            "unknown command \"geet\" for \"etcdctl\"\n\nDid you mean this?\n\tget\n"
        );
        assert_eq!(
            chosen(&["bogus"]).unwrap_err(),
            "unknown command \"bogus\" for \"etcdctl\""
        );
    }
}
