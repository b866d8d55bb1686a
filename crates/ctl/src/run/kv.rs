//! Commands `get`, `put`, `del` and `compaction`.

use quorate_client::{Deadline, RetryPolicy, with_deadline};
use quorate_console::{Limits, Value};
use quorate_go_std::strconv::parse_int;
use quorate_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, RangeRequest, RangeResponse, RangeStreamResponse,
};

use super::invocation::{Connected, to_failure};
use super::{Invocation, kv_requests};
use crate::failure::{Failure, Outcome};
use crate::print::Format;
use crate::terminal::print;

/// Runs `get`: reads a key or a range and prints it. With `--decode`, Kubernetes objects are printed as YAML.
pub(super) async fn get(invocation: Invocation) -> Outcome {
    let request = kv_requests::range(&invocation.flags, &invocation.args)?;
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    let mut answer: RangeResponse = if ctx.flags.bool("stream") {
        stream(&ctx, request, deadline).await?
    } else {
        ctx.call("KV/Range", request, deadline, RetryPolicy::Repeatable)
            .await?
    };
    if ctx.flags.bool("decode") {
        for kv in &mut answer.kvs {
            let extras = super::insight::extras(&ctx);
            let value = Value::new(&kv.key, &kv.value, kv.mod_revision, extras, &Limits::NONE);
            // Only Kubernetes objects and values with hidden Secret data are replaced. Others are printed as they are
            // stored.
            if value.format == quorate_console::Format::Kubernetes || value.has_hidden_data {
                kv.value = value.text.trim_end_matches('\n').to_owned().into();
            }
        }
    }
    let mut printer = ctx.printer;
    if ctx.flags.bool("count-only") && printer.format != Format::Fields {
        return Err(Failure::bad_args(
            "--count-only is only for `--write-out=fields`",
        ));
    }
    if ctx.flags.bool("print-value-only") {
        if printer.format != Format::Simple {
            return Err(Failure::bad_args(
                "print-value-only is only for `--write-out=simple`",
            ));
        }
        printer.value_only = true;
    }
    print(&printer.range(&answer)?);
    Ok(())
}

/// Reads a range as a stream and joins its chunks.
async fn stream(
    ctx: &Connected,
    request: RangeRequest,
    deadline: Deadline,
) -> Outcome<RangeResponse> {
    let parts = ctx
        .client
        .server_stream("KV/RangeStream", request, deadline)
        .await;
    let mut parts: tonic::Streaming<RangeStreamResponse> = parts.map_err(to_failure)?;
    let mut whole = RangeResponse::default();
    while let Some(part) = with_deadline(deadline, parts.message())
        .await
        .map_err(to_failure)?
    {
        let part = part.range_response.unwrap_or_default();
        whole.header = part.header.or(whole.header);
        whole.kvs.extend(part.kvs);
        whole.more |= part.more;
        if part.count != 0 {
            whole.count = part.count;
        }
    }
    Ok(whole)
}

pub(super) async fn put(invocation: Invocation) -> Outcome {
    let request = kv_requests::put(&invocation.flags, &invocation.args)?;
    let ctx = invocation.connect().await?;
    let answer = ctx
        .call(
            "KV/Put",
            request,
            ctx.deadline(),
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(&ctx.printer.put(&answer)?);
    Ok(())
}

pub(super) async fn del(invocation: Invocation) -> Outcome {
    let request = kv_requests::delete(&invocation.flags, &invocation.args).await?;
    let ctx = invocation.connect().await?;
    let answer = ctx
        .call(
            "KV/DeleteRange",
            request,
            ctx.deadline(),
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(&ctx.printer.delete(&answer)?);
    Ok(())
}

pub(super) async fn compaction(invocation: Invocation) -> Outcome {
    let [revision] = invocation.args.as_slice() else {
        return Err(Failure::bad_args("compaction command needs 1 argument"));
    };
    let request = CompactionRequest {
        revision: parse_int(revision, 10).map_err(Failure::error)?,
        physical: invocation.flags.bool("physical"),
    };
    let ctx = invocation.connect().await?;
    let _: CompactionResponse = ctx
        .call(
            "KV/Compact",
            request,
            ctx.deadline(),
            RetryPolicy::NonRepeatable,
        )
        .await?;
    print(format!("compacted revision {}\n", request.revision).as_bytes());
    Ok(())
}
