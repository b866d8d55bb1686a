//! The command `du`.

use std::fmt::Write as _;

use quorate_insight::limits::{GUARD_PERCENT, GUARD_RULE, Limited, Resource};
use quorate_insight::query::{scan_space, space};
use quorate_insight::space::{Kind, Node, Sizes, Space};
use serde_json::json;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::shared::connection_flags::connection_flags;
use crate::shared::flags::LIMIT;
use crate::shared::insight::columns::{bytes, table, time};
use crate::shared::insight::{Remote, from_printed, limit, print_either};
use crate::terminal::show_progress;

const SCAN: Flag<bool> = Flag::new(
    "scan",
    "scan all keys instead of using the index (always done for etcd)",
);

pub(crate) const COMMAND: Command = Command::new(
    "du [options] [prefix]",
    "Shows database usage by prefix",
    |call| block_on(du(call)),
)
.under(Heading::KeyValue)
.flags(&[&LIMIT, &SCAN])
.quiet();

/// Size from which history or free space gets advice, if it is also most of the file.
const ADVICE_BYTES_MIN: i64 = 10_000_000;

/// Runs `du`: prints the database usage under a prefix.
async fn du(invocation: Invocation) -> Outcome {
    if invocation.args.len() > 1 {
        return Err(Failure::bad_args("du takes at most one prefix"));
    }
    let ctx = invocation.connect().await?;
    let limit = limit(&ctx)?;
    let prefix = ctx.args.first().cloned().unwrap_or_default();
    let cluster = Remote::new(&ctx);
    show_progress("scanning keys");
    let space_of = async |prefix: &[u8]| match ctx.flags.get(&SCAN) {
        true => scan_space(&cluster, prefix).await,
        false => space(&cluster, prefix).await,
    };
    let mut space = space_of(&prefix).await;
    // If nothing is stored under the prefix, it may have been pasted from this command's output.
    let pasted = from_printed(prefix.strip_suffix(b"*").unwrap_or(&prefix));
    let is_unused = matches!(&space, Ok(space) if space.root.sizes == Sizes::default());
    if is_unused && pasted != prefix {
        space = space_of(&pasted).await;
    }
    show_progress("");
    let space = space?;
    let rows = space.root.rows();
    let mut json = json!(space);
    json["rows"] = json!(rows);
    print_either(&ctx, json, || {
        to_text(&space, &rows, limit)
            + &advice(&space, &connection_flags(&ctx.flags, &ctx.settings))
    });
    Ok(())
}

/// Formats at most `limit` of the `rows` and their total, followed by the prefixes that have limits and by remarks. A
/// NOSPACE alarm is stated first.
fn to_text(space: &Space, rows: &[Node], limit: usize) -> String {
    let if_history_known = |text: String| {
        if space.has_history {
            text
        } else {
            "?".to_owned()
        }
    };
    let cells = |row: &Node, name: String| {
        let sizes = row.sizes;
        let growth_sign = if sizes.growth_bytes > 0 { "+" } else { "" };
        vec![
            sizes.keys.to_string(),
            bytes(sizes.live_bytes),
            if_history_known(bytes(sizes.history_bytes)),
            if_history_known(format!("{growth_sign}{}", bytes(sizes.growth_bytes))),
            if_history_known(bytes(sizes.written_bytes)),
            name,
        ]
    };
    let name = |row: &Node| match row.kind {
        Kind::Key => row.name.clone(),
        Kind::Prefix => format!("{}*", row.name),
        Kind::Rest => format!("{}* (others)", row.name),
    };
    let shown = rows.iter().take(limit).map(|row| cells(row, name(row)));
    let total_name = if rows.len() > limit {
        format!("total, including {} more rows", rows.len() - limit)
    } else {
        "total".to_owned()
    };
    let total = cells(&space.root, total_name);
    let heads = [
        "KEYS",
        "LIVE",
        "HISTORY",
        "GROWTH",
        "WRITTEN",
        "PREFIX OR KEY",
    ];
    let text = table(&heads, 5, shown.chain([total]));
    let alarm = if space.is_full {
        "Writes are refused: the database is full (alarm NOSPACE).\n\n"
    } else {
        ""
    };
    let limits = limit_table(&space.limits, limit);
    format!("{alarm}{text}{limits}{}", remarks(space))
}

/// Returns a table of at most `limit` prefixes that have limits, with their usage. It is empty if there are none.
fn limit_table(rows: &[Limited], limit: usize) -> String {
    let cells = |row: &Limited| {
        let usage = |resource: Resource| {
            let used = resource.show(row.used.of(resource));
            match row.limits.of(resource) {
                0 => used,
                allowed => format!("{used} / {}", resource.show(allowed)),
            }
        };
        let state = match row.reached {
            Some(_) if row.is_enforced => "at its limit".to_owned(),
            Some(_) => "warning".to_owned(),
            None if row.rule == GUARD_RULE => format!("ok below {GUARD_PERCENT} % of quota"),
            None => "ok".to_owned(),
        };
        let prefix = if row.prefix.is_empty() {
            "(all keys)"
        } else {
            &row.prefix
        };
        vec![
            usage(Resource::Keys),
            usage(Resource::LiveBytes),
            usage(Resource::HistoryBytes),
            state,
            row.rule.clone(),
            prefix.to_owned(),
        ]
    };
    let heads = ["KEYS", "LIVE", "HISTORY", "STATE", "RULE", "LIMITED PREFIX"];
    match rows.is_empty() {
        true => String::new(),
        false => format!("\n{}", table(&heads, 3, rows.iter().take(limit).map(cells))),
    }
}

/// Returns the lines below the tables: the source of the figures, the file size and the quota.
fn remarks(space: &Space) -> String {
    let mut text = match space.has_history {
        true => format!(
            "\nGrowth and bytes written cover the last {}.\n",
            time(space.window_ms * 1_000)
        ),
        false => "\nThese figures come from a key scan and exclude history.\n".to_owned(),
    };
    if space.file_bytes > 0 {
        let _ = writeln!(
            text,
            "The database file is {}, of which {} is free.",
            bytes(space.file_bytes),
            bytes(space.free_bytes)
        );
    }
    if space.quota_bytes > 0 {
        let _ = writeln!(text, "Its quota is {}.", bytes(space.quota_bytes));
    }
    if space.is_stale {
        let _ = writeln!(text, "Warning: {}.", crate::shared::insight::STALE);
    }
    text
}

/// Suggests a compaction if history fills most of the file, or else a defragmentation if free space does. Returns an
/// empty text otherwise. `flags` are the connection flags for the suggested command.
fn advice(space: &Space, flags: &str) -> String {
    let is_much = |size: i64| size >= ADVICE_BYTES_MIN && 2 * size >= space.file_bytes;
    if is_much(space.root.sizes.history_bytes) {
        format!(
            "Most of it is history. Run `quoratectl compaction {}{flags}` to discard the history permanently.\nThe server flag --auto-compaction-retention does this automatically.\n",
            space.revision
        )
    } else if is_much(space.free_bytes) {
        format!("Run `quoratectl defrag{flags}` to release the free space.\n")
    } else {
        String::new()
    }
}
