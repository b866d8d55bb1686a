//! Command `watch`, with arguments or interactive.

mod params;

use std::collections::{BTreeMap, VecDeque};
use std::os::unix::ffi::OsStringExt as _;
use std::process;

use quorate_client::{CallError, STREAM_QUEUE_MAX, is_known, rpc_text};
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use self::params::{Environment, WatchParams, arguments, interactive_arguments, parse_watch};
use crate::cli::block_on;
use crate::cli::command::{Command, Heading};
use crate::cli::flags::Flag;
use crate::cli::invocation::{Connected, Invocation};
use crate::failure::{Failure, Outcome, exit_status};
use crate::go::quote::{quote, quote_list};
use crate::input;
use crate::print::{WatchOutput, event_type};
use crate::shared::flags::{PREFIX, PREV_KV};
use crate::shared::retry;
use crate::shell_words::split_words;
use crate::terminal::{print_error, print_or_end};

const INTERACTIVE: Flag<bool> =
    Flag::new("interactive", "read watches from standard input").short(b'i');
const PROGRESS_NOTIFY: Flag<bool> = Flag::new(
    "progress-notify",
    "show the server's progress notifications",
);
const REV: Flag<i64> = Flag::new("rev", "revision to start from");

pub(crate) const COMMAND: Command = Command::new(
    "watch [options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...]",
    "Watches keys or prefixes for changes",
    |call| block_on(watch(call)),
)
.under(Heading::KeyValue)
.flags(&[&INTERACTIVE, &PREFIX, &PREV_KV, &PROGRESS_NOTIFY, &REV])
.variables(&["ETCDCTL_WATCH_KEY", "ETCDCTL_WATCH_RANGE_END"]);

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

/// Runs `watch`. Without `--interactive`, it ends with an error when the server cancels the watch.
async fn watch(invocation: Invocation) -> Outcome {
    let environment = Environment::read()?;
    if invocation.flags.get(&INTERACTIVE) {
        let ctx = invocation.connect().await?;
        return interactive(&ctx, &environment).await;
    }
    let raw: Vec<Vec<u8>> = std::env::args_os()
        .map(std::ffi::OsString::into_vec)
        .collect();
    let (keys, exec) =
        arguments(&raw, &invocation.args, &environment).map_err(Failure::bad_args)?;
    let ctx = invocation.connect().await?;
    let params = parse_watch(&ctx.flags, &keys, exec).map_err(Failure::bad_args)?;
    let mut watches = Watches::new(&ctx);
    watches.add(params).await?;
    while !watches.params.is_empty() {
        watches.step().await?;
    }
    Err(Failure::new(
        exit_status::INTERRUPTED,
        "watch is canceled by the server",
    ))
}

/// Runs `watch --interactive`: reads `watch` and `progress` commands line by line, and meanwhile prints the responses
/// of all watches, which share one stream. The end of the input is an error.
async fn interactive(ctx: &Connected, environment: &Environment) -> Outcome {
    let mut lines = input::lines(std::io::stdin());
    let mut watches = Watches::new(ctx);
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            outcome = watches.step(), if watches.is_open() => {
                outcome?;
                continue;
            }
        };
        // A line without its end may be truncated, and name another key or command.
        let line = line.filter(|line| !matches!(line, Ok(line) if !line.is_complete));
        let line = line.unwrap_or_else(|| Err(std::io::Error::other("EOF")));
        let line = line.map_err(|e| {
            Failure::invalid_input(format!("error reading watch request line: {e}"))
        })?;
        let line = &line.text;
        let shown = String::from_utf8_lossy(line);
        match split_words(line)?.split_first() {
            None => print_error(&format!(
                "Invalid command: {shown} (watch and progress supported)"
            )),
            Some((word, [])) if word == b"watch" && environment.key.is_empty() => {
                print_error(&format!(
                    "Invalid command {shown} (command type or key is not provided)"
                ));
            }
            Some((word, rest)) if word == b"watch" => {
                let (flags, keys, exec) =
                    interactive_arguments(rest, environment).map_err(Failure::bad_args)?;
                match parse_watch(&flags, &keys, exec) {
                    Ok(params) => watches.add(params).await?,
                    Err(text) => print_error(&format!("Invalid command {shown} ({text})")),
                }
            }
            Some((word, _)) if word == b"progress" => watches.request_progress().await?,
            Some(_) => print_error(&format!("Invalid command {shown} (only support watch)")),
        }
    }
}

/// Watches on one stream. If the stream breaks, it is opened again, and the watches continue at the next revision.
struct Watches<'a> {
    ctx: &'a Connected,
    stream: Option<(mpsc::Sender<WatchRequest>, Streaming<WatchResponse>)>,
    /// Watches by ID; the client chooses the IDs.
    params: BTreeMap<i64, WatchParams>,
    /// IDs of watches that the server has not confirmed yet, oldest first. They are needed because a rejection contains
    /// no ID.
    unconfirmed: VecDeque<i64>,
    next_id: i64,
}

