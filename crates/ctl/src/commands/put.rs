//! The command `put`, which is also a line of a transaction.

use quorate_go_std::strconv::parse_int;
use quorate_proto::etcdserverpb::PutRequest;

use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::{Flag, Flags};
use crate::cli::invocation::Invocation;
use crate::failure::{Failure, Outcome};
use crate::shared::flags::PREV_KV;
use crate::terminal::{print, read_all};

const IGNORE_LEASE: Flag<bool> = Flag::new("ignore-lease", "keep the key's current lease");
pub(crate) const IGNORE_VALUE: Flag<bool> =
    Flag::new("ignore-value", "keep the key's current value");
const LEASE: Flag<String> =
    Flag::new("lease", "lease ID to attach the key to (hexadecimal)").default("0");

const LONG_HELP: &str = "Puts a key.

A value that begins with '-' is parsed as a flag unless it follows '--':

$ put <key> -- <value>
$ put -- <key> <value>

Without a value (and without --ignore-value) the value is read from standard input:

$ cat file | put <key>";

pub(crate) const COMMAND: Command = Command::new(
    "put [options] <key> <value> (<value> can also be given from stdin)",
    "Puts a key",
    |call| block_on(put(call)),
)
.under(Heading::KeyValue)
.long(LONG_HELP)
.flags(&[&IGNORE_LEASE, &IGNORE_VALUE, &LEASE, &PREV_KV]);

async fn put(invocation: Invocation) -> Outcome {
    let request = request(&invocation.flags, &invocation.args)?;
    let ctx = invocation.connect().await?;
    let answer = ctx.write("KV/Put", request, ctx.deadline()).await?;
    print(&ctx.printer.put(&answer)?);
    Ok(())
}

const PUT_ARGUMENTS: &str = "put command needs 1 argument and input from stdin or 2 arguments";

/// Returns the request of `put`. Reads the value from standard input if it is not an argument.
pub(crate) fn request(flags: &Flags, args: &[Vec<u8>]) -> Outcome<PutRequest> {
    let Some(key) = args.first() else {
        return Err(Failure::bad_args(PUT_ARGUMENTS));
    };
    let ignore_value = flags.get(&IGNORE_VALUE);
    if ignore_value && args.len() > 1 {
        return Err(Failure::bad_args(
            "put command needs only 1 argument when 'ignore-value' is set",
        ));
    }
    // Differs from etcd, which stores only the first word of a value that lacks its quotes.
    if args.len() > 2 {
        return Err(Failure::bad_args(format!(
            "{PUT_ARGUMENTS}; quote a value that contains spaces"
        )));
    }
    let value = match args.get(1) {
        _ if ignore_value => Vec::new(),
        Some(value) => value.clone(),
        None => read_all().ok_or_else(|| Failure::bad_args(PUT_ARGUMENTS))?,
    };
    let lease = parse_int(&flags.bytes(&LEASE), 16);
    let lease =
        lease.map_err(|e| Failure::bad_args(format!("bad lease ID ({e}), expecting ID in Hex")))?;
    Ok(PutRequest {
        key: key.clone().into(),
        value: value.into(),
        lease,
        prev_kv: flags.get(&PREV_KV),
        ignore_value,
        ignore_lease: flags.get(&IGNORE_LEASE),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::flags::FlagSet as _;

    fn put(args: &[&str]) -> Outcome<PutRequest> {
        let args = Vec::from_iter(args.iter().map(|arg| arg.as_bytes().to_vec()));
        let (flags, args) = Flags::parse(COMMAND.flags.list(), &args).unwrap();
        request(&flags, &args)
    }

    #[test]
    fn put_parses_lease_id_as_hexadecimal() {
        assert_eq!(put(&["k", "v", "--lease=1f"]).unwrap().lease, 31);
        assert_eq!(
            put(&["k", "v", "--lease=x"]).unwrap_err(),
            Failure::bad_args(
                "bad lease ID (strconv.ParseInt: parsing \"x\": invalid syntax), expecting ID in Hex"
            )
        );
        assert_eq!(put(&["k", "v", "--ignore-value"]).unwrap_err().status, 128);
    }
}
