//! Sorted set of a user's role names, kept in their Protobuf encoding.

use std::fmt;

/// The names of a user's roles, encoded as in the user's row.
///
/// A user may have thousands of roles. With this encoding, a change of one role copies the bytes once and decodes few names.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct RoleNames {
    /// Field [`TAG`] of `authpb.User`, once for each name.
    encoded: Vec<u8>,
    /// Offset of each field in `encoded`. **Invariant:** the names in the fields ascend.
    starts: Vec<usize>,
}

/// Number of the Protobuf field for a role.
const TAG: u32 = 3;

impl RoleNames {
    pub(crate) fn len(&self) -> usize {
        self.starts.len()
    }

    /// Returns the names as Protobuf fields of the user's row.
    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.len()).map(|at| self.name(at))
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.search(name).is_ok()
    }

    /// Adds a name. Returns true if it was not there before.
    pub(crate) fn insert(&mut self, name: &str) -> bool {
        let Err(at) = self.search(name) else {
            return false;
        };
        let start = self.start(at);
        let field = encode_name(name);
        self.starts.insert(at, start);
        for later in &mut self.starts[at + 1..] {
            *later += field.len();
        }
        self.encoded.splice(start..start, field);
        true
    }

    /// Removes a name. Returns true if it was there.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let Ok(at) = self.search(name) else {
            return false;
        };
        let start = self.start(at);
        let end = self.start(at + 1);
        self.starts.remove(at);
        for later in &mut self.starts[at..] {
            *later -= end - start;
        }
        self.encoded.drain(start..end);
        true
    }

    /// Returns the index of a name, or as an error the index at which it can be inserted.
    fn search(&self, name: &str) -> Result<usize, usize> {
        let mut from = 0;
        let mut to = self.len();
        while from < to {
            let middle = from.midpoint(to);
            match self.name(middle).cmp(name) {
                std::cmp::Ordering::Less => from = middle + 1,
                std::cmp::Ordering::Equal => return Ok(middle),
                std::cmp::Ordering::Greater => to = middle,
            }
        }
        Err(from)
    }

    /// Returns the offset of a field. For the index after the last field, returns the length of all fields.
    fn start(&self, at: usize) -> usize {
        self.starts.get(at).copied().unwrap_or(self.encoded.len())
    }

    /// Decodes the name at an index.
    fn name(&self, at: usize) -> &str {
        #[cfg(test)]
        NAMES_READ.set(NAMES_READ.get() + 1);
        let field = &self.encoded[self.start(at)..self.start(at + 1)];
        // The tag has one byte. The length has one or more, and all of them but the last have the highest bit set.
        let after_tag = &field[1..];
        let last_length_byte = after_tag.iter().position(|byte| *byte < 0x80);
        let name = last_length_byte.map(|last| &after_tag[last + 1..]);
        let name = name.and_then(|name| str::from_utf8(name).ok());
        name.expect("only whole names are put in")
    }
}

/// Encodes a name as a Protobuf field of the user's row.
fn encode_name(name: &str) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::string::encode(TAG, &name.to_owned(), &mut field);
    field
}

#[cfg(test)]
thread_local! {
    /// Number of names that were decoded on this thread, as a measure of work.
    pub(crate) static NAMES_READ: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Collects names, which must ascend as in the stored row.
impl<N: AsRef<str>> FromIterator<N> for RoleNames {
    fn from_iter<I: IntoIterator<Item = N>>(names: I) -> Self {
        let mut all = Self::default();
        for name in names {
            all.starts.push(all.encoded.len());
            all.encoded.extend(encode_name(name.as_ref()));
        }
        all
    }
}

impl fmt::Debug for RoleNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    /// Generates names, some of which have a length that is encoded in two bytes.
    fn name() -> impl Strategy<Value = String> {
        ("[a-cé]{0,2}", prop::sample::select(vec![0, 1, 125, 130]))
            .prop_map(|(start, more)| start + &"x".repeat(more))
    }

    proptest! {
        #[test]
        fn role_names_match_sorted_set_model(steps in prop::collection::vec((name(), any::<bool>()), 0..40)) {
            let mut names = RoleNames::default();
            let mut set = BTreeSet::new();
            for (name, is_added) in &steps {
                prop_assert_eq!(names.contains(name), set.contains(name));
                if *is_added {
                    prop_assert_eq!(names.insert(name), set.insert(name.clone()));
                } else {
                    prop_assert_eq!(names.remove(name), set.remove(name));
                }
                prop_assert!(names.iter().eq(set.iter().map(String::as_str)));
                prop_assert_eq!(&names, &set.iter().collect());
            }
        }
    }

    #[test]
    fn changing_one_name_decodes_few_others() {
        let mut names: RoleNames = (1_000..9_000).map(|n| n.to_string()).collect();
        let before = NAMES_READ.get();
        assert!(names.insert("5000 and a half") && names.remove("7000"));
        let read = NAMES_READ.get() - before;
        assert!(read <= 2 * 13, "{read} names");
    }
}
