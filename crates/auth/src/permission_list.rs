//! The permissions of a role in their stored form, so that a change copies bytes and handles no other permission.

use std::ops::Range;

use bytes::Bytes;
use prost::Message as _;
use quorate_proto::authpb::Permission;

/// Number of the field `key_permission` of `authpb.Role`.
const FIELD: u32 = 2;

/// Permissions, ascending by key.
///
/// **Shape**: the fields `key_permission` of an `authpb.Role`, one after another, each with its tag and length.
#[derive(Debug, Default)]
pub(crate) struct PermissionList {
    encoded: Bytes,
    /// Offset of each permission in `encoded`.
    starts: Vec<usize>,
}

impl PermissionList {
    pub(crate) fn new(permissions: &[Permission]) -> Self {
        let mut encoded = Vec::new();
        let mut starts = Vec::with_capacity(permissions.len());
        for permission in permissions {
            starts.push(encoded.len());
            prost::encoding::message::encode(FIELD, permission, &mut encoded);
        }
        let encoded = encoded.into();
        Self { encoded, starts }
    }

    pub(crate) fn len(&self) -> usize {
        self.starts.len()
    }

    pub(crate) fn encoded(&self) -> &[u8] {
        &self.encoded
    }

    /// Decodes the permissions at these positions. Their keys are slices of the list.
    pub(crate) fn decode(&self, positions: Range<usize>) -> impl Iterator<Item = Permission> {
        self.starts[positions]
            .iter()
            .map(|&start| self.decode_at(start))
    }

    /// Returns the positions of the permissions with this key. If there are none, the range is empty and lies where the
    /// key would be inserted.
    pub(crate) fn positions_of(&self, key: &[u8]) -> Range<usize> {
        let key_at = |&offset: &usize| self.decode_at(offset).key;
        let first = self.starts.partition_point(|offset| key_at(offset) < key);
        let end = self.starts.partition_point(|offset| key_at(offset) <= key);
        first..end
    }

    /// Returns a copy in which `new` replaces the permissions at these positions.
    pub(crate) fn replace(&self, positions: Range<usize>, new: &[Permission]) -> Self {
        let offset_of = |position: usize| {
            self.starts
                .get(position)
                .copied()
                .unwrap_or(self.encoded.len())
        };
        let replaced_start = offset_of(positions.start);
        let replaced_end = offset_of(positions.end);
        let new = Self::new(new);
        let new_end = replaced_start + new.encoded.len();
        let mut starts = Vec::with_capacity(self.len() - positions.len() + new.len());
        starts.extend_from_slice(&self.starts[..positions.start]);
        starts.extend(new.starts.iter().map(|start| replaced_start + start));
        // The later permissions keep their distance from the end of the replaced part.
        let later_starts = self.starts[positions.end..].iter();
        starts.extend(later_starts.map(|start| start - replaced_end + new_end));
        let before = &self.encoded[..replaced_start];
        let after = &self.encoded[replaced_end..];
        let parts = [before, &new.encoded, after];
        let encoded = parts.concat().into();
        Self { encoded, starts }
    }

    fn decode_at(&self, start: usize) -> Permission {
        #[cfg(test)]
        DECODED.set(DECODED.get() + 1);
        // The tag has one byte.
        Permission::decode_length_delimited(self.encoded.slice(start + 1..))
            .expect("the permission was encoded here")
    }
}

#[cfg(test)]
thread_local! {
    /// Number of permissions that were decoded on this thread, as a measure of work.
    pub(crate) static DECODED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}
