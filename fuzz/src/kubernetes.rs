//! Objects of Kubernetes. The input is a stored value.

use libyaml_safer::{Document, Parser};
use quorate_kubernetes::{Secrets, decode, decode_within};

/// Checks that the text is YAML for the library `libyaml-safer`, is safe to print, and differs only if it says that data is hidden.
pub(crate) fn check(value: &[u8]) -> Option<()> {
    drop(decode_within(value, Secrets::Hide, 20));
    let shown = decode(value, Secrets::Show);
    let hidden = decode(value, Secrets::Hide)?;
    for decoded in shown.iter().chain([&hidden]) {
        let text = &decoded.yaml;
        assert!(text.ends_with('\n'), "{text:?}");
        assert!(
            !text.contains(|c: char| c.is_control() && c != '\n'),
            "{text:?}"
        );
        if !decoded.kind.is_empty() {
            let mut parser = Parser::new();
            let mut bytes = text.as_bytes();
            parser.set_input_string(&mut bytes);
            let document = Document::load(&mut parser);
            assert!(document.is_ok(), "{text}: {document:?}");
        }
    }
    assert!(
        hidden.has_hidden_data || shown.as_ref() == Some(&hidden),
        "{shown:?} {hidden:?}"
    );
    Some(())
}
