//! Key files in PEM.
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Returns the decoded content of the first PEM block, whatever its label says, or `None` if there is none or it is malformed.
/// The parameters that OpenSSL writes before an EC key are skipped.
///
/// Source: Go 1.26 encoding/pem `Decode`.
pub(super) fn decode(file: &[u8]) -> Option<Vec<u8>> {
    let text = String::from_utf8_lossy(file);
    let mut lines = text.lines().map(str::trim_end);
    loop {
        let begin = |line: &str| {
            let label = line.strip_prefix("-----BEGIN ")?.strip_suffix("-----")?;
            Some(label.to_owned())
        };
        let label = lines.by_ref().find_map(begin)?;
        let end = format!("-----END {label}-----");
        let mut content = String::new();
        loop {
            match lines.next()? {
                line if line == end => break,
                // A header field, such as `Proc-Type`.
                line if line.contains(':') => {}
                line => content += line.trim(),
            }
        }
        if label != "EC PARAMETERS" {
            return STANDARD.decode(content).ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::decode;

    #[test]
    fn first_block_is_decoded_whatever_its_label() {
        let file = b"text\n-----BEGIN EC PARAMETERS-----\nAAAA\n-----END EC PARAMETERS-----\n\
            -----BEGIN X Y-----\r\nA: b\r\n\r\nAQ\r\nID\r\n-----END X Y-----\r\n-----BEGIN Z-----\n";
        assert_eq!(decode(file).as_deref(), Some(&[1, 2, 3][..]));
        for bad in [
            "",
            "AQID",
            "-----BEGIN A-----\nAQID",
            "-----BEGIN A-----\n!\n-----END A-----",
        ] {
            assert_eq!(decode(bad.as_bytes()), None, "{bad}");
        }
    }
}
