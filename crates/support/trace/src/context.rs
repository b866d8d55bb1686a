//! The trace context that a caller sends.
//!
//! Source: W3C Trace Context, level 2, sections 3.2 and 3.3.

/// Flag of a trace that the caller records.
pub(crate) const SAMPLED: u8 = 1;
/// Flag of a trace whose id is random.
const RANDOM: u8 = 2;
/// Longest `tracestate` that is kept, in bytes. The standard demands at least this.
const STATE_BYTES_MAX: usize = 512;

/// Span of the caller.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Parent {
    pub(crate) trace_id: u128,
    pub(crate) span_id: u64,
    pub(crate) flags: u8,
}

impl Parent {
    /// Parses a `traceparent`; `None` if it is invalid.
    ///
    /// **Shape**: version, trace id, span id and flags, with 2, 32, 16 and 2 lower-case hexadecimal digits and a `-` between
    /// them. Later versions may add parts.
    pub(crate) fn parse(text: &[u8]) -> Option<Self> {
        let mut parts = text.split(|byte| *byte == b'-');
        let mut next = |digits: usize| hex(parts.next().filter(|part| part.len() == digits)?);
        let version = next(2)?;
        let trace_id = next(32)?;
        let span_id = next(16)?;
        let flags = next(2)?;
        let span_id = u64::try_from(span_id).ok()?;
        let flags = u8::try_from(flags).ok()?;
        // Version 0 allows no further parts and no unknown flags. Version 0xff is invalid.
        let is_valid = match version {
            0 => parts.next().is_none() && flags <= SAMPLED | RANDOM,
            version => version < 0xff,
        };
        (is_valid && trace_id != 0 && span_id != 0).then_some(Self {
            trace_id,
            span_id,
            flags: flags & (SAMPLED | RANDOM),
        })
    }
}

/// Parses lower-case hexadecimal digits; `None` if there is any other byte.
fn hex(digits: &[u8]) -> Option<u128> {
    digits.iter().try_fold(0, |value: u128, digit| {
        let digit = char::from(*digit)
            .to_digit(16)
            .filter(|_| !digit.is_ascii_uppercase())?;
        Some(value << 4 | u128::from(digit))
    })
}

/// Returns the `tracestate` for a span: the first entries of `text` that fit `STATE_BYTES_MAX`. Returns an empty text if it
/// meets an invalid entry.
pub(crate) fn trace_state(text: &[u8]) -> String {
    let mut state = String::new();
    let text = std::str::from_utf8(text).unwrap_or("");
    for entry in text
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
    {
        let is_printable = entry.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let pair = entry.split_once('=').filter(|_| is_printable);
        if pair.is_none_or(|(key, value)| key.is_empty() || value.is_empty() || value.contains('='))
        {
            return String::new();
        }
        let separator = if state.is_empty() { "" } else { "," };
        if state.len() + separator.len() + entry.len() > STATE_BYTES_MAX {
            break;
        }
        state.extend([separator, entry]);
    }
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: &str = "4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7";

    #[test]
    fn only_valid_traceparent_is_accepted() {
        let parse = |text: &str| Parent::parse(text.replace("IDS", IDS).as_bytes());
        let expected = Parent {
            trace_id: 0x4bf9_2f35_77b3_4da6_a3ce_929d_0e0e_4736,
            span_id: 0x00f0_67aa_0ba9_02b7,
            flags: SAMPLED,
        };
        assert_eq!(parse("00-IDS-01"), Some(expected));
        assert_eq!(parse("00-IDS-00").map(|parent| parent.flags), Some(0));
        assert_eq!(parse("01-IDS-ff-more").map(|parent| parent.flags), Some(3));
        for invalid in [
            "",
            "00-IDS",
            "00-IDS-1",
            "00-IDS-+1",
            "00-IDS-09",
            "00-IDS-01-more",
            "ff-IDS-01",
            "0A-IDS-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902ä-01",
        ] {
            assert_eq!(parse(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn tracestate_is_checked_and_bounded() {
        assert_eq!(trace_state(b"a=1, ,b=x y "), "a=1,b=x y");
        for invalid in [&b"a=1,b"[..], b"=1", b"a=", b"a=1=2", b"a=\n1", b"a=\xff"] {
            assert_eq!(trace_state(invalid), "");
        }
        assert_eq!(
            trace_state(format!("a=1,b={}", "x".repeat(600)).as_bytes()),
            "a=1"
        );
    }
}
