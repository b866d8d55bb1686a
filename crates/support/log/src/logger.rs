//! The queue of lines and the thread that writes them.

use std::fs::OpenOptions;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use jiff::Timestamp;
use quorate_disk::explain;

use crate::caller::Caller;
use crate::encode::{self, Fields, Head};
use crate::journal::Journal;
use crate::options::{Format, Options, Output, OutputOptions};
use crate::rotation::RotatingFile;
use crate::sampler::Sampler;
use crate::subscriber::Subscriber;
use crate::{Level, Record, panics};

/// Largest number of lines that wait for the writer.
pub const QUEUE_LINES_MAX: usize = 8192;
/// Largest number of bytes that wait for the writer.
pub const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Bytes that the writer collects for one write.
const BATCH_BYTES: usize = 64 * 1024;
/// Longest time that a flush waits for space in the queue, and then again for the writer.
const FLUSH_WAIT: Duration = Duration::from_secs(1);
/// Name of the writer's thread.
pub(crate) const WRITER_THREAD: &str = "log";

type Sink = Box<dyn Write + Send>;

enum Message {
    Line(String),
    Flush(SyncSender<()>),
}

struct Shared {
    level: Level,
    format: Format,
    sampler: Sampler,
    /// Queue of the writer; `None` if records go to `tracing`.
    queue: Option<SyncSender<Message>>,
    backlog: Arc<Backlog>,
}

/// Bytes that wait in the queue, and number of dropped lines.
#[derive(Default)]
struct Backlog {
    bytes: AtomicUsize,
    dropped: AtomicU64,
}

/// Handle of the log. Clones write to the same log.
#[derive(Clone)]
pub struct Logger {
    shared: Arc<Shared>,
}

impl Logger {
    /// Writes the last lines of a process that has no logger yet. If the outputs cannot be opened, they go to the default one. If no
    /// thread can be started, only that error is printed.
    pub fn write_once(options: &Options, records: &[Record]) {
        match Logger::start(options).or_else(|_| Logger::start(&Options::default())) {
            Ok(logger) => {
                records.iter().for_each(|record| logger.write(record));
                logger.flush();
            }
            Err(error) => drop(writeln!(io::stderr(), "{error}")),
        }
    }

    /// Opens the outputs and starts the writer.
    ///
    /// # Errors
    ///
    /// Returns an error if a file cannot be opened, or if the thread cannot be started.
    pub fn start(options: &Options) -> io::Result<Logger> {
        Logger::start_with(options, &OutputOptions::default())
    }

    /// Opens the outputs with further options, and starts the writer. With a journal, the outputs only get the lines
    /// that the journal does not accept.
    ///
    /// # Errors
    ///
    /// As [`Logger::start`], and if no journal listens on the given socket.
    pub fn start_with(options: &Options, further: &OutputOptions) -> io::Result<Logger> {
        let mut sinks = options
            .outputs
            .iter()
            .map(|output| open(output, further).map_err(|error| sink_error(output, error)))
            .collect::<io::Result<Vec<Sink>>>()?;
        if let Some(socket) = &further.journal {
            sinks = vec![Box::new(Journal::open(socket, sinks)?)];
        }
        Logger::with_sinks(options.level, options.format, sinks)
    }

    /// Starts a writer for any kind of outputs.
    ///
    /// # Errors
    ///
    /// Returns an error if the thread cannot be started.
    pub fn with_sinks(
        level: Level,
        format: Format,
        sinks: Vec<Box<dyn Write + Send>>,
    ) -> io::Result<Logger> {
        let (queue, lines) = sync_channel(QUEUE_LINES_MAX);
        let backlog = Arc::new(Backlog::default());
        let writer = Writer {
            lines,
            sinks,
            format,
            backlog: Arc::clone(&backlog),
        };
        thread::Builder::new()
            .name(WRITER_THREAD.to_owned())
            .spawn(move || writer.run())
            .map_err(thread_error)?;
        let sampler = Sampler::new();
        Ok(Logger {
            shared: Arc::new(Shared {
                level,
                format,
                sampler,
                queue: Some(queue),
                backlog,
            }),
        })
    }

    /// Returns a log without a writer, whose records become events of `tracing`. It must not be installed.
    pub fn for_tracing() -> Logger {
        Logger {
            shared: Arc::new(Shared {
                level: Level::Debug,
                format: Format::Console,
                sampler: Sampler::new(),
                queue: None,
                backlog: Arc::default(),
            }),
        }
    }

    /// Makes this the log for `tracing` and for panics of the whole process. Only the first call has an effect.
    pub fn install(&self) {
        if tracing::subscriber::set_global_default(Subscriber::new(self.clone())).is_ok() {
            panics::install(self.clone());
        }
    }

    /// Queues a line, unless its level is disabled or sampling drops it. Never waits: if the queue is full, the line is
    /// dropped. A logger without a writer emits the record as a `tracing` event instead.
    pub fn write(&self, record: &Record) {
        if !self.is_enabled(record.level) {
            return;
        }
        if self.shared.queue.is_none() {
            return record.emit();
        }
        let mut fields = self.fields();
        record.write_fields(&mut fields);
        self.write_fields(
            record.level,
            record.logger,
            record.caller,
            &record.message,
            &fields,
        );
    }

