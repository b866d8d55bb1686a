//! Snapshot files, and etcd's database image.
//!
//! `cargo bench -p quorate-benches --bench snap`. The files are in the directory that `TMPDIR` names.

use std::io::Write;
use std::sync::Arc;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use quorate_disk::RealDisk;
use quorate_snap::{Identity, ImageReader, ImageWriter, Layout, Snapshot, SnapshotId, Snapshotter};

const ROWS: u64 = 100_000;
const VALUE: [u8; 256] = [b'v'; 256];

fn snapshot_files(c: &mut Criterion) {
    let dir = tempfile::tempdir().expect("a directory");
    let identity = Identity {
        cluster_id: 1,
        member_id: 2,
    };
    let snapshotter =
        Snapshotter::open(Arc::new(RealDisk), dir.path(), identity).expect("it opens");
    let mut snapshot = Snapshot {
        id: SnapshotId { term: 1, index: 1 },
        body: vec![7; 4096].into(),
    };
    snapshotter.save(&snapshot).expect("it is saved");
    c.bench_function("file/save and release", |b| {
        b.iter(|| {
            snapshot.id.index += 1;
            snapshotter.save(&snapshot).expect("it is saved");
            snapshotter.release(5).expect("old ones are removed")
        });
    });
    c.bench_function("file/load", |b| {
        b.iter(|| snapshotter.load_newest().expect("it loads"))
    });
}

fn fill<W: Write>(mut image: ImageWriter<W>) -> (W, Layout) {
    image.bucket(b"key").expect("the bucket begins");
    for row in 0..ROWS {
        image
            .row(&row.to_be_bytes(), &VALUE)
            .expect("the row is written");
    }
    image.finish().expect("the image ends")
}

/// Measures and writes an image, as a backup does.
fn write_image() -> Vec<u8> {
    let (_, layout) = fill(ImageWriter::measure());
    fill(ImageWriter::new(Vec::new(), layout).expect("the image begins")).0
}

fn images(c: &mut Criterion) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, write_image()).expect("the image is stored");
    let image = ImageReader::open(&RealDisk, file.path()).expect("it opens");
    let mut group = c.benchmark_group("image");
    group.throughput(Throughput::Elements(ROWS)).sample_size(20);
    group.bench_function("write", |b| b.iter(write_image));
    group.bench_function("read", |b| {
        b.iter(|| assert_eq!(image.rows(b"key").flatten().count() as u64, ROWS));
    });
    group.bench_function("check", |b| b.iter(|| image.check().expect("it is intact")));
    group.finish();
}

criterion_group!(benches, snapshot_files, images);
criterion_main!(benches);
