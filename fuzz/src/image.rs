//! The database image of etcd. The input is a byte of options, and a part for each page without the zeros at its end.

use std::path::Path;

use quorate_snap::{ImageHash, ImageReader};

use crate::input::{disk_with, parts, write};

const PAGE_BYTES: usize = 4_096;
/// Bytes of a meta page that its checksum covers, and the place of the checksum. Source: bbolt v1.4 `Meta.Sum64`.
const SUMMED: std::ops::Range<usize> = 16..72;

/// Checks that rows ascend, and that each row of an image which passes its check can be read.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let (options, pages) = input.split_first()?;
    let mut bytes = Vec::new();
    for page in parts(pages) {
        bytes.extend_from_slice(page);
        bytes.resize(bytes.len().next_multiple_of(PAGE_BYTES), 0);
    }
    for page in bytes.chunks_mut(PAGE_BYTES).take(usize::from(options & 3)) {
        let fnv = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        let sum = page[SUMMED].iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        page[SUMMED.end..][..8].copy_from_slice(&sum.to_le_bytes());
    }
    if options & 4 != 0 {
        bytes.extend(ImageHash::of(
            &bytes[usize::from(options >> 7).min(bytes.len())..],
        ));
    }
    let disk = disk_with(&[]);
    write(&disk, "/image", bytes);
    let image = ImageReader::open(&*disk, Path::new("/image")).ok()?;
    let is_sound = image.check().is_ok();
    for bucket in image.buckets() {
        let mut last = None;
        for row in image.rows(bucket) {
            assert!(row.is_ok() || !is_sound, "{row:?}");
            let key = Some(row.ok()?.0);
            assert!(last < key, "the rows do not ascend");
            last = key;
        }
    }
    image.check_hash().ok().filter(|_| is_sound).map(drop)
}
