//! The command `export`. It uses only etcd's API.

use std::io::IsTerminal as _;

use prost::Message as _;
use quorate_client::{CallError, Client, RetryPolicy};
use quorate_insight::query::prefix_request;
use quorate_insight::service::Binary;
use quorate_proto::etcdserverpb as pb;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::progress::Progress;
use crate::shared::export_file::Line;
use crate::terminal::{print_error, try_print};

const REV: Flag<i64> = Flag::new("rev", "revision to export (default: the latest)");

pub(crate) const COMMAND: Command = Command::new(
    "export [options] <prefix>",
    "Exports the keys and values under a prefix to standard output",
    |call| block_on(export(call)),
)
.under(Heading::KeyValue)
.flags(&[&REV]);

/// Size that a page of an export should have, in bytes, and its most keys.
const PAGE_BYTES: usize = 2 << 20;

const PAGE_KEYS_MAX: usize = 2_000;

/// Size above which a page of several keys is not received, in bytes.
const PAGE_BYTES_MAX: usize = 8 << 20;

/// Runs `export`: prints the keys under a prefix at one revision, except those with a lease.
async fn export(invocation: Invocation) -> Outcome {
    if invocation.args.len() != 1 {
        return Err(Failure::bad_args(
            "export needs one prefix; '' means all keys",
        ));
    }
    let ctx = invocation.connect().await?;
    // A second client refuses oversized pages, which are then requested with fewer keys.
    let mut settings = ctx.settings.clone();
    settings.max_response_bytes = settings.max_response_bytes.min(PAGE_BYTES_MAX);
    settings.warn = |_| {};
    let bounded = Client::new(settings).await?;
    let prefix = &ctx.args[0];
    let mut request = pb::RangeRequest {
        limit: 16,
        revision: ctx.flags.get(&REV),
        ..prefix_request(prefix)
    };
    let mut keys = 0;
    let mut leased = 0;
    let mut is_first = true;
    let mut progress = Progress::default();
    loop {
        let page = read_page(&ctx, &bounded, &mut request).await?;
        // The line would stand between the keys.
        if !std::io::stdout().is_terminal() {
            let done = keys + leased;
            let total = done + page.count.unsigned_abs();
            progress.show(|| format!("exporting: {done} of {total} keys"));
        }
        // Later pages are read at the revision of the first one.
        if request.revision <= 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
        let mut text = String::new();
        if is_first {
            text += &Line::start(prefix, request.revision).to_text();
            is_first = false;
        }
        for kv in &page.kvs {
            // An export does not carry leases. A key that has one, such as a lock, would never expire after an import.
            if kv.lease != 0 {
                leased += 1;
                continue;
            }
            let key = Binary(kv.key.to_vec());
            let value = Binary(kv.value.to_vec());
            text += &Line::Key { key, value }.to_text();
            keys += 1;
        }
        try_print(text.as_bytes())?;
        let Some(last) = page.kvs.last().filter(|_| page.more) else {
            break;
        };
        request.key = [&last.key[..], &[0]].concat().into();
        // The next page is sized by the average key of this one, but grows at most fourfold.
        let fitting = (page.kvs.len() * PAGE_BYTES / page.encoded_len()).clamp(1, PAGE_KEYS_MAX);
        request.limit = i64::try_from(fitting).unwrap_or(1).min(4 * request.limit);
    }
    progress.end();
    try_print(Line::End { keys }.to_text().as_bytes())?;
    print_error(&format!(
        "Exported {keys} keys at revision {}. Skipped {leased} with a lease.",
        request.revision
    ));
    Ok(())
}

/// Reads a page through `bounded`, a client that refuses large responses. After each error status, lowers the limit in
/// `request` and tries again. At a limit of one key it uses the normal client, so that a single large key can be read.
async fn read_page(
    ctx: &Connected,
    bounded: &Client,
    request: &mut pb::RangeRequest,
) -> Outcome<pb::RangeResponse> {
    while request.limit > 1 {
        match bounded
            .call("KV/Range", request, ctx.deadline(), RetryPolicy::Repeatable)
            .await
        {
            Ok(page) => return Ok(page),
            Err(CallError::Status(_)) => request.limit = (request.limit / 16).max(1),
            Err(error) => return Err(Failure::from(error)),
        }
    }
    Ok(ctx
        .read("KV/Range", request.clone(), ctx.deadline())
        .await?)
}
