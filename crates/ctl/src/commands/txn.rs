//! Command `txn`: runs a transaction that is read line by line.
//!
//! Differs from etcd: text that etcdctl drops is an error.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::RetryPolicy;
use quorate_go_std::strconv::parse_int;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RequestOp, TxnRequest, TxnResponse};

use crate::cli::block_on;
use crate::cli::command::{Command, Heading, choose};
use crate::cli::flags::{Flag, Flags};
use crate::cli::invocation::Invocation;
use crate::commands::put::IGNORE_VALUE;
use crate::commands::{del, get, put};
use crate::failure::{Failure, Outcome};
use crate::go::quote::{quote, scan};
use crate::input;
use crate::input::{Line, Lines};
use crate::shell_words::split_words;
use crate::terminal::{print, print_error};

const INTERACTIVE: Flag<bool> = Flag::new("interactive", "prompt for each part").short(b'i');

const LONG_HELP: &str = "Runs one atomic transaction read from standard input: comparisons, an empty line, the requests to run on success,
an empty line, the requests to run on failure, and an empty line.

mod(\"key1\") > \"0\"

put key1 \"was there\"

put key1 \"is new\"
put key2 'and more'
";

pub(crate) const COMMAND: Command = Command::new("txn [options]", "Runs a transaction", |call| {
    block_on(txn(call))
})
.under(Heading::KeyValue)
.long(LONG_HELP)
.flags(&[&INTERACTIVE]);

/// Time to wait for text after a complete transaction. The writer may keep the input open until it has the result.
const SURPLUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Commands that are allowed in a transaction.
static REQUESTS: Command = Command::parent("", "", &[put::COMMAND, get::COMMAND, del::COMMAND]);

/// Runs `txn`: reads a transaction from standard input, and prints its result.
async fn txn(invocation: Invocation) -> Outcome {
    if !invocation.args.is_empty() {
        return Err(Failure::bad_args("txn command does not accept argument"));
    }
    let ctx = invocation.connect().await?;
    let mut reader = Reader::new(input::lines(io::stdin()));
    reader.has_prompts = ctx.flags.get(&INTERACTIVE);
    reader.is_typed = io::stdin().is_terminal();
    let request = reader.transaction().await?;
    let retry = if is_read_only(&request) {
        RetryPolicy::Repeatable
    } else {
        RetryPolicy::NonRepeatable
    };
    // A transaction with only failure requests often has one empty line too many, so the user is warned if nothing ran.
    let has_only_failure = request.success.is_empty() && !request.failure.is_empty();
    let answer: TxnResponse = ctx.client.call("KV/Txn", &request, None, retry).await?;
    if answer.succeeded && has_only_failure {
        print_error(
            "Warning: no request ran: requests after two empty lines run only if a comparison fails",
        );
    }
    print(&ctx.printer.txn(&answer)?);
    Ok(())
}

fn is_read_only(request: &TxnRequest) -> bool {
    let mut ops = request.success.iter().chain(&request.failure);
    ops.all(|op| matches!(op.request, Some(Request::RequestRange(_))))
}

/// Reader of the three sections of a transaction, each of which ends with an empty line.
struct Reader {
    lines: Lines,
    /// Number of the last line that was read.
    number: usize,
    has_prompts: bool,
    /// True for a terminal.
    is_typed: bool,
}

impl Reader {
    fn new(lines: Lines) -> Self {
        Self {
            lines,
            number: 0,
            has_prompts: false,
            is_typed: false,
        }
    }

    /// Reads the comparisons and both lists of requests. Rejects a transaction that has only failure requests, since
    /// they can never run. Unless the input is a terminal, also rejects text that follows within `SURPLUS_TIMEOUT`.
    async fn transaction(&mut self) -> Outcome<TxnRequest> {
        let mut txn = TxnRequest::default();
        self.prompt("compares:");
        while let Some(line) = self.next_in_section().await? {
            txn.compare.push(parse_compare(&line)?);
        }
        self.prompt("success requests (get, put, del):");
        txn.success = self.requests().await?;
        self.prompt("failure requests (get, put, del):");
        let failure_line = self.number + 1;
        txn.failure = self.requests().await?;
        if txn.compare.is_empty() && txn.success.is_empty() && !txn.failure.is_empty() {
            return Err(Failure::invalid_input(format!(
                "line {failure_line}: the request can never run: requests after two empty lines run only if a comparison fails, and there are no comparisons"
            )));
        }
        if !self.is_typed
            && let Ok(surplus) = tokio::time::timeout(SURPLUS_TIMEOUT, self.refuse_surplus()).await
        {
            surplus?;
        }
        Ok(txn)
    }

    fn prompt(&self, text: &str) {
        if self.has_prompts {
            print(format!("{text}\n").as_bytes());
        }
    }

    /// Reads one `put`, `get` or `del` from each line of a section.
    async fn requests(&mut self) -> Outcome<Vec<RequestOp>> {
        let mut requests = Vec::new();
        while let Some(line) = self.next_in_section().await? {
            let request = Some(parse_request(&line).await?);
            requests.push(RequestOp { request });
        }
        Ok(requests)
    }

    /// Fails unless the rest of the input is blank or comments.
    async fn refuse_surplus(&mut self) -> Outcome {
        while let Some(line) = self.next().await? {
            if !line.text.is_empty() && !line.text.starts_with(b"#") {
                return Err(line.invalid(
                    "unexpected text after the third empty line, which ends the transaction",
                ));
            }
        }
        Ok(())
    }

    /// Returns the next line, or `None` at the end of the section. Fails at the end of the input, since a truncated
    /// transaction may do what the whole one would not.
    async fn next_in_section(&mut self) -> Outcome<Option<Line>> {
        match self.next().await? {
            Some(line) if line.is_complete => Ok(Some(line).filter(|line| !line.text.is_empty())),
            _ => Err(Failure::invalid_input("EOF")),
        }
    }

    /// Returns the next line without surrounding blanks, or `None` at the end of the input.
    async fn next(&mut self) -> Outcome<Option<Line>> {
        let line = self.lines.recv().await.transpose();
        let line = line.map_err(|error| Failure::invalid_input(error.to_string()))?;
        let Some(mut line) = line else {
            return Ok(None);
        };
        self.number = line.number;
        line.text = line.text.trim_ascii().to_vec();
        Ok(Some(line))
    }
}

/// Parses a line with a `put`, `get` or `del` and its flags.
async fn parse_request(line: &Line) -> Outcome<Request> {
    let shown = String::from_utf8_lossy(&line.text);
    let words = split_words(&line.text).map_err(|failure| line.locate(failure))?;
    if words.len() < 2 {
        return Err(Failure::invalid_input(format!(
            "invalid txn compare request: {shown}"
        )));
    }
    let invalid = || Failure::invalid_input(format!("invalid txn request: {shown}"));
    let chosen = choose(&REQUESTS, "", &words).map_err(|_| invalid())?;
    let (flags, mut args) = Flags::parse(chosen.flags(), &chosen.args).map_err(|_| invalid())?;
    // etcdctl ignores all words after the second argument, so scripts may have a comment there.
    if args.get(2).is_some_and(|word| word.starts_with(b"#")) {
        args.truncate(2);
    }
    if args.len() > 2 {
        return Err(line.invalid("too many arguments; quote an argument that contains spaces"));
    }
    // A `put` without a value would read it from standard input, which holds the transaction here.
    if chosen.command().name() == "put" && args.len() == 1 && !flags.get(&IGNORE_VALUE) {
        return Err(line.invalid("the value is missing"));
    }
    Ok(match chosen.command().name() {
        "put" => Request::RequestPut(put::request(&flags, &args)?),
        "get" => Request::RequestRange(get::request(&flags, &args)?),
        "del" => Request::RequestDeleteRange(del::request(&flags, &args).await?),
        _ => return Err(invalid()),
    })
}

/// Parses a comparison like `mod("key") > "5"`.
fn parse_compare(line: &Line) -> Outcome<Compare> {
    let shown = String::from_utf8_lossy(&line.text);
    let Some(paren) = line.text.iter().position(|byte| *byte == b'(') else {
        return Err(Failure::invalid_input(format!(
            "malformed comparison: {shown}"
        )));
    };
    let target = String::from_utf8_lossy(&line.text[..paren]);
    let rest = &line.text[paren + 1..];
    let parts = split_compare(rest).map_err(|(key, op)| {
        let key = quote(&key);
        let op = String::from_utf8_lossy(&op).into_owned();
        Failure::invalid_input(format!(
            "malformed comparison: {shown}; got {target}({key}) {op} \"\""
        ))
    })?;
    let (key, op, value, surplus) = parts;
    if !surplus.is_empty() && !surplus.starts_with(b"#") {
        return Err(line.invalid(
            "unexpected text after the comparison; write each comparison on its own line",
        ));
    }
    let result = match op.as_slice() {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b">" => CompareResult::Greater,
        b"<" => CompareResult::Less,
        other => {
            let other = String::from_utf8_lossy(other);
            let text = format!("malformed comparison: {shown} (unknown operator {other})");
            return Err(Failure::invalid_input(text));
        }
    };
    let number = || {
        parse_int(&value, 10)
            .map_err(|_| Failure::invalid_input(format!("invalid txn compare request: {shown}")))
    };
    let (target, union) = match target.as_ref() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(number()?)),
        "c" | "create" => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(number()?),
        ),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(number()?)),
        "val" | "value" => (
            CompareTarget::Value,
            TargetUnion::Value(Bytes::from(value.clone())),
        ),
        // Differs from etcd 3.8: an id that is too long for a hexadecimal number is read as a decimal one.
        "lease" => {
            let id = parse_int(&value, 16).or_else(|_| number())?;
            (CompareTarget::Lease, TargetUnion::Lease(id))
        }
        _ => {
            let text = format!("malformed comparison: {shown} (unknown target {target})");
            return Err(Failure::invalid_input(text));
        }
    };
    Ok(Compare {
        result: result.into(),
        target: target.into(),
        key: key.into(),
        range_end: Bytes::new(),
        target_union: Some(union),
    })
}

