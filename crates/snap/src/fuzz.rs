//! Fuzz targets as plain functions of a seed.

use crate::format::{Decoded, decode, encode};
use crate::{Identity, ImageReader, ImageWriter, Snapshot, SnapshotId};
use bytes::Bytes;
use quorate_disk::{Disk, OpenMode, SimDisk};
use quorate_random::SplitMix64;
use std::collections::BTreeMap;
use std::path::Path;

/// Maximum size of a random body in bytes.
const BODY_BYTES_MAX: usize = 600;

/// Decodes a snapshot file after random damage.
///
/// # Panics
/// If decoding panics or accepts damaged bytes.
pub fn fuzz_decode(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let identity = Identity {
        cluster_id: random.next_u64(),
        member_id: random.next_u64(),
    };
    let snapshot = Snapshot {
        id: SnapshotId {
            term: random.next_u64(),
            index: random.next_u64(),
        },
        body: random.bytes(BODY_BYTES_MAX).into(),
    };
    let whole = encode(identity, &snapshot);
    let mut bytes = whole.clone();
    for _ in 0..=random.below(3) {
        bytes = damage(&mut random, bytes);
    }
    let same = bytes == whole;
    let decoded = decode(&Bytes::from(bytes));
    let read = matches!(decoded, Decoded::Whole(..) | Decoded::Newer(_));
    assert_eq!(read, same, "seed {seed}: {decoded:?}");
}

/// Limit for the number of rows in a random bucket.
const ROWS_MAX: u64 = 200;

/// Reads a whole image after random damage, or an intact image.
///
/// # Panics
/// If reading panics or returns rows out of order, or if an intact image does not return the written rows.
pub fn fuzz_image(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let mut buckets = BTreeMap::new();
    for name in 0..random.below(5) {
        let mut rows = BTreeMap::new();
        let value_bytes_max = [10, 300, 9_000].get(usize::try_from(random.below(3)).unwrap_or(0));
        for _ in 0..random.below(ROWS_MAX) {
            let mut key = random.bytes(40);
            key.push(1);
            rows.insert(key, random.bytes(value_bytes_max.copied().unwrap_or(10)));
        }
        buckets.insert(vec![u8::try_from(name).unwrap_or(0) + 1], rows);
    }
    let whole = write_image(&buckets);
    let mut bytes = whole.clone();
    for _ in 0..random.below(4) {
        let page = random.below(u64::try_from(bytes.len() / 4096).unwrap_or(1).max(1)) * 4096;
        // Damage has the most effect in the first bytes of a page.
        let at = usize::try_from(page + random.below(100)).unwrap_or(0);
        match random.below(8) {
            0 => bytes.truncate(at),
            1 => bytes.extend(random.bytes(5_000)),
            _ => {
                let new = random.bytes(8);
                let place = bytes.get_mut(at..).unwrap_or_default();
                place.iter_mut().zip(new).for_each(|(to, from)| *to = from);
            }
        }
    }
    let read = read_image(&bytes, seed);
    if bytes == whole {
        assert!(
            read == Some(buckets),
            "seed {seed}: a whole image is not read back"
        );
    }
}

type Buckets = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

fn write_image(buckets: &Buckets) -> Vec<u8> {
    fn fill<W: std::io::Write>(mut image: ImageWriter<W>, buckets: &Buckets) -> (W, crate::Layout) {
        for (name, rows) in buckets {
            image.bucket(name).expect("memory takes all bytes");
            for (key, value) in rows {
                image.row(key, value).expect("memory takes all bytes");
            }
        }
        image
            .finish()
            .expect("the rows are those that were measured")
    }
    let (_, layout) = fill(ImageWriter::measure(), buckets);
    let image = ImageWriter::new(Vec::new(), layout).expect("memory takes all bytes");
    fill(image, buckets).0
}

/// Reads an image. Returns `None` if there is any error.
fn read_image(bytes: &[u8], seed: u64) -> Option<Buckets> {
    let disk = SimDisk::new(1);
    let path = Path::new("/image");
    let file = disk.open(path, OpenMode::Create).expect("the disk is new");
    file.write_all_at(bytes, 0).expect("the disk is new");
    let image = ImageReader::open(&disk, path).ok()?;
    let mut buckets = Buckets::new();
    for name in image.buckets() {
        let mut last: Option<Bytes> = None;
        let mut rows = BTreeMap::new();
        for row in image.rows(name) {
            let (key, value) = row.ok()?;
            assert!(
                last.is_none_or(|last| last < key),
                "seed {seed}: rows are out of order"
            );
            rows.insert(key.to_vec(), value.to_vec());
            last = Some(key);
        }
        buckets.insert(name.to_vec(), rows);
    }
    image.check().ok()?;
    image.check_hash().ok()?;
    Some(buckets)
}

fn damage(random: &mut SplitMix64, mut bytes: Vec<u8>) -> Vec<u8> {
    let at = usize::try_from(random.below(800))
        .unwrap_or(0)
        .min(bytes.len());
    match random.below(5) {
        0 => bytes.truncate(at),
        1 => bytes.extend(random.bytes(40)),
        2 => bytes = random.bytes(BODY_BYTES_MAX),
        _ => {
            let new = random.bytes(8);
            let place = bytes.get_mut(at..).unwrap_or_default();
            place.iter_mut().zip(new).for_each(|(to, from)| *to = from);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    #[test]
    fn damaged_snapshot_files_are_never_accepted() {
        for seed in 0..20_000 {
            super::fuzz_decode(seed);
        }
    }

    #[test]
    fn reading_damaged_images_does_not_panic() {
        for seed in 0..test_size::pick(30, 1_500) {
            super::fuzz_image(seed);
        }
    }
}
