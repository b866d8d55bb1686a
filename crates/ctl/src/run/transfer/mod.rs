//! The commands `export` and `import`. They use only etcd's API.

mod file;
mod write;

use std::ffi::OsStr;
use std::io::IsTerminal as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use prost::Message as _;
use quorate_client::{CallError, Client, RetryPolicy};
use quorate_insight::query::prefix_request;
use quorate_insight::service::Binary;
use quorate_insight::text::escape;
use quorate_kubernetes::Encoding;
use quorate_proto::etcdserverpb as pb;

use self::file::{Line, Reader};
use self::write::Counts;
use super::Invocation;
use super::invocation::{Connected, to_failure};
use crate::failure::{Failure, Outcome};
use crate::progress::Progress;
use crate::terminal::{print, print_error, try_print};

/// Size that a page of an export should have, in bytes, and its most keys.
const PAGE_BYTES: usize = 2 << 20;
const PAGE_KEYS_MAX: usize = 2_000;
/// Size above which a page of several keys is not received, in bytes.
const PAGE_BYTES_MAX: usize = 8 << 20;
/// Most keys in a transaction of an import, and the size that it exceeds only for a single key.
const BATCH_KEYS_MAX: usize = 32;
const BATCH_BYTES: usize = 256 << 10;

/// Runs `export`: prints the keys under a prefix at one revision, except those with a lease.
pub(super) async fn export(invocation: Invocation) -> Outcome {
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
    let bounded = Client::new(settings).await.map_err(to_failure)?;
    let prefix = &ctx.args[0];
    let mut request = pb::RangeRequest {
        limit: 16,
        revision: ctx.flags.int("rev"),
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
            Err(error) => return Err(to_failure(error)),
        }
    }
    ctx.call(
        "KV/Range",
        request.clone(),
        ctx.deadline(),
        RetryPolicy::Repeatable,
    )
    .await
}

/// Runs `import`: checks the whole file, and then writes its keys in batches. Without `--overwrite`, existing keys with
/// another value are kept, and the command fails at the end.
pub(super) async fn import(invocation: Invocation) -> Outcome {
    let [path] = &invocation.args[..] else {
        return Err(Failure::bad_args("import needs one file"));
    };
    let path = Path::new(OsStr::from_bytes(path)).to_owned();
    let flags = &invocation.flags;
    let to_prefix = flags
        .is_given("to-prefix")
        .then(|| flags.bytes("to-prefix"));
    let mut reader = Reader::open(&path, to_prefix)?;
    if reader.changes_separator()
        && let Some((key, _)) = reader.next_key()?
    {
        print_error(&format!(
            "Warning: only one of the two prefixes ends with a slash, so the first key becomes {}",
            escape(&key)
        ));
    }
    reader.rewind()?;
    // The whole file is read once before any write, so that a damaged file changes nothing.
    let mut progress = Progress::default();
    let mut total = 0_u64;
    while reader.next_key()?.is_some() {
        total += 1;
        progress.show(|| format!("checking the file: {total} keys"));
    }
    progress.end();
    reader.rewind()?;
    let ctx = invocation.connect().await?;
    let mut counts = Counts::default();
    let mut batch = Vec::new();
    let mut bytes = 0;
    let mut done = 0_u64;
    while let Some((key, value)) = reader.next_key()? {
        progress.show(|| format!("importing: {done} of {total} keys"));
        done += 1;
        // The transaction has the key in a comparison, a put and a read.
        let size = 3 * key.len() + value.len();
        // Clients of Kubernetes miss objects that share a revision.
        let is_object = Encoding::of(&value).is_some();
        if batch.len() == BATCH_KEYS_MAX || bytes + size > BATCH_BYTES || is_object {
            counts.write(&ctx, &std::mem::take(&mut batch)).await?;
            bytes = 0;
        }
        bytes += size;
        batch.push((key, value));
    }
    counts.write(&ctx, &batch).await?;
    progress.end();
    print(
        format!(
            "Wrote {} keys. {} were already up to date.\n",
            counts.written, counts.equal
        )
        .as_bytes(),
    );
    match counts.first_different {
        None => Ok(()),
        Some(key) => Err(Failure::error(format!(
            "{} keys exist with a different value and were kept, such as {}; use --overwrite to replace them",
            counts.different,
            escape(&key)
        ))),
    }
}
