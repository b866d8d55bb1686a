//! The command `get`, which is also a line of a transaction.

use quorate_client::{Deadline, with_deadline};
use quorate_console::{Limits, Value};
use quorate_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use quorate_proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome};
use crate::go::quote::quote;
use crate::print::Format;
use crate::shared::flags::{CONSISTENCY, FROM_KEY, PREFIX, SHOW_MANAGED_FIELDS, SHOW_SECRETS};
use crate::shared::key_range::{PREFIX_AND_FROM_KEY, is_serializable, key_and_range_end};
use crate::terminal::{print, print_error};

const COUNT_ONLY: Flag<bool> = Flag::new("count-only", "only count the keys");
const DECODE: Flag<bool> = Flag::new("decode", "show Kubernetes objects as YAML");
const KEYS_ONLY: Flag<bool> = Flag::new("keys-only", "return only the keys");
const LIMIT: Flag<i64> = Flag::new("limit", "maximum number of results");
const MAX_CREATE_REV: Flag<i64> = Flag::new("max-create-rev", "maximum create revision");
const MAX_MOD_REV: Flag<i64> = Flag::new("max-mod-rev", "maximum modification revision");
const MIN_CREATE_REV: Flag<i64> = Flag::new("min-create-rev", "minimum create revision");
const MIN_MOD_REV: Flag<i64> = Flag::new("min-mod-rev", "minimum modification revision");
const ORDER: Flag<String> = Flag::new("order", "ASCEND or DESCEND (ASCEND by default)");
const PRINT_VALUE_ONLY: Flag<bool> = Flag::new(
    "print-value-only",
    "print only values in the \"simple\" format",
);
const REV: Flag<i64> = Flag::new("rev", "revision to read at");
const SORT_BY: Flag<String> = Flag::new("sort-by", "CREATE, KEY, MODIFY, VALUE, or VERSION");
const STREAM: Flag<bool> = Flag::new("stream", "read the range as a stream");

pub(crate) const COMMAND: Command = Command::new(
    "get [options] <key> [range_end]",
    "Gets a key or a range of keys",
    |call| block_on(get(call)),
)
.under(Heading::KeyValue)
.flags(&[
    &CONSISTENCY,
    &COUNT_ONLY,
    &DECODE,
    &FROM_KEY,
    &KEYS_ONLY,
    &LIMIT,
    &MAX_CREATE_REV,
    &MAX_MOD_REV,
    &MIN_CREATE_REV,
    &MIN_MOD_REV,
    &ORDER,
    &PREFIX,
    &PRINT_VALUE_ONLY,
    &REV,
    &SHOW_MANAGED_FIELDS,
    &SHOW_SECRETS,
    &SORT_BY,
    &STREAM,
]);

