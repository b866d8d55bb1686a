//! Splits the body of a request into JSON objects.
use bytes::{Buf as _, Bytes, BytesMut};

/// Finds the ends of JSON objects that follow one another, however the data is split.
///
/// It only looks at braces and strings. The objects themselves may still be wrong.
#[derive(Debug, Default)]
pub(crate) struct ObjectSplitter {
    buffer: BytesMut,
    /// Number of bytes of `buffer` that belong to the object and were looked at.
    scanned: usize,
    /// Number of open braces.
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl ObjectSplitter {
    pub(crate) fn push(&mut self, data: &[u8]) {
        self.buffer.extend_from_slice(data);
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next complete object, or `None` if more data is needed. Text that does not begin with an object is
    /// returned as it is.
    pub(crate) fn next_object(&mut self) -> Option<Bytes> {
        if self.depth == 0 {
            let spaces = self.buffer.iter().take_while(|b| b.is_ascii_whitespace());
            self.buffer.advance(spaces.count());
            if self.buffer.first().is_some_and(|first| *first != b'{') {
                return Some(self.take_rest());
            }
        }
        while let Some(&byte) = self.buffer.get(self.scanned) {
            self.scanned += 1;
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' => self.is_escaped = self.is_in_string,
                b'"' => self.is_in_string = !self.is_in_string,
                _ if self.is_in_string => {}
                b'{' => self.depth += 1,
                b'}' => {
                    self.depth -= 1;
                    if self.depth == 0 {
                        let object = self.buffer.split_to(self.scanned).freeze();
                        self.scanned = 0;
                        return Some(object);
                    }
                }
                _ => {}
            }
        }
        None
    }

    /// Removes and returns all buffered bytes, and resets the splitter.
    pub(crate) fn take_rest(&mut self) -> Bytes {
        std::mem::take(self).buffer.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_found_however_the_data_is_split() {
        let text = r#" {"a":"}\"{\\"}{} {"b":{"c":[{}]}}
            {"incomplete":"#;
        for chunk in [1, 2, 5, text.len()] {
            let mut splitter = ObjectSplitter::default();
            let mut objects = Vec::new();
            for data in text.as_bytes().chunks(chunk) {
                splitter.push(data);
                objects.extend(std::iter::from_fn(|| splitter.next_object()));
            }
            let expected = [r#"{"a":"}\"{\\"}"#, "{}", r#"{"b":{"c":[{}]}}"#];
            assert_eq!(objects, expected);
            assert_eq!(splitter.take_rest(), r#"{"incomplete":"#);
            assert_eq!(splitter.buffered_bytes(), 0);
        }
    }

    #[test]
    fn text_that_is_no_object_is_returned() {
        let mut splitter = ObjectSplitter::default();
        splitter.push(b"  ");
        assert_eq!(splitter.next_object(), None);
        splitter.push(b" [{}]");
        assert_eq!(splitter.next_object().unwrap(), "[{}]");
        assert_eq!(splitter.next_object(), None);
    }
}
