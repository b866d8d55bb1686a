//! The commands `export` and `import`, which etcdctl does not have.

use quorate_go_std::pflag::Flag;

use super::command_tree::{Action, Command};
use super::commands::{KV, top_level_command};

pub(super) const EXPORT: Command = top_level_command(
    KV,
    "export [options] <prefix>",
    "Exports the keys and values under a prefix to standard output",
    &[Flag::int("rev", "revision to export (default: the latest)")],
    Action::Export,
);

pub(super) const IMPORT: Command = top_level_command(
    KV,
    "import [options] <file>",
    "Imports keys from an export file (- for standard input)",
    &[
        Flag::boolean("overwrite", "overwrite existing keys"),
        Flag::text(
            "to-prefix",
            "import under this prefix instead of the original one",
        ),
    ],
    Action::Import,
);
