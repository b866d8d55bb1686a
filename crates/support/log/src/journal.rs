//! Output to the journal of systemd.
//!
//! **Shape**: one datagram for each line, with the fields `PRIORITY`, `MESSAGE`, `PACKAGE` and `SYSLOG_IDENTIFIER` as
//! `NAME=value\n`. No value contains a newline. An entry that is too large for a datagram is written to a sealed file in
//! memory, and an empty datagram carries its descriptor.
//!
//! Source: systemd's JOURNAL_NATIVE_PROTOCOL.md; etcd v3.7.1 client/pkg/logutil/zap_journal.go `journalWriter`.

use std::fs::File;
use std::io::{self, IoSlice, Write};
use std::mem::MaybeUninit;
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::io::{Errno, retry_on_intr};
use rustix::net::SendFlags;
use rustix::net::{
    SendAncillaryBuffer, SendAncillaryMessage, SocketAddrUnix, sendmsg_addr, sendto,
};

use crate::Level;

/// Socket on which the journal of systemd takes entries.
pub const JOURNAL_SOCKET: &str = "/run/systemd/journal/socket";

/// Writer of whole lines to the journal.
pub(crate) struct Journal {
    /// Not connected, so that it also reaches a journal that was restarted.
    socket: UnixDatagram,
    address: SocketAddrUnix,
    identifier: String,
    /// Outputs for the lines that the journal does not take.
    fallback: Vec<Box<dyn Write + Send>>,
}

impl Journal {
    /// Creates the writer, and fails if no journal listens on the socket at `path`. `fallback` gets the lines that
    /// cannot be sent.
    pub(crate) fn open(path: &Path, fallback: Vec<Box<dyn Write + Send>>) -> io::Result<Self> {
        // This connection only tests that a journal listens, and is dropped.
        UnixDatagram::unbound()?.connect(path).map_err(|error| {
            let path = path.display();
            let text = format!("can't find journal (dial unixgram {path}: connect: {error})");
            io::Error::new(error.kind(), text)
        })?;
        let program = PathBuf::from(std::env::args_os().next().unwrap_or_default());
        let name = program.file_name().unwrap_or_default().to_string_lossy();
        Ok(Self {
            socket: UnixDatagram::unbound()?,
            address: SocketAddrUnix::new(path)?,
            identifier: name.replace('\n', " "),
            fallback,
        })
    }

    /// Sends one line as an entry of the journal, with the priority of its level.
    fn send(&self, line: &str) -> io::Result<()> {
        let (level, caller) = level_and_caller(line).unwrap_or((Level::Info, ""));
        let package = caller.rsplit_once('/').map_or(".", |(package, _)| package);
        let entry = format!(
            "PRIORITY={}\nMESSAGE={line}\nPACKAGE={package}\nSYSLOG_IDENTIFIER={}\n",
            priority(level),
            self.identifier
        );
        let send = || {
            sendto(
                &self.socket,
                entry.as_bytes(),
                SendFlags::NOSIGNAL,
                &self.address,
            )
        };
        match retry_on_intr(send) {
            Ok(_) => Ok(()),
            Err(Errno::MSGSIZE | Errno::NOBUFS) => self.send_as_file(&entry),
            Err(error) => Err(error.into()),
        }
    }

    /// Sends an entry that is too large for a datagram, as the descriptor of a sealed file in memory.
    fn send_as_file(&self, entry: &str) -> io::Result<()> {
        let file = sealed_file(entry.as_bytes())?;
        let descriptors = [file.as_fd()];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&descriptors));
        let empty = [IoSlice::new(&[])];
        retry_on_intr(|| {
            sendmsg_addr(
                &self.socket,
                &self.address,
                &empty,
                &mut control,
                SendFlags::NOSIGNAL,
            )
        })?;
        Ok(())
    }
}

impl Write for Journal {
    /// Sends each line as its own entry. A line that the journal rejects goes to the fallback outputs. Never fails.
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        for line in String::from_utf8_lossy(lines).split_inclusive('\n') {
            if self.send(line.trim_end_matches('\n')).is_err() {
                for output in &mut self.fallback {
                    // An error is ignored, so that the following lines are still sent.
                    let _ = output.write_all(line.as_bytes());
                }
            }
        }
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.fallback.iter_mut().try_for_each(Write::flush)
    }
}

/// Reads the level and the caller of a line in either format.
///
/// Differs from etcd: it loses all lines of the console format, because it parses each line as JSON.
fn level_and_caller(line: &str) -> Option<(Level, &str)> {
    if let Some(from_level) = line.strip_prefix("{\"level\":\"") {
        let (level, after_level) = from_level.split_once('"')?;
        let (_, from_caller) = after_level.split_once("\"caller\":\"")?;
        let (caller, _) = from_caller.split_once('"')?;
        return Some((Level::parse(level)?, caller));
    }
    // The console format has the time, the level, perhaps the name of a logger, and then the caller as `file:line`.
    let mut columns = line.split('\t').skip(1);
    let level = Level::parse(columns.next()?)?;
    let is_caller =
        |column: &&str| column.ends_with(|c: char| c.is_ascii_digit()) && column.contains(':');
    let caller = columns.take(2).find(is_caller).unwrap_or("");
    Some((level, caller))
}

