//! Standard input and output of the commands.
//!
//! From etcdctl's commands, pipes and files get keys, values and names unchanged. A terminal would execute escape sequences in them, so it gets
//! printable escapes instead of control characters.

use std::borrow::Cow;
use std::io::{self, BufRead as _, IsTerminal, Read as _, Write as _};
use std::time::Duration;

use quorate_insight::text::{escape, is_invisible};
use rustix::io::Errno;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::failure::{Failure, Outcome};

/// Control characters that are allowed in a text of several lines.
const ALLOWED_CONTROLS: &[char] = &['\n', '\t'];

/// Pause before another write to an output that is full and does not block.
const FULL_OUTPUT_PAUSE: Duration = Duration::from_millis(2);

/// Prints as [`try_print`] does, but ends the program if that fails.
pub(crate) fn print(bytes: &[u8]) {
    if let Err(failure) = try_print(bytes) {
        print_failure(&failure.message.unwrap_or_default());
        std::process::exit(failure.status.into());
    }
}

/// Prints bytes on standard output; for a terminal, with control characters escaped.
///
/// # Errors
/// If the output cannot be written, unless it is a pipe that its reader has closed.
pub(crate) fn try_print(bytes: &[u8]) -> Outcome {
    write_output(&escape_for_stream(&io::stdout(), bytes, ALLOWED_CONTROLS)).map(drop)
}

/// Prints as [`try_print`] does, for a command that runs until it is ended. A closed pipe ends it with the exit status 0.
pub(crate) fn print_or_end(bytes: &[u8]) -> Outcome {
    let is_open = write_output(&escape_for_stream(&io::stdout(), bytes, ALLOWED_CONTROLS))?;
    is_open.then_some(()).ok_or(Failure::silent(0))
}

/// Writes all bytes to standard output. Returns false if it is a pipe that its reader has closed.
fn write_output(mut bytes: &[u8]) -> Outcome<bool> {
    // The descriptor is written directly, because Rust's `Stdout` reports success if it is not open for writing.
    let out = io::stdout().lock();
    while !bytes.is_empty() {
        let error = match rustix::io::write(&out, bytes) {
            Ok(0) => io::ErrorKind::WriteZero.into(),
            Ok(len) => {
                bytes = &bytes[len..];
                continue;
            }
            Err(Errno::INTR | Errno::AGAIN) => {
                std::thread::sleep(FULL_OUTPUT_PAUSE);
                continue;
            }
            Err(Errno::PIPE) => return Ok(false),
            Err(errno) => io::Error::from(errno),
        };
        return Err(Failure::error(format!(
            "cannot write to standard output: {error}"
        )));
    }
    Ok(true)
}

/// Prints a line on standard error.
pub(crate) fn print_error(line: &str) {
    write(
        io::stderr().lock(),
        format!("{line}\n").as_bytes(),
        ALLOWED_CONTROLS,
    );
}

/// Prints the error message of a failed command on standard error, in one line.
pub(crate) fn print_failure(message: &str) {
    let mut err = io::stderr().lock();
    let message = escape_for_stream(&err, message.as_bytes(), &[]);
    let line = [b"Error: ", &*message, b"\n"].concat();
    let _ = err.write_all(&line);
}

/// Replaces the current line of standard error, if that is a terminal. An empty text removes the line.
pub(crate) fn show_progress(text: &str) {
    if io::stderr().is_terminal() {
        // A write error cannot be reported anywhere.
        let _ = write!(io::stderr(), "\r\x1b[K{text}");
    }
}

/// Prints the next frame of a live display. A terminal shows only this frame; other outputs get all frames. Returns false if the
/// output is a closed pipe.
pub(crate) fn print_frame(frame: &[u8]) -> Outcome<bool> {
    let out = io::stdout();
    // On a terminal, the escape sequences move the cursor to the top left and clear the screen.
    let (before, after): (&[u8], &[u8]) = if out.is_terminal() {
        (b"\x1b[H\x1b[J", b"")
    } else {
        (b"", b"\n")
    };
    let frame = [
        before,
        &escape_for_stream(&out, frame, ALLOWED_CONTROLS),
        after,
    ]
    .concat();
    write_output(&frame)
}

/// Returns the width of standard output, if that is a terminal.
pub(crate) fn columns() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(usize::from(size.ws_col)).filter(|columns| *columns > 0)
}

/// Returns the height of standard output, if that is a terminal.
pub(crate) fn lines() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(usize::from(size.ws_row)).filter(|lines| *lines > 0)
}

/// Escapes a key or a name for a line of standard output, so that it cannot break the line on a terminal.
pub(crate) fn escape_name(name: &[u8]) -> Cow<'_, [u8]> {
    escape_for_stream(&io::stdout(), name, &[])
}

/// Escapes a name as [`escape_name`] does, and returns it as text.
pub(crate) fn escape_name_text(name: &str) -> Cow<'_, str> {
    match escape_name(name.as_bytes()) {
        Cow::Borrowed(_) => name.into(),
        Cow::Owned(escaped) => String::from_utf8_lossy(&escaped).into_owned().into(),
    }
}

