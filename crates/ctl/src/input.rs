//! Text that users type or have saved, perhaps on Windows.

use std::io::{self, BufRead, Read as _};

use tokio::sync::mpsc;

use crate::failure::Failure;

/// Maximum number of lines read ahead from standard input.
const LINES_MAX: usize = 16;
/// Byte order mark in UTF-8.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// Line of a text, without a byte order mark and its line feed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Line {
    /// Position in the text, from 1.
    pub(crate) number: usize,
    pub(crate) text: Vec<u8>,
    /// False if the input has ended before the line feed. The line may be truncated then.
    pub(crate) is_complete: bool,
}

impl Line {
    /// Returns a failure with the number of the line, the cause, and its text.
    pub(crate) fn invalid(&self, cause: &str) -> Failure {
        let text = String::from_utf8_lossy(&self.text);
        self.locate(Failure::invalid_input(format!("{cause}: {text}")))
    }

    /// Puts the number of the line before the message of a failure.
    pub(crate) fn locate(&self, failure: Failure) -> Failure {
        let message = failure.message.unwrap_or_default();
        Failure::new(failure.status, format!("line {}: {message}", self.number))
    }
}

/// Lines of a text. An error is the last item.
pub(crate) type Lines = mpsc::Receiver<io::Result<Line>>;

/// Reads lines on another thread, so that connections are served meanwhile.
pub(crate) fn lines(input: impl io::Read + Send + 'static) -> Lines {
    let (sender, lines) = mpsc::channel(LINES_MAX);
    std::thread::spawn(move || {
        let send_all = || {
            let mut input = as_utf8(input)?;
            for number in 1.. {
                let mut text = Vec::new();
                if input.read_until(b'\n', &mut text)? == 0 {
                    break;
                }
                let is_complete = text.pop_if(|last| *last == b'\n').is_some();
                let line = Line {
                    number,
                    text: without_mark(text),
                    is_complete,
                };
                // A terminal would wait for more after the end of its input.
                if sender.blocking_send(Ok(line)).is_err() || !is_complete {
                    break;
                }
            }
            Ok(())
        };
        if let Err(error) = send_all() {
            // The command may have ended.
            let _ = sender.blocking_send(Err(error));
        }
    });
    lines
}

/// Returns a whole text, without a byte order mark.
pub(crate) fn read_text(input: impl io::Read + 'static) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    as_utf8(input)?.read_to_end(&mut text)?;
    Ok(without_mark(text))
}

fn without_mark(mut text: Vec<u8>) -> Vec<u8> {
    if text.starts_with(MARK) {
        text.drain(..MARK.len());
    }
    text
}

/// Returns the input as UTF-8. An input that begins with a UTF-16 byte order mark is read to its end and converted. Any
/// other input is passed on unchanged as it arrives, since keys and values need not be text.
pub(crate) fn as_utf8(input: impl io::Read + 'static) -> io::Result<Box<dyn BufRead>> {
    let mut input = io::BufReader::new(input);
    match input.fill_buf()? {
        [] => Ok(Box::new(io::empty())),
        start if is_utf16(start) => {
            let mut bytes = Vec::new();
            input.read_to_end(&mut bytes)?;
            let text = quorate_config::decode_text(&bytes)?;
            Ok(Box::new(io::Cursor::new(text)))
        }
        _ => Ok(Box::new(input)),
    }
}

/// Returns true if a text begins like a byte order mark of UTF-16. No text in UTF-8 does.
pub(crate) fn is_utf16(start: &[u8]) -> bool {
    matches!(start, [0xfe | 0xff, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_marks_decide_the_encoding() {
        let read = |bytes: &'static [u8]| read_text(bytes).ok();
        for bytes in [
            &b"\xc3\xa9"[..],
            b"\xef\xbb\xbf\xc3\xa9",
            b"\xff\xfe\xe9\0",
            b"\xfe\xff\0\xe9",
        ] {
            assert_eq!(read(bytes), Some("é".into()), "{bytes:?}");
        }
        for bytes in [&b"\xff\xfe\xe9"[..], b"\xff\xfe\0\0a\0\0\0", b"\xffa"] {
            assert_eq!(read(bytes), None, "{bytes:?}");
        }
    }
}
