//! The commands `export` and `import`, which etcdctl does not have.

use super::command_tree::{Action, Command};
use super::commands::{KV, top_level_command};
use super::flags::Flag;

pub(super) const EXPORT: Command = top_level_command(
    KV,
    "export [options] <prefix>",
    "Prints the keys with a prefix and their values, for import",
    &[Flag::int(
        "rev",
        "the revision to export (default: the newest)",
    )],
    Action::Export,
);

pub(super) const IMPORT: Command = top_level_command(
    KV,
    "import [options] <file>",
    "Puts the keys of an export; the file - is standard input",
    &[
        Flag::boolean("overwrite", "also replace keys that exist"),
        Flag::text("to-prefix", "the prefix that replaces that of the export"),
    ],
    Action::Import,
);