/// Escapes a text for one line of any output. Commands that have no output of etcdctl to match use this, because people read pipes too.
pub(crate) fn escape_line(text: &str) -> String {
    String::from_utf8_lossy(&escape_controls(text.as_bytes(), &[])).into_owned()
}

/// Writes and flushes `bytes`. For a terminal, escapes control characters except those in `kept`.
fn write(mut stream: impl io::Write + IsTerminal, bytes: &[u8], kept: &[char]) {
    let bytes = escape_for_stream(&stream, bytes, kept);
    // A write error cannot be reported anywhere.
    let _ = stream.write_all(&bytes).and_then(|()| stream.flush());
}

/// Returns `bytes` unchanged, or if `stream` is a terminal, with control characters escaped except those in `kept`.
fn escape_for_stream<'a>(
    stream: &impl IsTerminal,
    bytes: &'a [u8],
    kept: &[char],
) -> Cow<'a, [u8]> {
    if stream.is_terminal() {
        escape_controls(bytes, kept).into()
    } else {
        bytes.into()
    }
}

/// Escapes control characters, except those in `kept`, and bytes that are not UTF-8. If `kept` is empty, also escapes
/// invisible characters.
fn escape_controls(bytes: &[u8], kept: &[char]) -> Vec<u8> {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                // `kept` is empty for names and other single lines. Their invisible characters are escaped too, whereas
                // running text needs its joiners and direction marks.
                c if kept.is_empty() && !c.is_control() && is_invisible(c) => {
                    out += &escape(c.to_string().as_bytes())
                }
                c if !c.is_control() || kept.contains(&c) => out.push(c),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                // JSON output may contain control characters from 0x7f on. A JSON escape keeps it valid.
                '\x7f'.. => out += &format!("\\u{:04x}", u32::from(c)),
                _ => out += &format!("\\x{:02x}", u32::from(c)),
            }
        }
        for byte in chunk.invalid() {
            out += &format!("\\x{byte:02x}");
        }
    }
    out.into_bytes()
}

/// Returns all of standard input, or `None` if it is empty or cannot be read.
pub(crate) fn read_all() -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes).ok()?;
    (!bytes.is_empty()).then_some(bytes)
}

/// Returns the first word in the next line of standard input, as etcdctl does; empty if there is none. Warns of further words.
///
/// # Errors
/// If the line is not UTF-8.
pub(crate) fn read_password_word() -> Outcome<String> {
    let line = read_password_line()?;
    let mut words = line.split_whitespace();
    let password = words.next().unwrap_or_default();
    if words.next().is_some() {
        let message = "with --interactive=false, the password is truncated at the first space";
        crate::log::write("warn", message, &[]);
    }
    Ok(password.to_owned())
}

/// Returns the next line of standard input, without a byte order mark and the line end.
fn read_password_line() -> Outcome<String> {
    let mut line = String::new();
    let read = io::stdin().lock().read_line(&mut line);
    read.map_err(|e| Failure::invalid_input(format!("cannot read the password: {e}")))?;
    let line = line.trim_start_matches('\u{feff}');
    let line = line.strip_suffix('\n').unwrap_or(line);
    Ok(line.strip_suffix('\r').unwrap_or(line).to_owned())
}

/// Prompts for a line, and does not show it while it is typed.
pub(crate) fn ask_secret(prompt: &str) -> Outcome<String> {
    print(prompt.as_bytes());
    let stdin = io::stdin();
    let original_mode = tcgetattr(&stdin).ok();
    if let Some(mode) = &original_mode {
        let mut hidden = mode.clone();
        hidden.local_modes.remove(LocalModes::ECHO);
        let result = tcsetattr(&stdin, OptionalActions::Flush, &hidden);
        result.map_err(|e| Failure::error(e.to_string()))?;
    }
    let line = read_password_line();
    if let Some(mode) = &original_mode {
        // An error is ignored: the line was read, and only the terminal's echo stays off.
        let _ = tcsetattr(&stdin, OptionalActions::Now, mode);
    }
    print(b"\n");
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        let text = "\u{1b}[2J a\tb\r\nc \\ é \u{7f}\u{9b}1m".as_bytes();
        let text = [text, b"\xff\x9b"].concat();
        assert_eq!(
            String::from_utf8(escape_controls(&text, ALLOWED_CONTROLS)).unwrap(),
            "\\x1b[2J a\tb\\r\nc \\ é \\u007f\\u009b1m\\xff\\x9b"
        );
        assert_eq!(escape_controls(b"a\tb\nc", &[]), br"a\tb\nc");
    }

    #[test]
    fn control_characters_are_escaped_only_for_terminals() {
        let terminal = rustix::pty::openpt(rustix::pty::OpenptFlags::RDWR).unwrap();
        let terminal = std::fs::File::from(terminal);
        let file = tempfile::tempfile().unwrap();
        let text = b"a\x1b[2J\nb\xff";
        assert_eq!(*escape_for_stream(&file, text, &[]), text[..]);
        assert_eq!(
            *escape_for_stream(&terminal, text, &[]),
            br"a\x1b[2J\nb\xff"[..]
        );
    }
}
