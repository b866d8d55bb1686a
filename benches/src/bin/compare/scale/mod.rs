//! Compares Quorate with etcd past saturation, with large data and past the quota, and prints a table in Markdown.
//!
//! ```text
//! compare scale --quorate PATH --etcd PATH [--server quorate|etcd] [--only CASE] [--scale 1.0] [--data DIR]
//! ```
//!
//! Each case runs once on a new server of each kind, and then its rows are printed. `--scale` multiplies the sizes and numbers
//! in the rows. `--data` is the directory for the servers' data, which needs 25 GB at scale 1. The case `beyond-memory` needs
//! 75 GB, and runs only if `--only` names it. A server that leaves the machine too little memory or disk space is killed, and its
//! cells say so. Memory is resident memory without mapped files.
mod beyond_memory;
mod cells;
pub(crate) mod client;
mod connections;
mod leases;
mod lists;
mod maintenance;
mod overload;
mod quota;
mod storage;
mod watchers;

use std::time::Instant;

use quorate_benches::{Outcome, ServerOptions, Settings, machine};

/// All cases, in the order of the table.
const CASES: [Case; 9] = [
    overload::CASE,
    maintenance::CASE,
    lists::CASE,
    watchers::CASE,
    leases::CASE,
    storage::CASE,
    quota::CASE,
    connections::CASE,
    beyond_memory::CASE,
];

/// Measurement that gives some rows of the table.
struct Case {
    /// Name for `--only`.
    name: &'static str,
    /// Description of each row.
    rows: &'static [&'static str],
    /// Starts a server, and appends one cell for each row.
    run: fn(&Settings, ServerOptions, &mut Vec<String>) -> Outcome<()>,
}

pub(crate) fn main() -> Outcome<()> {
    let settings = Settings::parse(&["--server", "--data"])?;
    if !CASES.iter().any(|case| settings.wants(case.name)) {
        let names = CASES.map(|case| case.name).join(", ");
        return Err(format!("--only matches none of the cases: {names}").into());
    }
    let mut servers = Vec::new();
    for (name, binary) in &settings.servers {
        servers.push((
            *name,
            ServerOptions::new(binary.path(), &settings.data_parent())?,
        ));
    }
    machine::raise_open_file_limit()?;
    machine::catch_interrupts()?;

    if settings.scale != 1.0 {
        println!(
            "Sizes and numbers are {} times those in the rows.\n",
            settings.scale
        );
    }
    let names: Vec<&str> = servers.iter().map(|(name, _)| *name).collect();
    println!("| case | {} |", names.join(" | "));
    println!("|---|{}", "---|".repeat(names.len()));
    let is_wanted = |case: &&Case| {
        settings.wants(case.name)
            && (case.name != beyond_memory::CASE.name || !settings.wants_all())
    };
    for case in CASES.iter().filter(is_wanted) {
        let mut columns = Vec::new();
        for (name, options) in &servers {
            let begun = Instant::now();
            columns.push(measure(&settings, case, options.clone()));
            if machine::is_interrupted() {
                return Err("interrupted".into());
            }
            eprintln!("{} of {name} took {:.0?}", case.name, begun.elapsed());
        }
        for (row, description) in case.rows.iter().enumerate() {
            let cells: Vec<&str> = columns.iter().map(|cells| cells[row].as_str()).collect();
            println!("| {description} | {} |", cells.join(" | "));
        }
    }
    Ok(())
}

/// Returns a cell for each row of a case. If the case fails, the cells that it has not reached have the reason.
fn measure(settings: &Settings, case: &Case, options: ServerOptions) -> Vec<String> {
    let mut cells = Vec::new();
    if let Err(error) = (case.run)(settings, options, &mut cells) {
        let reason = error.to_string().replace(['|', '\n'], " ");
        cells.resize(case.rows.len(), format!("**{reason}**"));
    }
    cells
}
