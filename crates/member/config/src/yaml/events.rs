//! The events of a port of libyaml. etcd reads its file with a Go port of the same parser, so both agree about
//! what is text and what is an error.

use libyaml_safer::{Encoding, EventData, Parser};

use super::document::DEPTH_MAX;

/// An event and the line at which it begins, counted from 1.
#[derive(Debug, PartialEq)]
pub(super) struct Event {
    pub(super) line: u64,
    pub(super) kind: EventKind,
}

/// Kind of an event.
#[derive(Debug, PartialEq)]
pub(super) enum EventKind {
    /// The beginning of the text or of a document.
    Start,
    /// The end of a document.
    DocumentEnd,
    /// The end of the text.
    StreamEnd,
    Alias {
        anchor: String,
    },
    Scalar {
        anchor: Option<String>,
        tag: Option<String>,
        text: String,
        /// True if the text determines the type: it has neither quotes nor a tag.
        is_plain: bool,
    },
    ListStart {
        anchor: Option<String>,
    },
    ListEnd,
    MappingStart {
        anchor: Option<String>,
    },
    MappingEnd,
}

/// Syntax error. It contains no part of the text, which may be secret.
#[derive(Debug, PartialEq)]
pub(super) struct SyntaxError {
    /// Line of the error, counted from 1.
    pub(super) line: u64,
    pub(super) problem: String,
}

/// Text that libyaml-safer parses without a panic, which would end the process. Version 0.3 panics at the end of some
/// texts without a final line break, and at a tag that a comma follows in a list or mapping.
pub(super) struct Input {
    text: String,
    /// True if a line break was appended to a last line with content.
    is_last_line_completed: bool,
}

impl Input {
    /// Avoids both panics: appends a missing final line break, and turns the first tag before a comma into a syntax
    /// error.
    pub(super) fn new(original: &str) -> Self {
        let mut text = original.to_owned();
        let last_line = original
            .rsplit(['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'])
            .next()
            .unwrap_or_default();
        if !last_line.is_empty() {
            text.push('\n');
        }
        if let Some(at) = find_tag_before_comma(&text) {
            text.replace_range(at..=at, INVALID_START);
        }
        Self {
            text,
            is_last_line_completed: !last_line.trim_matches(' ').is_empty(),
        }
    }
}

/// Character that is an error at the beginning of a token, and elsewhere as good as `!`.
const INVALID_START: &str = "@";

/// Returns the text with [`INVALID_START`] in place of each `!` that may begin a tag which is directly followed by a comma.
fn mask_possible_tags(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut masked = text.to_owned();
    // The text is scanned backwards. These tell whether a tag that continues after the current byte would end at a comma, in its
    // short form `!name` or in its verbatim form `!<name>`.
    let mut short_ends_at_comma = false;
    let mut verbatim_ends_at_comma = false;
    for (at, byte) in bytes.iter().enumerate().rev() {
        let next = bytes.get(at + 1);
        match byte {
            b',' => short_ends_at_comma = true,
            b'>' => {
                short_ends_at_comma = false;
                verbatim_ends_at_comma = next == Some(&b',');
            }
            b'<' => short_ends_at_comma = false,
            b'!' => {
                let is_verbatim = next == Some(&b'<');
                if short_ends_at_comma || (is_verbatim && verbatim_ends_at_comma) {
                    masked.replace_range(at..=at, INVALID_START);
                }
            }
            _ if !byte.is_ascii_graphic() => {
                short_ends_at_comma = false;
                verbatim_ends_at_comma = false;
            }
            _ => {}
        }
    }
    masked
}

/// Returns the byte offset of the first tag that is directly followed by a comma.
///
/// Only the parser knows whether a `!` begins a tag or is ordinary text. So each candidate is replaced with a character
/// that is an error only at the start of a token, and the position of the parser's error reveals the tag.
fn find_tag_before_comma(text: &str) -> Option<usize> {
    let masked = mask_possible_tags(text);
    if masked == text {
        return None;
    }
    let mut parser = parser(&masked);
    let mut depth = 0;
    // Deeper documents are rejected anyway, and parsing them takes quadratic time.
    while depth <= DEPTH_MAX {
        match parser.parse().map(|event| event.data) {
            Ok(EventData::SequenceStart { .. } | EventData::MappingStart { .. }) => depth += 1,
            Ok(EventData::SequenceEnd | EventData::MappingEnd) => depth -= 1,
            Ok(EventData::StreamEnd) => break,
            Ok(_) => {}
            Err(error) => {
                let at = usize::try_from(error.problem_mark()?.index).ok()?;
                let is_at_masked_byte = text.as_bytes().get(at) != masked.as_bytes().get(at);
                return is_at_masked_byte.then_some(at);
            }
        }
    }
    None
}

fn parser(text: &str) -> Parser<&[u8]> {
    let mut parser = Parser::new();
    // The caller has decoded the text. The parser must not guess the encoding from the first bytes.
    parser.set_encoding(Encoding::Utf8);
    parser.set_input(text.as_bytes());
    parser
}

/// Parser of a text.
pub(super) struct Events<'a> {
    parser: Parser<&'a [u8]>,
    input: &'a Input,
}

impl<'a> Events<'a> {
    pub(super) fn new(input: &'a Input) -> Self {
        let parser = parser(&input.text);
        Events { parser, input }
    }

    /// Returns the next event. Must not be called again after an error or after the end of the text.
    pub(super) fn next(&mut self) -> Result<Event, SyntaxError> {
        let event = self.parser.parse().map_err(|error| self.failure(&error))?;
        let kind = match event.data {
            EventData::StreamStart { .. } | EventData::DocumentStart { .. } => EventKind::Start,
            EventData::DocumentEnd { .. } => EventKind::DocumentEnd,
            EventData::StreamEnd => EventKind::StreamEnd,
            EventData::Alias { anchor } => EventKind::Alias { anchor },
            EventData::Scalar {
                anchor,
                tag,
                mut value,
                plain_implicit,
                ..
            } => {
                // A block scalar at the end of the text must not include the line break that `Input::new` appended.
                let is_at_end = event.end_mark.index == self.input.text.len() as u64;
                if self.input.is_last_line_completed && is_at_end && value.ends_with('\n') {
                    value.pop();
                }
                EventKind::Scalar {
                    anchor,
                    tag,
                    text: value,
                    is_plain: plain_implicit,
                }
            }
            EventData::SequenceStart { anchor, .. } => EventKind::ListStart { anchor },
            EventData::SequenceEnd => EventKind::ListEnd,
            EventData::MappingStart { anchor, .. } => EventKind::MappingStart { anchor },
            EventData::MappingEnd => EventKind::MappingEnd,
        };
        let line = event.start_mark.line + 1;
        Ok(Event { line, kind })
    }

    /// Converts an error of the parser. It takes the line of the problem. If that is the first line, it takes the line
    /// at which the enclosing construct (libyaml's context) begins.
    fn failure(&self, error: &libyaml_safer::Error) -> SyntaxError {
        let line = match (error.problem_mark(), error.context_mark()) {
            (Some(problem), Some(context)) if problem.line == 0 => context.line,
            (Some(problem), _) => problem.line,
            // The error about a control character has no position, so count the lines before the first such character.
            (None, _) => {
                let before = self.input.text.chars().take_while(|&c| is_allowed(c));
                before.filter(|&c| c == '\n').count() as u64
            }
        };
        SyntaxError {
            line: line + 1,
            problem: error.problem().to_owned(),
        }
    }
}

/// Returns true if YAML allows a character.
fn is_allowed(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | '\u{85}')
        || !(c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}'))
}
