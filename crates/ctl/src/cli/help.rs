//! Help texts in etcdctl's layout.

use quorate_go_std::pflag::{Flag, Kind};

use super::command::{Chosen, Command, Heading};
use super::flags::FlagSet as _;
use super::global_flags::GLOBAL;
use super::programs::is_etcdutl;

const HEADINGS: [(Heading, &str); 5] = [
    (Heading::KeyValue, "Key-value commands"),
    (Heading::Maintenance, "Cluster maintenance commands"),
    (Heading::Concurrency, "Concurrency commands"),
    (Heading::Authentication, "Authentication commands"),
    (Heading::Utility, "Utility commands"),
];

/// Returns the text of `--help`: description, usage, and how to list the global flags. For etcdutl, only the usage.
pub(crate) fn help(chosen: &Chosen, program: &str) -> String {
    if is_etcdutl(chosen) {
        return usage(chosen, program);
    }
    let command = chosen.command();
    let description = command.long.unwrap_or(command.short);
    format!(
        "{}\n\n{}Use \"{program} options\" for a list of global command-line options (applies to all commands).\n",
        description.trim(),
        usage(chosen, program)
    )
}

/// Returns the usage of a command: its syntax, its subcommands, its own flags, and the flags that it inherits.
pub(crate) fn usage(chosen: &Chosen, program: &str) -> String {
    let command = chosen.command();
    let full_name = chosen.full_name(program);
    let parent_names = full_name.strip_suffix(command.name()).unwrap_or_default();
    let mut out = String::from("Usage:\n");
    if command.run.is_some() {
        out += &format!("  {parent_names}{} [flags]\n", command.usage);
    }
    if !command.children.is_empty() {
        out += &format!("  {full_name} [command]\n");
        out += &children(command, chosen.path.len() == 1 && !is_etcdutl(chosen));
    }
    // Only etcdutl shows its global flags here. The other programs have the command `options` for them.
    let shows_global_flags = is_etcdutl(chosen);
    let is_root = chosen.path.len() == 1;
    if !is_root || shows_global_flags {
        let flags = command
            .flags
            .list()
            .into_iter()
            .chain(command.persistent.list());
        let mut rows: Vec<Row> = flags.map(Row::of).collect();
        rows.push(Row {
            head: "  -h, --help".to_owned(),
            name: "help",
            text: format!("help for {}", command.name()),
        });
        out += &format!("\nFlags:\n{}", table(rows));
    }
    let mut inherited = chosen.inherited();
    if !shows_global_flags {
        inherited.retain(|flag| GLOBAL.list().iter().all(|global| global.name != flag.name));
    }
    if !inherited.is_empty() {
        let rows = inherited.into_iter().map(Row::of).collect();
        out += &format!("\nGlobal Flags:\n{}", table(rows));
    }
    if !command.children.is_empty() {
        out += &format!(
            "\nUse \"{full_name} [command] --help\" for more information about a command.\n"
        );
    }
    out
}

/// Returns the text of the command `options`.
pub(crate) fn options() -> String {
    let rows = table(GLOBAL.list().into_iter().map(Row::of).collect());
    format!("The following options can be passed to any command:\n\n{rows}")
}

/// Returns the section of the usage that lists the subcommands.
fn children(command: &Command, has_headings: bool) -> String {
    /// Minimum width of the column of names.
    const NAME_WIDTH: usize = 11;
    let longest_name = command.children.iter().map(|c| c.name().len()).max();
    let width = longest_name.unwrap_or(0).max(NAME_WIDTH);
    let list_group = |group: Option<Heading>| {
        let mut children: Vec<&Command> = command
            .children
            .iter()
            .filter(|c| group.is_none() || c.heading == group)
            .collect();
        children.sort_by_key(|c| c.name());
        let lines = children
            .iter()
            .map(|c| format!("  {:width$} {}\n", c.name(), c.short));
        lines.collect::<String>()
    };
    if !has_headings {
        return format!("\nAvailable Commands:\n{}", list_group(None));
    }
    HEADINGS
        .into_iter()
        .map(|(group, heading)| format!("\n{heading}\n{}", list_group(Some(group))))
        .collect()
}

