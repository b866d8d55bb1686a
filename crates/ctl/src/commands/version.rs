//! The command `version`.

use crate::cli::command::{Command, Heading};
use crate::cli::invocation::Invocation;
use crate::cli::programs::is_etcdutl;
use crate::failure::Outcome;
use crate::terminal::print;

pub(crate) const COMMAND: Command =
    Command::new("version", "Prints the version", |call| version(&call)).under(Heading::Utility);

/// Version of etcd whose behaviour this program has.
const ETCD_VERSION: &str = "3.7.1";
const API_VERSION: &str = "3.7";

/// Prints the lines of etcd's program, which scripts expect, and then Quorate's release.
fn version(invocation: &Invocation) -> Outcome {
    let program = match is_etcdutl(&invocation.chosen) {
        true => "etcdutl",
        false => "etcdctl",
    };
    let mut text = format!("{program} version: {ETCD_VERSION}\nAPI version: {API_VERSION}\n");
    if invocation.is_quoratectl() {
        text += concat!("Quorate release: ", env!("CARGO_PKG_VERSION"), "\n");
    }
    print(text.as_bytes());
    Ok(())
}