type CompareParts<'a> = (Vec<u8>, Vec<u8>, Vec<u8>, &'a [u8]);

/// Splits `"key") op "value"`, the rest of a comparison after `target(`, into key, operator, value and the text after it. If the text is
/// malformed, the error has key and operator as far as they were parsed.
fn split_compare(text: &[u8]) -> Result<CompareParts<'_>, (Vec<u8>, Vec<u8>)> {
    let none = || (Vec::new(), Vec::new());
    let (key, rest) = scan(text).map_err(|_| none())?;
    let Some(rest) = rest.strip_prefix(b")") else {
        return Err((key, Vec::new()));
    };
    if !rest.first().is_some_and(u8::is_ascii_whitespace) {
        return Err((key, Vec::new()));
    }
    let rest = rest.trim_ascii_start();
    let len = rest
        .iter()
        .take_while(|byte| !byte.is_ascii_whitespace())
        .count();
    let (op, rest) = rest.split_at(len);
    match scan(rest) {
        Ok((value, surplus)) => Ok((key, op.to_vec(), value, surplus.trim_ascii())),
        Err(_) => Err((key, op.to_vec())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_compare(text: &[u8]) -> Outcome<Compare> {
        super::parse_compare(&Line {
            number: 1,
            text: text.to_vec(),
            is_complete: true,
        })
    }

    async fn parse_request(text: &[u8]) -> Outcome<Request> {
        super::parse_request(&Line {
            number: 1,
            text: text.to_vec(),
            is_complete: true,
        })
        .await
    }

    async fn read(text: impl Into<Vec<u8>>) -> Outcome<TxnRequest> {
        Reader::new(input::lines(io::Cursor::new(text.into())))
            .transaction()
            .await
    }

    #[tokio::test]
    async fn saved_forms_of_a_transaction_are_read_alike() {
        let text = "mod(\"a\") > \"0\"\n\nput b \"é f\"";
        let expected = read(format!("{text}\n\n\n")).await.unwrap();
        assert_eq!((expected.compare.len(), expected.success.len()), (1, 1));
        let windows = format!("\u{feff}{}\r\n\r\n\r\n", text.replace('\n', "\r\n"));
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let commented = text.replace("\"\n", "\" # x\n") + " # y z\n\n\n\n\n# end";
        for form in [windows.into(), utf16, commented.into()] {
            assert_eq!(read(form).await.as_ref(), Ok(&expected));
        }
    }

    #[tokio::test]
    async fn transaction_that_is_truncated_anywhere_is_refused() {
        for text in [
            "\ndel --prefix /app/jobs/17/\n\n\n",
            "mod(\"a\") > \"0\"\r\n\r\nput a 12\r\nput b 3\r\n \r\nput c 45\r\n \r\n",
        ] {
            assert!(read(text).await.is_ok());
            for len in 0..text.len() {
                let truncated = &text[..len];
                let expected = Err(Failure::invalid_input("EOF"));
                assert_eq!(read(truncated).await, expected, "{truncated:?}");
            }
        }
    }

    #[tokio::test]
    async fn comment_after_a_request_needs_no_blank_after_its_sign() {
        let expected = parse_request(b"put a #1").await.unwrap();
        assert!(matches!(&expected, Request::RequestPut(put) if put.value == "#1"));
        for line in ["put a #1 #note", "put a #1 #two words"] {
            assert_eq!(parse_request(line.as_bytes()).await.as_ref(), Ok(&expected));
        }
    }

    #[tokio::test]
    async fn text_that_would_be_dropped_is_refused_with_its_line() {
        for (text, start) in [
            (
                "\nput b \"hello world\n\n\n",
                "line 2: missing closing quote",
            ),
            ("\nput b hello world\n\n\n", "line 2: too many arguments"),
            ("\nget a b c\n\n\n", "line 2: too many arguments"),
            (
                "\nput a 1\nput b\nput c 1\n",
                "line 3: the value is missing",
            ),
            (
                "c(\"a\") = \"1\" && c(\"a\") = \"2\"\n\n\n\n",
                "line 1: unexpected text after the comparison",
            ),
            (
                "\nput a 1\n\n\n\nput b 2\n\n\n",
                "line 6: unexpected text after the third empty line",
            ),
            ("\n\nput a 1\n\n", "line 3: the request can never run"),
            ("", "EOF"),
        ] {
            let message = read(text).await.unwrap_err().message.unwrap();
            assert!(message.starts_with(start), "{text:?}: {message}");
        }
    }

    #[tokio::test]
    async fn complete_transaction_does_not_need_the_end_of_the_input() {
        let (reader, mut writer) = io::pipe().unwrap();
        io::Write::write_all(&mut writer, b"\nput a 1\n\n\n").unwrap();
        let txn = Reader::new(input::lines(reader))
            .transaction()
            .await
            .unwrap();
        assert_eq!(txn.success.len(), 1);
    }

    fn error_text(line: &str) -> String {
        let failure = parse_compare(line.as_bytes()).unwrap_err();
        assert_eq!(failure.status, 3);
        failure.message.unwrap()
    }

    #[test]
    fn txn_comparisons_are_parsed() {
        let compare = parse_compare(br#"mod("key1") > "0""#).unwrap();
        assert_eq!(compare.key, "key1");
        assert_eq!(
            (compare.target(), compare.result()),
            (CompareTarget::Mod, CompareResult::Greater)
        );
        assert_eq!(compare.target_union, Some(TargetUnion::ModRevision(0)));
        let compare = parse_compare(br#"val("a\x00b")  !=  "q\"r""#).unwrap();
        assert_eq!(compare.key.as_ref(), b"a\0b");
        assert_eq!(
            compare.target_union,
            Some(TargetUnion::Value(Bytes::from_static(b"q\"r")))
        );
        let compare = parse_compare(br#"lease("k") = "12""#).unwrap();
        assert_eq!(compare.target_union, Some(TargetUnion::Lease(0x12)));
        let compare = parse_compare(br#"lease("k") = "7587848943239472907""#).unwrap();
        let decimal = TargetUnion::Lease(7_587_848_943_239_472_907);
        assert_eq!(compare.target_union, Some(decimal));
    }

    #[test]
    fn malformed_comparisons_get_errors_with_parsed_parts() {
        assert_eq!(error_text("foo"), "malformed comparison: foo");
        assert_eq!(
            error_text(r#"ver("a")="1""#),
            r#"malformed comparison: ver("a")="1"; got ver("a")  """#
        );
        assert_eq!(
            error_text(r#"foo("a") > "0""#),
            r#"malformed comparison: foo("a") > "0" (unknown target foo)"#
        );
        assert_eq!(
            error_text(r#"mod("a") > "b""#),
            r#"invalid txn compare request: mod("a") > "b""#
        );
        assert_eq!(
            error_text(r#"mod("a") >= "0""#),
            r#"malformed comparison: mod("a") >= "0" (unknown operator >=)"#
        );
    }

    #[tokio::test]
    async fn txn_requests_are_parsed() {
        let Request::RequestPut(put) = parse_request(b"put --lease=1 'a b' \"c\\n\"")
            .await
            .unwrap()
        else {
            panic!("not a put");
        };
        assert_eq!(
            (put.key.as_ref(), put.value.as_ref(), put.lease),
            (&b"a b"[..], &b"c\n"[..], 1)
        );
        assert!(matches!(
            parse_request(b"get a --prefix").await.unwrap(),
            Request::RequestRange(_)
        ));
        assert!(matches!(
            parse_request(b"del a --prev-kv").await.unwrap(),
            Request::RequestDeleteRange(_)
        ));
        for (line, text) in [
            ("puts x y", "invalid txn request: puts x y"),
            ("put", "invalid txn compare request: put"),
            ("get a --bogus", "invalid txn request: get a --bogus"),
        ] {
            assert_eq!(
                parse_request(line.as_bytes()).await,
                Err(Failure::invalid_input(text))
            );
        }
    }
}
