//! A small durable store with keys that expire. Kill it at any time: the next start has each write that it has acknowledged.
//!
//! It reads one command from each line: `put KEY VALUE`, `put KEY VALUE SECONDS` or `get KEY`.

mod store;

use std::io::{self, Write as _};

use store::{DurableStore, Result};

fn main() -> Result<()> {
    let dir = std::env::args_os().nth(1);
    let mut store = DurableStore::open(dir.ok_or("usage: durable_store DIR")?.as_ref())?;
    for line in io::stdin().lines() {
        let line = line?;
        store.expire_leases()?;
        let response = match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["get", key] => store.get(key)?.unwrap_or_else(|| "not found".to_owned()),
            ["put", key, value] => format!("revision {}", store.put(key, value, None)?),
            ["put", key, value, seconds] => match seconds.parse() {
                Ok(ttl_s) => format!("revision {}", store.put(key, value, Some(ttl_s))?),
                Err(error) => format!("invalid seconds: {error}"),
            },
            _ => "the commands are `put KEY VALUE [SECONDS]` and `get KEY`".to_owned(),
        };
        writeln!(io::stdout(), "{response}")?;
    }
    Ok(())
}