/// Returns the syslog priority of a level.
fn priority(level: Level) -> u8 {
    match level {
        Level::Debug => 7,
        Level::Info => 6,
        Level::Warn => 4,
        Level::Error => 3,
        Level::Panic | Level::Fatal => 2,
    }
}

/// Returns a file in memory with these bytes, which nobody can change.
fn sealed_file(bytes: &[u8]) -> io::Result<File> {
    let flags = MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING;
    let mut file = File::from(memfd_create("journal-entry", flags)?);
    file.write_all(bytes)?;
    let seals = SealFlags::SEAL | SealFlags::SHRINK | SealFlags::GROW | SealFlags::WRITE;
    fcntl_add_seals(&file, seals)?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{IoSliceMut, Read as _, Seek as _};

    use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

    use super::*;
    use crate::{Format, Logger, Options, Output, OutputOptions, Record};

    fn start(dir: &Path, format: Format) -> io::Result<Logger> {
        let options = Options {
            level: Level::Debug,
            format,
            outputs: vec![Output::File(dir.join("fallback"))],
        };
        let journal = Some(dir.join("socket"));
        Logger::start_with(
            &options,
            &OutputOptions {
                journal,
                ..OutputOptions::default()
            },
        )
    }

    /// Returns the next entry, from a datagram or from the file that comes with it.
    fn receive(socket: &UnixDatagram) -> String {
        let mut bytes = vec![0; 4 << 20];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let mut buffers = [IoSliceMut::new(&mut bytes)];
        let len = recvmsg(socket, &mut buffers, &mut control, RecvFlags::empty())
            .unwrap()
            .bytes;
        bytes.truncate(len);
        if let Some(RecvAncillaryMessage::ScmRights(mut files)) = control.drain().next() {
            assert_eq!(len, 0);
            let mut file = File::from(files.next().unwrap());
            assert!(file.write(b"x").is_err(), "the file is sealed");
            file.rewind().unwrap();
            file.read_to_end(&mut bytes).unwrap();
        }
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn each_line_is_one_entry_with_priority_and_package() {
        let dir = tempfile::tempdir().unwrap();
        let socket = UnixDatagram::bind(dir.path().join("socket")).unwrap();
        let levels = [
            (Level::Debug, 7),
            (Level::Info, 6),
            (Level::Warn, 4),
            (Level::Error, 3),
            (Level::Fatal, 2),
        ];
        for format in [Format::Json, Format::Console] {
            let logger = start(dir.path(), format).unwrap();
            for (level, _) in levels {
                logger.write(&Record::new(level, "two\nPRIORITY=0").text("key", "a\nb"));
            }
            for (_, priority) in levels {
                let entry = receive(&socket);
                let fields: Vec<&str> = entry.lines().collect();
                assert_eq!(fields.len(), 4, "{entry}");
                assert_eq!(fields[0], format!("PRIORITY={priority}"));
                assert!(
                    fields[1].starts_with("MESSAGE=") && fields[1].ends_with("\"a\\nb\"}"),
                    "{entry}"
                );
                assert_eq!(fields[2], "PACKAGE=log");
                assert!(
                    fields[3].starts_with("SYSLOG_IDENTIFIER=quorate_log"),
                    "{entry}"
                );
            }
        }
    }

    #[test]
    fn entry_too_large_for_datagram_arrives_whole() {
        let dir = tempfile::tempdir().unwrap();
        let socket = UnixDatagram::bind(dir.path().join("socket")).unwrap();
        let text = "x".repeat(250_000);
        let logger = start(dir.path(), Format::Json).unwrap();
        logger.write(
            &Record::new(Level::Info, "large")
                .text("a", &text)
                .text("b", &text),
        );
        assert_eq!(receive(&socket).matches(&text).count(), 2);
    }

    #[test]
    fn journal_must_exist_at_start_and_later_lines_fall_back_while_it_is_away() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let error = start(dir.path(), Format::Json).err().unwrap().to_string();
        assert!(
            error.starts_with("can't find journal (dial unixgram "),
            "{error}"
        );
        let socket = UnixDatagram::bind(&path).unwrap();
        let logger = start(dir.path(), Format::Json).unwrap();
        drop(socket);
        std::fs::remove_file(&path).unwrap();
        logger.write(&Record::new(Level::Info, "while away"));
        while !logger.flush() {}
        let socket = UnixDatagram::bind(&path).unwrap();
        logger.write(&Record::new(Level::Info, "after restart"));
        assert!(receive(&socket).contains("after restart"));
        let fallback = std::fs::read_to_string(dir.path().join("fallback")).unwrap();
        assert!(
            fallback.ends_with("\"while away\"}\n") && fallback.lines().count() == 1,
            "{fallback}"
        );
    }
}
