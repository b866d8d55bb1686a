//! The file of an export.
//!
//! **Shape**: one object of JSON in each line, with bytes in Base64: a [`Line::Start`], the keys in ascending order, and a [`Line::End`].

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Seek};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use quorate_insight::service::Binary;
use serde::{Deserialize, Serialize};

use crate::failure::{Failure, Outcome};
use crate::input::{as_utf8, is_utf16};
use crate::spool;

const FORMAT: u32 = 1;
/// Longest line that is read. The largest request of a member fits into it.
const LINE_BYTES_MAX: u64 = 512 << 20;
/// Longest first line. A file of another kind may be one long line.
const FIRST_LINE_BYTES_MAX: u64 = 1 << 20;
/// Number of characters that an error quotes from a line.
const SHOWN_CHARS_MAX: usize = 40;

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub(crate) enum Line {
    Start {
        quorate_export: u32,
        prefix: Binary,
        revision: i64,
    },
    Key {
        key: Binary,
        value: Binary,
    },
    End {
        keys: u64,
    },
}

impl Line {
    pub(crate) fn start(prefix: &[u8], revision: i64) -> Self {
        Self::Start {
            quorate_export: FORMAT,
            prefix: Binary(prefix.to_vec()),
            revision,
        }
    }

    pub(crate) fn to_text(&self) -> String {
        serde_json::to_string(self).unwrap_or_default() + "\n"
    }
}

trait Input: Read + Seek {}

impl<T: Read + Seek> Input for T {}

/// Reads the keys of a file, and checks it.
pub(crate) struct Reader {
    file: BufReader<Box<dyn Input>>,
    path: PathBuf,
    prefix: Vec<u8>,
    to_prefix: Option<Vec<u8>>,
    line_number: u64,
    keys: u64,
    last_key: Vec<u8>,
}

impl Reader {
    /// Opens a file, or standard input for `-`. Its keys get `to_prefix` in place of their prefix.
    pub(crate) fn open(path: &Path, to_prefix: Option<Vec<u8>>) -> Outcome<Self> {
        let mut this = Self {
            file: BufReader::new(open_input(path)?),
            path: path.to_owned(),
            prefix: Vec::new(),
            to_prefix,
            line_number: 0,
            keys: 0,
            last_key: Vec::new(),
        };
        this.rewind()?;
        Ok(this)
    }

    /// Returns true if only one of the two prefixes ends with a slash.
    pub(crate) fn changes_separator(&self) -> bool {
        let Some(to_prefix) = &self.to_prefix else {
            return false;
        };
        if self.prefix.is_empty() || to_prefix.is_empty() {
            return false;
        }
        to_prefix.ends_with(b"/") != self.prefix.ends_with(b"/")
    }

    /// Returns to the start of the file and reads its header, so that the first key comes next.
    pub(crate) fn rewind(&mut self) -> Outcome {
        self.line_number = 0;
        self.keys = 0;
        self.last_key = Vec::new();
        self.file
            .rewind()
            .map_err(|error| self.fault(&error.to_string()))?;
        match self.next_line()? {
            Some(Line::Start {
                quorate_export: FORMAT,
                prefix,
                ..
            }) => self.prefix = prefix.0,
            _ => {
                return Err(
                    self.fault("the export header is missing or has an unsupported version")
                );
            }
        }
        Ok(())
    }