    /// Waits until all earlier lines are written, at most two seconds. Returns true if they are.
    pub fn flush(&self) -> bool {
        let Some(queue) = &self.shared.queue else {
            return true;
        };
        let (done, wait) = sync_channel(1);
        let deadline = Instant::now() + FLUSH_WAIT;
        let mut message = Message::Flush(done);
        // The channel has no send with a timeout, so a full queue is polled until the deadline.
        loop {
            match queue.try_send(message) {
                Ok(()) => return wait.recv_timeout(FLUSH_WAIT).is_ok(),
                Err(TrySendError::Full(unsent)) if Instant::now() < deadline => message = unsent,
                Err(_) => return false,
            }
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Returns true if lines of this level are logged.
    pub fn is_enabled(&self, level: Level) -> bool {
        match self.shared.queue {
            Some(_) => level >= self.shared.level,
            None => level > Level::Debug || tracing::enabled!(tracing::Level::DEBUG),
        }
    }

    pub(crate) fn level(&self) -> Level {
        self.shared.level
    }

    /// Returns an empty list of fields in this log's format.
    pub(crate) fn fields(&self) -> Fields {
        Fields::new(self.shared.format)
    }

    /// Encodes a line with these fields and queues it, unless sampling drops it. Does not check the level. `logger` is
    /// the name of the component that logs, such as `raft`.
    pub(crate) fn write_fields(
        &self,
        level: Level,
        logger: Option<&str>,
        caller: Caller<'_>,
        message: &str,
        fields: &Fields,
    ) {
        let unix_micros = unix_micros();
        if self.shared.sampler.admit(level, message, unix_micros) {
            let head = Head {
                level,
                unix_micros,
                logger,
                caller,
                message,
            };
            self.enqueue(encode::line(self.shared.format, &head, fields));
        }
    }

    /// Queues an encoded line for the writer, or counts it as dropped if the queue is full.
    fn enqueue(&self, line: String) {
        let Some(queue) = &self.shared.queue else {
            return;
        };
        let backlog = &self.shared.backlog;
        let len = line.len();
        // The bytes are counted before the line is sent, so that the writer never subtracts them first.
        let backlog_bytes = backlog.bytes.fetch_add(len, Relaxed) + len;
        let is_queued =
            backlog_bytes <= QUEUE_BYTES_MAX && queue.try_send(Message::Line(line)).is_ok();
        if !is_queued {
            backlog.bytes.fetch_sub(len, Relaxed);
            backlog.dropped.fetch_add(1, Relaxed);
        }
    }
}

fn open(output: &Output, further: &OutputOptions) -> io::Result<Sink> {
    Ok(match output {
        Output::Stderr => Box::new(io::stderr()),
        Output::Stdout => Box::new(io::stdout()),
        Output::Rotating(path, rotation) => Box::new(RotatingFile::open(path, rotation, further)?),
        Output::File(path) => Box::new(OpenOptions::new().append(true).create(true).open(path)?),
    })
}

/// Adds the likely cause to the failure to start the writer, which is the first thread of the server.
fn thread_error(error: io::Error) -> io::Error {
    let remedy = match error.kind() {
        // glibc falls back to `clone` only after `ENOSYS`. Source: moby/moby#42680.
        io::ErrorKind::PermissionDenied => {
            "a seccomp profile may forbid clone3, as that of Docker before 20.10.10 does"
        }
        _ => "check the limits on processes and memory",
    };
    io::Error::new(
        error.kind(),
        format!("cannot start a thread: {error}; {remedy}"),
    )
}

/// Adds the name of the output to an error, in zap's words.
fn sink_error(output: &Output, error: io::Error) -> io::Error {
    match output {
        Output::File(path) | Output::Rotating(path, _) => {
            let error = explain(path, error);
            let path = path.display();
            io::Error::new(
                error.kind(),
                format!("open sink \"{path}\": open {path}: {error}"),
            )
        }
        Output::Stderr | Output::Stdout => error,
    }
}

pub(crate) fn unix_micros() -> u64 {
    Timestamp::now().as_microsecond().try_into().unwrap_or(0)
}

struct Writer {
    lines: Receiver<Message>,
    sinks: Vec<Sink>,
    format: Format,
    backlog: Arc<Backlog>,
}

impl Writer {
    /// Writes the queued lines to all outputs in batches, until the last logger is dropped. A flush request is answered
    /// once the lines before it are written.
    fn run(mut self) {
        let mut batch = String::new();
        let mut flushes = Vec::new();
        while let Ok(first) = self.lines.recv() {
            // Collect the messages that are already waiting, until the batch is full.
            for message in std::iter::once(first).chain(self.lines.try_iter()) {
                match message {
                    Message::Line(line) => batch.push_str(&line),
                    Message::Flush(done) => flushes.push(done),
                }
                if batch.len() >= BATCH_BYTES {
                    break;
                }
            }
            self.backlog.bytes.fetch_sub(batch.len(), Relaxed);
            self.report_dropped(&mut batch);
            for sink in &mut self.sinks {
                // There is nowhere to report that an output failed.
                let _ = sink.write_all(batch.as_bytes()).and_then(|()| sink.flush());
            }
            batch.clear();
            for done in flushes.drain(..) {
                let _ = done.try_send(());
            }
        }
    }

    /// Appends a warning with the number of dropped lines to `batch`, if any were dropped since the last call.
    fn report_dropped(&self, batch: &mut String) {
        let dropped = self.backlog.dropped.swap(0, Relaxed);
        if dropped == 0 {
            return;
        }
        let mut fields = Fields::new(self.format);
        fields.plain("lines", dropped);
        let head = Head {
            level: Level::Warn,
            unix_micros: unix_micros(),
            logger: None,
            caller: Caller::new(file!(), line!()),
            message: "dropped log lines because the output is too slow",
        };
        batch.push_str(&encode::line(self.format, &head, &fields));
    }
}

#[cfg(test)]
mod tests;
