use std::sync::mpsc::Sender;

use parking_lot::Mutex;

use super::*;

/// Writer that keeps the written bytes in memory.
#[derive(Clone, Default)]
struct MemoryWriter {
    written: Arc<Mutex<Vec<u8>>>,
}

impl MemoryWriter {
    fn lines(&self) -> Vec<serde_json::Value> {
        let text = String::from_utf8(self.written.lock().clone()).unwrap();
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    fn logger(&self, level: Level) -> Logger {
        Logger::with_sinks(level, Format::Json, vec![Box::new(self.clone())]).unwrap()
    }
}

impl Write for MemoryWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.written.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Writer that reports each call, and then blocks until the test lets it continue.
struct BlockingWriter {
    entered: Sender<()>,
    open: Receiver<()>,
    memory: MemoryWriter,
}

impl Write for BlockingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let _ = self.entered.send(());
        let _ = self.open.recv();
        self.memory.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn lines_below_the_level_are_not_written() {
    let memory = MemoryWriter::default();
    let logger = memory.logger(Level::Warn);
    logger.write(&Record::new(Level::Info, "no"));
    logger.write(
        &Record::new(Level::Warn, "yes")
            .uint("n", 7)
            .bool("b", false)
            .int("i", -1),
    );
    assert!(logger.flush());
    let lines = memory.lines();
    assert_eq!(lines.len(), 1);
    assert_eq!(
        (&lines[0]["msg"], &lines[0]["n"], &lines[0]["i"]),
        (&"yes".into(), &7.into(), &(-1).into())
    );
    assert!(
        lines[0]["caller"]
            .as_str()
            .unwrap()
            .starts_with("logger/tests.rs:")
    );
}

#[test]
fn blocked_log_output_blocks_no_caller_and_lost_lines_are_counted() {
    let (entered, has_entered) = std::sync::mpsc::channel();
    let (opener, open) = std::sync::mpsc::channel();
    let memory = MemoryWriter::default();
    let gate = BlockingWriter {
        entered,
        open,
        memory: memory.clone(),
    };
    let logger = Logger::with_sinks(Level::Debug, Format::Json, vec![Box::new(gate)]).unwrap();
    let line = |i: usize| Record::new(Level::Info, format!("message {i}"));
    logger.write(&line(0));
    has_entered.recv().unwrap();
    const LOST: usize = 100;
    for i in 1..=QUEUE_LINES_MAX + LOST {
        logger.write(&line(i));
    }
    drop(opener);
    assert!(logger.flush());
    let lines = memory.lines();
    assert_eq!(lines.len(), 1 + QUEUE_LINES_MAX + 1);
    let report = lines
        .iter()
        .find(|line| line["lines"] == LOST)
        .expect("the loss is reported");
    assert_eq!(report["level"], "warn");
    assert_eq!(logger.shared.backlog.bytes.load(Relaxed), 0);
}

#[test]
fn queued_log_lines_are_limited_in_bytes() {
    let (entered, has_entered) = std::sync::mpsc::channel();
    let (opener, open) = std::sync::mpsc::channel();
    let memory = MemoryWriter::default();
    let gate = BlockingWriter {
        entered,
        open,
        memory: memory.clone(),
    };
    let logger = Logger::with_sinks(Level::Debug, Format::Json, vec![Box::new(gate)]).unwrap();
    logger.write(&Record::new(Level::Info, "first"));
    has_entered.recv().unwrap();
    let long = "x".repeat(QUEUE_BYTES_MAX / 40);
    for i in 0..50 {
        logger.write(&Record::new(Level::Info, format!("message {i}")).text("long", long.as_str()));
    }
    drop(opener);
    assert!(logger.flush());
    let reported: u64 = memory
        .lines()
        .iter()
        .filter_map(|line| line["lines"].as_u64())
        .sum();
    assert!((11..=12).contains(&reported), "{reported}");
}

#[test]
fn equal_messages_are_sampled() {
    let memory = MemoryWriter::default();
    let logger = memory.logger(Level::Info);
    for _ in 0..100 {
        logger.write(&Record::new(Level::Info, "again"));
    }
    let before = unix_micros();
    for _ in 0..1000 {
        logger.write(&Record::new(Level::Info, "again"));
    }
    assert!(logger.flush());
    let within_a_second = unix_micros() - before < 900_000;
    let count = memory.lines().len();
    assert!(count < 400 || !within_a_second, "{count}");
}

#[test]
fn tracing_events_are_logged() {
    let memory = MemoryWriter::default();
    let logger = memory.logger(Level::Info);
    let subscriber = Subscriber::new(logger.clone());
    tracing::subscriber::with_default(subscriber, || {
        let error = io::Error::other("broken");
        tracing::warn!(
            "snapshot-count" = 5u64,
            took = %quorate_go_std::GoDuration::from_nanos(1_500_000),
            error = &error as &dyn std::error::Error,
            ok = true,
            list = ?["a"],
            "applied {}",
            7
        );
        tracing::debug!("not this one");
        tracing::info!(target: "h2::frame", "nor this one");
        tracing::warn!(target: "h2::frame", "but this one");
        tracing::info_span!("span", a = 1).in_scope(|| tracing::info!(a.b = 1.5, "inside"));
    });
    assert!(logger.flush());
    let lines = memory.lines();
    assert_eq!(lines.len(), 3);
    assert_eq!(lines[0]["msg"], "applied 7");
    assert_eq!(lines[0]["level"], "warn");
    assert_eq!(lines[0]["snapshot-count"], 5);
    assert_eq!(lines[0]["took"], "1.5ms");
    assert_eq!(lines[0]["error"], "broken");
    assert_eq!(lines[0]["ok"], true);
    assert_eq!(lines[0]["list"], "[\"a\"]");
    assert!(lines[0].get("logger").is_none());
    assert_eq!(lines[1]["logger"], "h2");
    assert_eq!(lines[2]["a.b"], 1.5);
}
