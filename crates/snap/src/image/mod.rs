//! etcd's database image: the bbolt file of backups, restores and snapshots between members.
//!
//! [`ImageWriter`] writes the pages from front to back, so that an image can be streamed. [`ImageReader`] reads the rows in order
//! of their keys. Both need memory for a few pages only, however large the image is.
//!
//! # Shape
//!
//! The file is a sequence of pages. Numbers are little-endian. Quorate writes pages of 4096 bytes. The first two pages are meta
//! pages; the intact one with the higher transaction id is valid. Content that does not fit into one page uses a run of
//! consecutive pages. Every page or run begins with a header of 16 bytes:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 0 | 8 | number of this page |
//! | 8 | 2 | kind: 1 branch, 2 leaf, 4 meta, 16 free list |
//! | 10 | 2 | number of elements |
//! | 12 | 4 | number of further pages in this run |
//!
//! In a meta page the header is followed by these fields:
//!
//! | offset | size | field |
//! |---|---|---|
//! | 16 | 4 | magic `0xed0cdaed` |
//! | 20 | 4 | version, 2 |
//! | 24 | 4 | page size in bytes |
//! | 28 | 4 | flags, 0 |
//! | 32 | 8 | page of the root bucket |
//! | 40 | 8 | sequence of the root bucket |
//! | 48 | 8 | page of the free list; all bits are set if there is none |
//! | 56 | 8 | number of pages |
//! | 64 | 8 | transaction id |
//! | 72 | 8 | FNV-1a (64 bits) of bytes 16 to 72 |
//!
//! In branch and leaf pages the header is followed by elements of 16 bytes, and then by the keys and values. An element contains
//! the distance from its own start to its key:
//!
//! | kind | element |
//! |---|---|
//! | branch | 4 distance, 4 key size, 8 page |
//! | leaf | 4 flags (1: a bucket), 4 distance, 4 key size, 4 value size; the value follows the key |
//!
//! A bucket is a row of the root bucket. Its value has 8 bytes for the page of the bucket's tree and 8 bytes for the sequence. If
//! the page is 0, the value also contains a leaf page.
//!
//! Backups saved by a client and images received by a member end with the SHA-256 of the image, 32 bytes.
//!
//! Source: bbolt v1.5.0 internal/common/page.go, meta.go, bucket.go; etcd v3.7.1 server/storage/backend/config_linux.go (no free
//! list is written), etcdutl/snapshot/v3_snapshot.go hasChecksum.

mod hash;
mod page;
mod read_ahead;
mod reader;
mod rows;
mod writer;

pub use hash::{IMAGE_HASH_BYTES, ImageHash};
pub use reader::{HashStatus, ImageReader};
pub use writer::{ImageWriter, Layout};

#[cfg(test)]
mod tests;