impl<'a> Watches<'a> {
    fn new(ctx: &'a Connected) -> Watches<'a> {
        Watches {
            ctx,
            stream: None,
            params: BTreeMap::new(),
            unconfirmed: VecDeque::new(),
            next_id: 1,
        }
    }

    /// Returns true if there is a stream, or a watch that needs one.
    fn is_open(&self) -> bool {
        self.stream.is_some() || !self.params.is_empty()
    }

    /// Registers a watch, and requests it now if the stream is open. Otherwise `open` requests it.
    async fn add(&mut self, params: WatchParams) -> Outcome {
        let id = self.next_id;
        self.next_id += 1;
        self.params.insert(id, params.clone());
        if self.stream.is_some() {
            self.unconfirmed.push_back(id);
            return self.send(create(id, &params)).await;
        }
        Ok(())
    }

    async fn request_progress(&mut self) -> Outcome {
        self.open().await?;
        self.send(RequestUnion::ProgressRequest(WatchProgressRequest {}))
            .await
    }

    /// Sends a request if the stream is open. If the stream is broken, drops it and the request; `open` resends all watches.
    async fn send(&mut self, request: RequestUnion) -> Outcome {
        if let Some((sender, _)) = &self.stream {
            let request = WatchRequest {
                request_union: Some(request),
            };
            if sender.send(request).await.is_err() {
                self.stream = None;
            }
        }
        Ok(())
    }

    /// If there is no stream, opens one and requests all watches on it. Retries while no server is reached.
    async fn open(&mut self) -> Outcome {
        while self.stream.is_none() {
            let (sender, requests) = mpsc::channel(STREAM_QUEUE_MAX.max(self.params.len() + 1));
            self.unconfirmed = self.params.keys().copied().collect();
            for (id, params) in &self.params {
                let request = WatchRequest {
                    request_union: Some(create(*id, params)),
                };
                sender
                    .try_send(request)
                    .expect("the queue has room for every watch");
            }
            match self.ctx.client.stream("Watch/Watch", requests, true).await {
                Ok(answers) => self.stream = Some((sender, answers)),
                Err(error) => self.handle_broken_stream(error).await?,
            }
        }
        Ok(())
    }

    /// Opens the stream if necessary, then waits for one response and prints it.
    ///
    /// # Cancel safety
    /// Safe: a response is either still in the stream or printed.
    async fn step(&mut self) -> Outcome {
        self.open().await?;
        let Some((_, answers)) = &mut self.stream else {
            return Ok(());
        };
        match answers.message().await {
            Ok(Some(answer)) if self.ctx.client.is_stale_token(&answer.cancel_reason) => {
                let status = Status::unauthenticated(answer.cancel_reason);
                self.handle_broken_stream(CallError::Status(status)).await
            }
            Ok(Some(answer)) => self.handle_response(answer),
            Ok(None) => self.handle_broken_stream(retry::stream_ended()).await,
            Err(status) => self.handle_broken_stream(CallError::Status(status)).await,
        }
    }

    /// Handles a broken stream. A temporary failure or a stale token leads to a new stream, and any other failure cancels all
    /// watches.
    async fn handle_broken_stream(&mut self, error: CallError) -> Outcome {
        self.stream = None;
        let Err(refusal) = retry::recover(&self.ctx.client, error).await else {
            return Ok(());
        };
        let text = refusal.to_string();
        for params in std::mem::take(&mut self.params).into_values() {
            let cancellation = WatchOutput {
                canceled: true,
                ..WatchOutput::default()
            };
            self.show(&cancellation, Some(&text), &params.exec)?;
        }
        Ok(())
    }

    /// Handles one response. A confirmation only records where its watch begins. Any other response is printed, and
    /// advances the revision at which its watches would resume. Watches that are rejected or canceled are removed.
    fn handle_response(&mut self, answer: WatchResponse) -> Outcome {
        let revision = answer.header.as_ref().map_or(0, |header| header.revision);
        if answer.created {
            let id = self.unconfirmed.pop_front().unwrap_or(answer.watch_id);
            if answer.canceled || answer.watch_id < 0 {
                return self.handle_rejected(id, &answer.cancel_reason);
            }
            // A watch without a start revision must resume where it began if the stream breaks.
            if let Some(params) = self.params.get_mut(&id)
                && params.revision == 0
            {
                params.revision = revision + 1;
            }
            return Ok(());
        }
        let canceled = answer.canceled || answer.compact_revision != 0;
        let is_progress = answer.events.is_empty() && !canceled;
        let ids: Vec<i64> = match answer.watch_id {
            // The response to a progress request applies to all watches.
            -1 if is_progress => self.params.keys().copied().collect(),
            id => vec![id],
        };
        let reason = cancel_text(&answer);
        let output = WatchOutput {
            events: (!canceled).then_some(answer.events),
            header: answer.header,
            compact_revision: answer.compact_revision,
            canceled,
            cancel_reason: answer.cancel_reason,
        };
        let last_event = output.events.as_ref().and_then(|events| events.last());
        let last_kv = last_event.and_then(|event| event.kv.as_ref());
        let seen_revision = last_kv.map_or(revision, |kv| kv.mod_revision);
        for id in ids {
            let Some(params) = self.params.get_mut(&id) else {
                continue;
            };
            params.revision = params.revision.max(seen_revision + 1);
            let exec = params.exec.clone();
            self.show(&output, reason.as_deref(), &exec)?;
            if canceled {
                self.params.remove(&id);
            }
        }
        Ok(())
    }

    /// Removes a watch that the server has rejected, and prints its cancellation with `reason`.
    fn handle_rejected(&mut self, id: i64, reason: &str) -> Outcome {
        let Some(params) = self.params.remove(&id) else {
            return Ok(());
        };
        let ended = WatchOutput {
            canceled: true,
            ..WatchOutput::default()
        };
        self.show(&ended, Some(reason), &params.exec)
    }

    /// Prints a response, with `reason` if it cancels the watch, and with an extra line if it is a progress
    /// notification. Runs the command `exec`, if any, for each event.
    fn show(&self, output: &WatchOutput, reason: Option<&str>, exec: &[Vec<u8>]) -> Outcome {
        let revision = output.header.as_ref().map_or(0, |h| h.revision);
        let events = output.events.as_deref().unwrap_or_default();
        if let Some(reason) = reason.filter(|_| output.canceled) {
            print_error(&format!("watch was canceled ({reason})"));
        }
        if events.is_empty() && !output.canceled && revision != 0 {
            print_or_end(format!("progress notify: {revision}\n").as_bytes())?;
        }
        print_or_end(&self.ctx.printer.watch(output)?)?;
        if exec.is_empty() {
            return Ok(());
        }
        for event in events {
            let kv = event.kv.clone().unwrap_or_default();
            let kind = quote(event_type(event.r#type()).as_bytes());
            execute(exec, revision, &kind, &quote(&kv.key), &quote(&kv.value))?;
        }
        Ok(())
    }
}

fn create(id: i64, params: &WatchParams) -> RequestUnion {
    RequestUnion::CreateRequest(WatchCreateRequest {
        key: params.key.clone(),
        range_end: params.range_end.clone(),
        start_revision: params.revision,
        progress_notify: params.progress,
        prev_kv: params.prev_kv,
        watch_id: id,
        ..WatchCreateRequest::default()
    })
}

/// Returns why a response cancels its watch, in the words of etcd's client; `None` if it does not.
fn cancel_text(answer: &WatchResponse) -> Option<String> {
    if answer.compact_revision != 0 {
        return Some(COMPACTED.to_owned());
    }
    if !answer.canceled {
        return None;
    }
    let reason = &answer.cancel_reason;
    Some(match reason.as_str() {
        "" => FUTURE.to_owned(),
        known if is_known(known) => known.to_owned(),
        _ => rpc_text(&Status::failed_precondition(reason)),
    })
}

/// Runs the command `exec` to its end, with one event in its `ETCD_WATCH_*` variables. Fails if the command fails.
fn execute(exec: &[Vec<u8>], revision: i64, kind: &str, key: &str, value: &str) -> Outcome {
    let mut words = exec
        .iter()
        .map(|word| std::ffi::OsString::from_vec(word.clone()));
    let mut command = process::Command::new(words.next().unwrap_or_default());
    command
        .args(words)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", kind)
        .env("ETCD_WATCH_KEY", key)
        .env("ETCD_WATCH_VALUE", value);
    let why = match command.status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => match status.code() {
            Some(code) => format!("exit status {code}"),
            None => status.to_string(),
        },
        Err(error) => error.to_string(),
    };
    print_error(&format!("command {} error ({why})", quote_list(exec)));
    Err(Failure::silent(exit_status::ERROR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_cancellation_text_contains_reason() {
        let answer = |canceled, compact_revision, reason: &str| WatchResponse {
            canceled,
            compact_revision,
            cancel_reason: reason.to_owned(),
            ..WatchResponse::default()
        };
        assert_eq!(
            cancel_text(&answer(true, 5, "")).as_deref(),
            Some(COMPACTED)
        );
        assert_eq!(cancel_text(&answer(true, 0, "")).as_deref(), Some(FUTURE));
        let denied = "etcdserver: permission denied";
        assert_eq!(
            cancel_text(&answer(true, 0, denied)).as_deref(),
            Some(denied)
        );
        assert_eq!(
            cancel_text(&answer(true, 0, "because")).as_deref(),
            Some("rpc error: code = FailedPrecondition desc = because")
        );
        assert_eq!(cancel_text(&answer(false, 0, "")), None);
    }
}
