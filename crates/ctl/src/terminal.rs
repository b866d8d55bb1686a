//! Standard input and output of the commands.
//!
//! Pipes and files get keys, values and names unchanged. A terminal would execute escape sequences in them, so it gets
//! printable escapes instead of control characters.

use std::borrow::Cow;
use std::io::{self, BufRead as _, IsTerminal, Read as _, Write as _};

use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};

use crate::failure::{Failure, Outcome};

/// Control characters that are allowed in a text of several lines.
const ALLOWED_CONTROLS: &[char] = &['\n', '\t'];

/// Prints bytes on standard output; for a terminal, with control characters escaped. Write errors are ignored.
pub(crate) fn print(bytes: &[u8]) {
    let out = io::stdout().lock();
    write(out, bytes, ALLOWED_CONTROLS);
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
/// output is closed.
pub(crate) fn print_frame(frame: &[u8]) -> bool {
    let mut out = io::stdout().lock();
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
    out.write_all(&frame).and_then(|()| out.flush()).is_ok()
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

/// Escapes control characters, except those in `kept`, and bytes that are not UTF-8.
fn escape_controls(bytes: &[u8], kept: &[char]) -> Vec<u8> {
    let mut out = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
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

/// Returns the next line of standard input, including its line end. An incomplete last line does not count as a line.
///
/// # Errors
/// If the input has ended or cannot be read.
pub(crate) fn read_line() -> Result<Vec<u8>, String> {
    let mut line = Vec::new();
    io::stdin()
        .lock()
        .read_until(b'\n', &mut line)
        .map_err(|e| e.to_string())?;
    if line.last() == Some(&b'\n') {
        Ok(line)
    } else {
        Err("EOF".to_owned())
    }
}

/// Returns all of standard input, or `None` if it is empty or cannot be read.
pub(crate) fn read_all() -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    io::stdin().lock().read_to_end(&mut bytes).ok()?;
    (!bytes.is_empty()).then_some(bytes)
}

/// Returns the first word of the next line of standard input; empty if there is none.
pub(crate) fn read_word() -> String {
    let mut line = Vec::new();
    // A read error is treated like the end of the input.
    let _ = io::stdin().lock().read_until(b'\n', &mut line);
    let text = String::from_utf8_lossy(&line);
    text.split_whitespace()
        .next()
        .unwrap_or_default()
        .to_owned()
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
    let mut line = Vec::new();
    let read = stdin.lock().read_until(b'\n', &mut line);
    if let Some(mode) = &original_mode {
        // An error is ignored: the line was read, and only the terminal's echo stays off.
        let _ = tcsetattr(&stdin, OptionalActions::Now, mode);
    }
    print(b"\n");
    read.map_err(|e| Failure::error(e.to_string()))?;
    let line = line.strip_suffix(b"\n").unwrap_or(&line);
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    Ok(String::from_utf8_lossy(line).into_owned())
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