/// Line in a list of flags.
struct Row {
    head: String,
    name: &'static str,
    text: String,
}

impl Row {
    /// Returns the line that describes `flag`, with its type and default.
    fn of(flag: &'static Flag) -> Row {
        let kind = match flag.kind {
            Kind::Bool => "",
            Kind::Int => " int",
            Kind::Text => " string",
            Kind::Duration => " duration",
            Kind::List => " strings",
        };
        let default = match (flag.kind, flag.default) {
            (Kind::Bool, "false") | (Kind::Int, "0") | (_, "") => String::new(),
            (Kind::Text, text) => format!(" (default {text:?})"),
            (Kind::List, text) => format!(" (default [{text}])"),
            (_, text) => format!(" (default {text})"),
        };
        let short = match flag.short {
            Some(letter) => format!("  -{}, ", char::from(letter)),
            None => "      ".to_owned(),
        };
        Row {
            head: format!("{short}--{}{kind}", flag.name),
            name: flag.name,
            text: format!("{}{default}", flag.usage),
        }
    }
}

/// Formats the rows in two columns, sorted by the names of their flags.
fn table(mut rows: Vec<Row>) -> String {
    rows.sort_by_key(|row| row.name);
    let width = rows.iter().map(|row| row.head.len()).max().unwrap_or(0) + 3;
    let lines = rows
        .iter()
        .map(|row| format!("{:width$}{}\n", row.head, row.text));
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::super::command::choose;
    use super::super::programs::ETCDCTL;
    use super::*;

    fn help_of(args: &[&str]) -> String {
        let args: Vec<Vec<u8>> = args.iter().map(|a| a.as_bytes().to_vec()).collect();
        help(&choose(&ETCDCTL, "etcdctl", &args).unwrap(), "etcdctl")
    }

    #[test]
    fn command_help_shows_usage_and_aligned_flags() {
        assert_eq!(
            help_of(&["del"]),
            "Deletes a key or the range of keys [key, range_end)

Usage:
  etcdctl del [options] <key> [range_end] [flags]

Flags:
      --from-key   match all keys from the given key onward
  -h, --help       help for del
      --prefix     match all keys with the given prefix
      --prev-kv    return previous key-values
      --range      delete a range without the warning delay
Use \"etcdctl options\" for a list of global command-line options (applies to all commands).
"
        );
    }

    #[test]
    fn help_lists_inherited_flags_separately() {
        assert_eq!(
            help_of(&["endpoint", "hashkv"]),
            "Prints the hash of the key history

Usage:
  etcdctl endpoint hashkv [flags]

Flags:
  -h, --help      help for hashkv
      --rev int   last revision to hash (default: the latest)

Global Flags:
      --cluster   use the endpoints of all members
Use \"etcdctl options\" for a list of global command-line options (applies to all commands).
"
        );
    }

    #[test]
    fn command_group_help_lists_subcommands() {
        assert_eq!(
            help_of(&["lease"]),
            "Grants, renews, shows and revokes leases

Usage:
  etcdctl lease [command]

Available Commands:
  grant       Grants a lease
  keep-alive  Keeps a lease alive
  list        Lists all leases
  revoke      Revokes a lease
  timetolive  Shows a lease

Flags:
  -h, --help   help for lease

Use \"etcdctl lease [command] --help\" for more information about a command.
Use \"etcdctl options\" for a list of global command-line options (applies to all commands).
"
        );
    }

    #[test]
    fn global_options_show_types_and_defaults() {
        let text = options();
        assert!(text.contains("\n      --command-timeout duration     timeout for short commands, excluding the dial timeout (default 5s)\n"));
        assert!(text.contains("\n      --endpoints strings            client URLs to connect to (default [127.0.0.1:2379])\n"));
        assert!(text.contains("\n  -w, --write-out string             the output format (fields, json, protobuf, simple, table) (default \"simple\")\n"));
    }
}
