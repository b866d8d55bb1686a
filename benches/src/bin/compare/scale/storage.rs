//! Restarts with 6 GiB of values of 10 KiB, and the size of the files after four fifths of them are deleted.
use std::os::unix::fs::MetadataExt as _;
use std::time::{Duration, Instant};

use quorate_benches::{Outcome, Server, ServerOptions, Settings};
use quorate_integration_tests::inspect::evict_from_page_cache;

use super::Case;
use super::cells::{gigabytes, seconds, series};
use super::client::{Client, fill};

pub(crate) const CASE: Case = Case {
    name: "storage",
    rows: &[
        "restart with 6 GiB of 10 KiB values, warm / cold, s",
        "disk without the log, 1.3 GB live of 6 GiB written: full / after compaction / after defragment, GB",
    ],
    run,
};

const VALUE_BYTES: usize = 10 * 1_024;
const KEYS: u64 = (6 << 30) / VALUE_BYTES as u64;
/// Longest wait for files that shrink by themselves.
const SHRINK_TIMEOUT: Duration = Duration::from_secs(60);

fn run(settings: &Settings, options: ServerOptions, cells: &mut Vec<String>) -> Outcome<()> {
    let server = Server::start(options)?;
    let keys = settings.scaled(KEYS);
    fill(&server, keys, VALUE_BYTES, None)?;
    server.run_for(settings.period(3.0))?;

    server.terminate()?;
    let warm = server.start_again()?;
    server.terminate()?;
    evict_from_page_cache(&server.data_dir())?;
    let cold = server.start_again()?;
    cells.push(series(&[warm, cold], |duration| seconds(*duration)));

    let full = database_bytes(&server)?;
    let client = Client::connect(&server)?;
    client.compact(client.delete_share(keys, 80)?)?;
    let compacted = settled_database_bytes(&server, settings.period(15.0))?;
    client.defragment()?;
    let defragmented = settled_database_bytes(&server, settings.period(1.0))?;
    cells.push(series(&[full, compacted, defragmented], |bytes| {
        gigabytes(*bytes)
    }));
    Ok(())
}

/// Returns the allocated size of all files but those of the log.
fn database_bytes(server: &Server) -> Outcome<u64> {
    let mut files = server.files()?;
    files.retain(|(path, _)| !path.iter().any(|name| name == "wal"));
    Ok(files
        .iter()
        .map(|(_, metadata)| metadata.blocks() * 512)
        .sum())
}

/// Returns [`database_bytes`] once it has not changed for an interval.
fn settled_database_bytes(server: &Server, interval: Duration) -> Outcome<u64> {
    let begun = Instant::now();
    let mut before = database_bytes(server)?;
    loop {
        server.run_for(interval)?;
        let bytes = database_bytes(server)?;
        if bytes.abs_diff(before) <= before / 100 || begun.elapsed() > SHRINK_TIMEOUT {
            return Ok(bytes);
        }
        before = bytes;
    }
}
