//! The command `ls`, which lists one level of keys. It needs only etcd's API.

use quorate_insight::query::{prefix_request, range};
use quorate_insight::text::{escape, is_separator, prefix_end};
use quorate_proto::etcdserverpb::RangeRequest;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::print::Format;
use crate::range::OPEN_END;
use crate::shared::insight::Remote;
use crate::terminal::print;

pub(crate) const COMMAND: Command =
    Command::new("ls [prefix]", "Lists one level of keys", |call| {
        block_on(ls(call))
    })
    .under(Heading::KeyValue)
    .unabbreviated();

/// Number of keys in one read.
const PAGE_KEYS: i64 = 1_000;

/// Runs `ls`: prints the keys directly below a prefix, and the prefixes of the deeper ones.
async fn ls(invocation: Invocation) -> Outcome {
    if invocation.args.len() > 1 {
        return Err(Failure::bad_args("ls takes at most one prefix"));
    }
    let ctx = invocation.connect().await?;
    let cluster = Remote::new(&ctx);
    let prefix = ctx.args.first().cloned().unwrap_or_default();
    let mut request = RangeRequest {
        limit: PAGE_KEYS,
        keys_only: true,
        ..prefix_request(&prefix)
    };
    let mut last_name = Vec::new();
    loop {
        let page = range(&cluster, request.clone()).await?;
        let mut output = String::new();
        for kv in &page.kvs {
            let (name, is_prefix) = name_of(&kv.key, prefix.len());
            if name != last_name {
                output += &line(name, is_prefix, ctx.printer.format);
                name.clone_into(&mut last_name);
            }
            request.key = match is_prefix {
                true => prefix_end(name).into(),
                false => [name, b"\0"].concat().into(),
            };
        }
        print(output.as_bytes());
        if !page.more || request.key == OPEN_END || !request.key.starts_with(&prefix) {
            return Ok(());
        }
    }
}

/// Returns a key up to the end of its first segment after the prefix, and true if that is followed by a separator. A separator directly
/// after the prefix ends no segment, so that `/app` lists the same as `/app/`.
fn name_of(key: &[u8], prefix_len: usize) -> (&[u8], bool) {
    let mut later = key.iter().enumerate().skip(prefix_len + 1);
    match later.find(|(_, byte)| is_separator(**byte)) {
        Some((at, _)) => (&key[..=at], true),
        None => (key, false),
    }
}

fn line(name: &[u8], is_prefix: bool, format: Format) -> String {
    match format {
        Format::Json => format!(
            "{}\n",
            serde_json::json!({"name": escape(name), "is_prefix": is_prefix})
        ),
        _ => escape(name) + "\n",
    }
}