/// Runs `get`: reads a key or a range and prints it. With `--decode`, Kubernetes objects are printed as YAML.
async fn get(invocation: Invocation) -> Outcome {
    let request = request(&invocation.flags, &invocation.args)?;
    let ctx = invocation.connect().await?;
    let deadline = ctx.deadline();
    let mut answer: RangeResponse = if ctx.flags.get(&STREAM) {
        stream(&ctx, request, deadline).await?
    } else {
        ctx.read("KV/Range", request, deadline).await?
    };
    if ctx.flags.get(&DECODE) {
        for kv in &mut answer.kvs {
            let extras = crate::shared::insight::extras(&ctx);
            let value = Value::new(&kv.key, &kv.value, kv.mod_revision, extras, &Limits::NONE);
            // Only Kubernetes objects and values with hidden Secret data are replaced. Others are printed as they are
            // stored.
            if value.format == quorate_console::Format::Kubernetes || value.has_hidden_data {
                kv.value = value.text.trim_end_matches('\n').to_owned().into();
            }
        }
    }
    let mut printer = ctx.printer;
    if ctx.flags.get(&COUNT_ONLY) && printer.format != Format::Fields {
        return Err(Failure::bad_args(
            "--count-only is only for `--write-out=fields`",
        ));
    }
    if ctx.flags.get(&PRINT_VALUE_ONLY) {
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
    let mut parts: tonic::Streaming<RangeStreamResponse> = parts?;
    let mut whole = RangeResponse::default();
    while let Some(part) = with_deadline(deadline, parts.message()).await? {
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

/// Returns the request of `get`.
pub(crate) fn request(flags: &Flags, args: &[Vec<u8>]) -> Outcome<RangeRequest> {
    let Some(key) = args.first() else {
        let text = "get command needs one argument as key and an optional argument as range_end";
        return Err(Failure::bad_args(text));
    };
    if flags.get(&PREFIX) && flags.get(&FROM_KEY) {
        return Err(Failure::bad_args(PREFIX_AND_FROM_KEY));
    }
    if flags.get(&KEYS_ONLY) && flags.get(&COUNT_ONLY) {
        let text = "`--keys-only` and `--count-only` cannot be set at the same time, choose one";
        return Err(Failure::bad_args(text));
    }
    if let Some(surplus) = args.get(2) {
        print_error(&format!(
            "Warning: get takes a key and a range end; ignoring {} and any later arguments",
            quote(surplus)
        ));
    }
    let serializable = is_serializable(&flags.bytes(&CONSISTENCY))?;
    let (key, range_end) = key_and_range_end(flags, key, args.get(1))?;
    let (sort_target, sort_order) = sorting(flags)?;
    check_revisions(
        flags,
        "MinCreateRev",
        "MaxCreateRev",
        &MIN_CREATE_REV,
        &MAX_CREATE_REV,
    )?;
    check_revisions(flags, "MinModRev", "MaxModRev", &MIN_MOD_REV, &MAX_MOD_REV)?;
    let positive = |flag: &Flag<i64>| flags.get(flag).max(0);
    Ok(RangeRequest {
        key,
        range_end,
        limit: flags.get(&LIMIT),
        revision: positive(&REV),
        sort_order: sort_order.into(),
        sort_target: sort_target.into(),
        serializable,
        keys_only: flags.get(&KEYS_ONLY),
        count_only: flags.get(&COUNT_ONLY),
        min_mod_revision: positive(&MIN_MOD_REV),
        max_mod_revision: positive(&MAX_MOD_REV),
        min_create_revision: positive(&MIN_CREATE_REV),
        max_create_revision: positive(&MAX_CREATE_REV),
    })
}

/// Returns the sort target and order of `--sort-by` and `--order`. Ascending order by key becomes `SortOrder::None`,
/// since the store returns keys in that order anyway.
fn sorting(flags: &Flags) -> Outcome<(SortTarget, SortOrder)> {
    let order_text = flags.get(&ORDER);
    let order = match order_text.to_uppercase().as_str() {
        "ASCEND" => SortOrder::Ascend,
        "DESCEND" => SortOrder::Descend,
        "" => SortOrder::None,
        _ => return Err(Failure::bad_feature(format!("bad sort order {order_text}"))),
    };
    let target_text = flags.get(&SORT_BY);
    let target = match target_text.to_uppercase().as_str() {
        "CREATE" => SortTarget::Create,
        "KEY" | "" => SortTarget::Key,
        "MODIFY" => SortTarget::Mod,
        "VALUE" => SortTarget::Value,
        "VERSION" => SortTarget::Version,
        _ => {
            return Err(Failure::bad_feature(format!(
                "bad sort target {target_text}"
            )));
        }
    };
    if (target, order) == (SortTarget::Key, SortOrder::Ascend) {
        return Ok((target, SortOrder::None));
    }
    Ok((target, order))
}

/// Fails if the flag `min` is above the flag `max`, unless `max` is not positive. `min_name` and `max_name`
/// stand for them in the error text.
fn check_revisions(
    flags: &Flags,
    min_name: &str,
    max_name: &str,
    min: &Flag<i64>,
    max: &Flag<i64>,
) -> Outcome {
    let (min, max) = (flags.get(min), flags.get(max));
    if max > 0 && min > max {
        return Err(Failure::bad_feature(format!(
            "get{min_name}(={min}) > get{max_name}(={max})"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::flags::FlagSet as _;

    fn get(args: &[&str]) -> Outcome<RangeRequest> {
        let args = Vec::from_iter(args.iter().map(|arg| arg.as_bytes().to_vec()));
        let (flags, args) = Flags::parse(COMMAND.flags.list(), &args).unwrap();
        request(&flags, &args)
    }

    #[test]
    fn range_end_comes_from_flags_or_second_argument() {
        let ends = |args: &[&str]| {
            let request = get(args).unwrap();
            (request.key.to_vec(), request.range_end.to_vec())
        };
        assert_eq!(ends(&["a"]), (b"a".to_vec(), b"".to_vec()));
        assert_eq!(ends(&["a", "c"]), (b"a".to_vec(), b"c".to_vec()));
        assert_eq!(ends(&["a", "--prefix"]), (b"a".to_vec(), b"b".to_vec()));
        assert_eq!(ends(&["", "--prefix"]), (b"\0".to_vec(), b"\0".to_vec()));
        assert_eq!(ends(&["a", "--from-key"]), (b"a".to_vec(), b"\0".to_vec()));
        assert_eq!(get(&["a", "b", "--prefix"]).unwrap_err().status, 128);
        assert_eq!(
            get(&["a", "--from-key", "--prefix"]).unwrap_err().status,
            128
        );
        assert_eq!(get(&[]).unwrap_err().status, 128);
    }

    #[test]
    fn ascending_key_order_requests_no_sorting() {
        let order = |args: &[&str]| get(args).unwrap().sort_order();
        assert_eq!(order(&["a", "--order", "ascend"]), SortOrder::None);
        assert_eq!(order(&["a", "--order=DESCEND"]), SortOrder::Descend);
        assert_eq!(
            order(&["a", "--order=ASCEND", "--sort-by=value"]),
            SortOrder::Ascend
        );
        assert_eq!(
            get(&["a", "--order=up"]).unwrap_err(),
            Failure::bad_feature("bad sort order up")
        );
        assert_eq!(
            get(&["a", "--sort-by=x"]).unwrap_err(),
            Failure::bad_feature("bad sort target x")
        );
    }

    #[test]
    fn invalid_revision_bounds_are_rejected() {
        assert_eq!(
            get(&["a", "--min-mod-rev=5", "--max-mod-rev=4"]).unwrap_err(),
            Failure::bad_feature("getMinModRev(=5) > getMaxModRev(=4)")
        );
        assert_eq!(get(&["a", "--consistency=x"]).unwrap_err().status, 4);
    }
}
