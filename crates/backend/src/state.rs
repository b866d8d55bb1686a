//! The state row: data that must be as durable as the tables, but is in none of etcd's buckets.

/// Log position up to which entries are applied, and the digest at that position.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Applied {
    /// Index of the last applied log entry; 0 if there is none.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// Running digest of all applied entries.
    pub digest: u64,
}

/// The state row. Every commit to the file writes it.
///
/// **Shape**, 48 bytes, numbers little endian:
///
/// | offset | bytes | content |
/// |---|---|---|
/// | 0 | 8 | index of the newest applied entry, as in table `meta` |
/// | 8 | 8 | term of that entry, as in table `meta` |
/// | 16 | 8 | zero; in files of earlier releases the digest |
/// | 24 | 8 | size of all rows, in bytes |
/// | 32 | 8 | largest size in use since the last defragmentation, in bytes |
/// | 40 | 8 | zero |
///
/// The digest has a row of its own: the index and the digest, 8 bytes each, little endian. Earlier releases compute their digest
/// differently, and must take this one as unknown. They leave that row as it is, so it counts only if it has the current index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct StateRow {
    pub(crate) applied: Applied,
    pub(crate) rows_bytes: u64,
    /// **Invariant:** after each commit, at least the database size that follows from `rows_bytes`.
    pub(crate) high_water_bytes: u64,
}

/// Encoded size of the state row in bytes.
pub(crate) const STATE_BYTES: usize = 48;

impl StateRow {
    pub(crate) fn encode(&self) -> [u8; STATE_BYTES] {
        let numbers = [
            self.applied.index,
            self.applied.term,
            0,
            self.rows_bytes,
            self.high_water_bytes,
            0,
        ];
        let mut out = [0; STATE_BYTES];
        for (bytes, number) in out.as_chunks_mut::<8>().0.iter_mut().zip(numbers) {
            *bytes = number.to_le_bytes();
        }
        out
    }

    /// Returns the row of the digest.
    pub(crate) fn encode_digest(&self) -> Vec<u8> {
        [self.applied.index, self.applied.digest]
            .map(u64::to_le_bytes)
            .concat()
    }

    /// Takes the digest from its own row, if that row has the index of this state. A digest that an earlier release has
    /// stored in the state row takes precedence.
    pub(crate) fn with_digest(mut self, row: &[u8]) -> StateRow {
        if let ([index, digest], []) = row.as_chunks::<8>()
            && u64::from_le_bytes(*index) == self.applied.index
            && self.applied.digest == 0
        {
            self.applied.digest = u64::from_le_bytes(*digest);
        }
        self
    }

    /// Decodes the row. Returns `None` if it has another length, or if its last field is not zero.
    pub(crate) fn decode(bytes: &[u8]) -> Option<StateRow> {
        let bytes: &[u8; STATE_BYTES] = bytes.try_into().ok()?;
        let (numbers, _) = bytes.as_chunks::<8>();
        let [index, term, digest, rows_bytes, high_water_bytes, reserved] =
            std::array::from_fn(|at| u64::from_le_bytes(numbers[at]));
        (reserved == 0).then_some(StateRow {
            applied: Applied {
                index,
                term,
                digest,
            },
            rows_bytes,
            high_water_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_row_has_expected_bytes() {
        let state = StateRow {
            applied: Applied {
                index: 1,
                term: 2,
                digest: 3,
            },
            rows_bytes: 4,
            high_water_bytes: 0x0500,
        };
        let bytes = state.encode();
        assert_eq!(
            &bytes[..],
            b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\0\0\0\0\0\0\0"
        );
        let mut decoded = StateRow::decode(&bytes).unwrap();
        let digest = state.encode_digest();
        assert_eq!(digest, b"\x01\0\0\0\0\0\0\0\x03\0\0\0\0\0\0\0");
        assert_eq!(decoded.with_digest(&digest), state);
        // An earlier release has applied another entry.
        decoded.applied.index += 1;
        assert_eq!(decoded.with_digest(&digest).applied.digest, 0);
        assert_eq!(StateRow::decode(&bytes[1..]), None);
        assert_eq!(StateRow::decode(&[1; STATE_BYTES]), None);
    }
}
