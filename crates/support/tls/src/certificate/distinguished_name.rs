//! Names of subjects and issuers.
//!
//! Source: Go 1.26 crypto/x509/parser.go `parseName`, `parseASN1String`.
use super::Malformed;
use quorate_go_std::der::{Reader, SEQUENCE, SET};

/// 2.5.4.3
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

const UTF8_STRING: u8 = 0x0c;
const NUMERIC_STRING: u8 = 0x12;
const PRINTABLE_STRING: u8 = 0x13;
const T61_STRING: u8 = 0x14;
const IA5_STRING: u8 = 0x16;
const BMP_STRING: u8 = 0x1e;

/// Checks all attributes of a name, and returns its last common name; empty if it has none.
pub(super) fn common_name(der: &[u8]) -> Result<String, Malformed> {
    let mut common_name = String::new();
    for (oid, (tag, value)) in attributes(der).ok_or("invalid RDNSequence")? {
        let text = decode(tag, value).ok_or_else(|| {
            Malformed(format!(
                "invalid RDNSequence: invalid attribute value: no valid string of type {tag}"
            ))
        })?;
        if oid == COMMON_NAME {
            common_name = text;
        }
    }
    Ok(common_name)
}

/// Type of an attribute, with the tag and the contents of its value.
type Attribute<'a> = (&'a [u8], (u8, &'a [u8]));

/// Returns the attributes of a name, which is a sequence of sets of them, or `None` if it is malformed.
fn attributes(der: &[u8]) -> Option<Vec<Attribute<'_>>> {
    let sets = Reader(der).enter(SEQUENCE)?.all(|sets| {
        sets.enter(SET)?.all(|set| {
            let mut attribute = set.enter(SEQUENCE)?;
            Some((attribute.oid()?, attribute.any()?))
        })
    });
    Some(sets?.concat())
}

/// Decodes a string. Returns `None` for an unknown type, and for letters that the type does not have.
fn decode(tag: u8, value: &[u8]) -> Option<String> {
    let is_printable = |byte: &u8| byte.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(byte);
    let is_valid = match tag {
        // Like most programs, Go takes T.61 for Latin-1.
        T61_STRING => return Some(value.iter().copied().map(char::from).collect()),
        BMP_STRING => return decode_ucs2(value),
        UTF8_STRING => true,
        IA5_STRING => value.is_ascii(),
        PRINTABLE_STRING => value.iter().all(is_printable),
        NUMERIC_STRING => value.iter().all(|byte| matches!(byte, b'0'..=b'9' | b' ')),
        _ => false,
    };
    String::from_utf8(value.to_vec()).ok().filter(|_| is_valid)
}

/// Decodes UCS-2, which may end with a zero, and has neither surrogates nor noncharacters.
fn decode_ucs2(value: &[u8]) -> Option<String> {
    let units = value.strip_suffix(&[0, 0]).unwrap_or(value);
    let mut text = String::new();
    for unit in units.chunks(2) {
        let code_point = u16::from_be_bytes(unit.try_into().ok()?);
        let is_noncharacter = matches!(code_point, 0xfdd0..=0xfdef | 0xfffe..);
        if is_noncharacter {
            return None;
        }
        // This fails for a surrogate.
        text.push(char::from_u32(code_point.into())?);
    }
    Some(text)
}