    /// Returns the next key, under its new prefix, with its value. Returns `None` at the end of an intact file. Fails
    /// if the keys are out of order or outside the prefix, or if the closing line is missing, has another key count, or
    /// is not the last one.
    pub(crate) fn next_key(&mut self) -> Outcome<Option<(Bytes, Bytes)>> {
        let (key, value) = match self.next_line()? {
            Some(Line::Key { key, value }) => (key.0, value.0),
            Some(Line::End { keys }) if keys != self.keys => {
                return Err(self.fault(&format!(
                    "expected {keys} keys, but the file contains {}",
                    self.keys
                )));
            }
            Some(Line::End { .. }) if self.next_line()?.is_none() => return Ok(None),
            Some(_) => return Err(self.fault("a file can hold only one export")),
            None => return Err(self.fault("the export is truncated")),
        };
        let suffix = match key.strip_prefix(&self.prefix[..]) {
            Some(suffix) if key > self.last_key => suffix,
            _ => return Err(self.fault("the key is out of order or outside the exported prefix")),
        };
        let new_prefix = self.to_prefix.as_ref().unwrap_or(&self.prefix);
        let target = [new_prefix, suffix].concat();
        if target.is_empty() {
            return Err(self.fault("the key would be empty with this --to-prefix"));
        }
        self.keys += 1;
        self.last_key = key;
        Ok(Some((target.into(), value.into())))
    }

    /// Parses the next line that is not blank, or returns `None` at the end of the file.
    fn next_line(&mut self) -> Outcome<Option<Line>> {
        loop {
            let mut bytes = Vec::new();
            self.line_number += 1;
            let is_first = self.line_number == 1;
            let bytes_max = if is_first {
                FIRST_LINE_BYTES_MAX
            } else {
                LINE_BYTES_MAX
            };
            let read = self
                .file
                .by_ref()
                .take(bytes_max)
                .read_until(b'\n', &mut bytes);
            if read.map_err(|error| self.fault(&error.to_string()))? == 0 {
                return Ok(None);
            }
            let text = String::from_utf8_lossy(&bytes);
            let text = text.trim_start_matches('\u{feff}').trim();
            if !text.is_empty() {
                return serde_json::from_str(text)
                    .map(Some)
                    .map_err(|_| self.fault(&diagnose(text)));
            }
        }
    }

    fn fault(&self, problem: &str) -> Failure {
        Failure::error(format!(
            "{}, line {}: {problem}",
            self.path.display(),
            self.line_number
        ))
    }
}

/// Opens `path`, or standard input for `-`, so that it can be read twice as UTF-8. Input that is in UTF-16 or cannot seek, such as a
/// pipe, is copied to temporary storage.
fn open_input(path: &Path) -> Outcome<Box<dyn Input>> {
    let unreadable = |error: io::Error| Failure::error(format!("{}: {error}", path.display()));
    let mut pipe: Box<dyn Read> = Box::new(io::stdin());
    if path != Path::new("-") {
        let mut file = BufReader::new(File::open(path).map_err(unreadable)?);
        if file.rewind().is_ok() && !file.fill_buf().is_ok_and(is_utf16) {
            return Ok(Box::new(file));
        }
        pipe = Box::new(file);
    }
    let mut copy = spool::new();
    io::copy(&mut as_utf8(pipe).map_err(unreadable)?, &mut copy).map_err(spool::failed)?;
    Ok(Box::new(copy))
}

/// Returns the likely reason why a line is not that of an export.
fn diagnose(line: &str) -> String {
    let reason = if line == "{" {
        "the JSON is spread over several lines; join them with `jq -c .`"
    } else if line.starts_with(r#"{"header":"#) {
        "this is JSON output from `get`; create the file with `quoratectl export`"
    } else if line.starts_with("Exported ") || line.starts_with(r#"{"level":"#) {
        "this is a message that `export` wrote to standard error; remove the line"
    } else if line.starts_with('{') && !line.ends_with('}') {
        "the line is truncated"
    } else if line.contains(['\0', char::REPLACEMENT_CHARACTER]) {
        "the line is not UTF-8 or UTF-16 text; convert the file to UTF-8, or unpack it"
    } else {
        let start = String::from_iter(line.chars().take(SHOWN_CHARS_MAX));
        return format!(
            "the line is not in export format; expected a JSON object from `quoratectl export`, but found {start:?}"
        );
    };
    reason.to_owned()
}
