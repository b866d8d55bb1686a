//! Builds the manual with mdBook, and checks its links with lychee.

use std::path::Path;
use std::process::Command;

use crate::workspace::{root, run_command, target_dir};
use crate::{Outcome, optional};

/// Markdown files whose links must also work in the repository.
const PAGES: [&str; 4] = ["*.md", "*/*.md", "docs/*/*.md", "*/*/README.md"];

/// Writes the book to `target/book`. A link to a page that `docs/SUMMARY.md` omits is broken there.
pub(crate) fn run(_: &[String]) -> Outcome {
    optional::with("QUORATE_BOOK_TOOLS", |dir| {
        let tool = |name| {
            let mut command = Command::new(Path::new(&dir).join(name));
            command.current_dir(root());
            command
        };
        let book = target_dir()?.join("book");
        run_command(
            tool("mdbook")
                .args(["build", "docs", "--dest-dir"])
                .arg(&book),
        )?;
        let mut lychee = tool("lychee");
        lychee.args(["--offline", "--include-fragments", "--no-progress"]);
        lychee.args([book.join("index.html"), book.join("*/*.html")]);
        run_command(lychee.args(PAGES))
    })
}
