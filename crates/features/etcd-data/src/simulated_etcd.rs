//! Writer of directories of etcd on a simulated disk, for tests and fuzz targets.
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::{CONSISTENT_INDEX_KEY, TERM_KEY, Table};
use quorate_disk::{Disk, SimDisk};
use quorate_snap::ImageWriter;
use quorate_wal::{Entry, HardState, Identity, Recovered, SnapshotMark, Wal};

use crate::log_writer::{LogWriter, segment_name};
use crate::{Directories, Error, Options};

pub(crate) const IDENTITY: Identity = Identity {
    cluster_id: 0xc1,
    member_id: 0xa,
};
const DISK_WORKS: &str = "the simulated disk has no faults";
/// Size of a preallocated segment after its records, in bytes.
const PREALLOCATED_BYTES: usize = 1_024;

/// Rows of a database by table and key.
pub(crate) type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

pub(crate) struct SimulatedEtcd {
    pub(crate) disk: SimDisk,
    pub(crate) dirs: Directories,
    pub(crate) log: LogWriter,
    /// Paths of the segments. The last one is written by [`Self::flush`].
    pub(crate) segments: Vec<PathBuf>,
}

/// Returns an entry whose data is an unknown field, so that it differs from all others.
pub(crate) fn entry(index: u64, term: u64) -> Entry {
    Entry {
        term,
        index,
        kind: 0,
        data: format!("\x62\x10{index:08x}{term:08x}").into(),
    }
}

/// Returns the rows of a database of etcd 3.7 with one member and no keys.
pub(crate) fn rows(index: u64, term: u64) -> Rows {
    let member = br#"{"id":10,"peerURLs":["http://a:1"]}"#;
    let rows: [(Table, &[u8], &[u8]); 5] = [
        (Table::Cluster, b"clusterVersion", b"3.7.0"),
        (Table::Members, b"a", member),
        (Table::Meta, CONSISTENT_INDEX_KEY, &index.to_be_bytes()),
        (Table::Meta, b"storageVersion", b"3.7.0"),
        (Table::Meta, TERM_KEY, &term.to_be_bytes()),
    ];
    rows.map(|(table, key, value)| ((table, key.to_vec()), value.to_vec()))
        .into()
}

impl SimulatedEtcd {
    /// Creates a member's directories on a new simulated disk, and begins the first WAL segment in memory.
    pub(crate) fn new() -> Self {
        let disk = SimDisk::new(0);
        let dirs = Directories::new(Path::new("/data"), None);
        for dir in dirs.both() {
            disk.create_dir_all(dir).expect(DISK_WORKS);
        }
        Self {
            segments: vec![dirs.wal.join(segment_name(0, 0))],
            log: LogWriter::new(IDENTITY),
            disk,
            dirs,
        }
    }

    pub(crate) fn append(&mut self, indexes: std::ops::RangeInclusive<u64>, term: u64) {
        indexes.for_each(|index| self.log.entry(&entry(index, term)));
    }

    /// Logs a hard state with this commit index and term, and a vote for this member.
    pub(crate) fn commit(&mut self, commit: u64, term: u64) {
        let vote = IDENTITY.member_id;
        self.log.hard_state(HardState { term, vote, commit });
    }

    /// Logs a snapshot record. Writes no snapshot file.
    pub(crate) fn snapshot(&mut self, index: u64, term: u64) {
        self.log.snapshot(SnapshotMark { index, term }, None);
    }

    /// Ends the current segment and begins the next.
    pub(crate) fn cut(&mut self, next_index: u64) {
        let bytes = std::mem::take(&mut self.log.output);
        self.write(self.last_segment(), bytes);
        let name = segment_name(self.segments.len() as u64, next_index);
        self.segments.push(self.dirs.wal.join(name));
        self.log.begin_segment();
    }

    /// Writes the current segment to the disk.
    pub(crate) fn flush(&self) {
        let bytes = [&self.log.output[..], &[0; PREALLOCATED_BYTES]].concat();
        self.write(self.last_segment(), bytes);
    }

    pub(crate) fn last_segment(&self) -> &Path {
        self.segments.last().expect("a log has a segment")
    }

    pub(crate) fn write(&self, path: &Path, bytes: Vec<u8>) {
        self.disk.poke(path, bytes).expect(DISK_WORKS);
    }

    /// Writes a database in etcd's format into `member/snap`. A first pass over the rows computes its layout.
    pub(crate) fn write_database(&self, name: &str, rows: &Rows) {
        /// Writes all rows into an image, table by table, and finishes it.
        fn fill<W: std::io::Write>(
            mut image: ImageWriter<W>,
            rows: &Rows,
        ) -> Result<(W, quorate_snap::Layout), quorate_snap::Error> {
            for table in Table::ALL {
                image.bucket(table.name().as_bytes())?;
                for ((_, key), value) in rows.iter().filter(|((of, _), _)| *of == table) {
                    image.row(key, value)?;
                }
            }
            image.finish()
        }
        let (bytes, _) = fill(ImageWriter::measure(), rows)
            .and_then(|(_, layout)| fill(ImageWriter::new(Vec::new(), layout)?, rows))
            .expect("the rows are small and in order");
        self.write(&self.dirs.snap.join(name), bytes);
    }

    /// Takes the directory over, and returns the content of the new log.
    pub(crate) fn take_over(&self) -> Result<Recovered, Error> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let mut options = Options::default();
        options.wal.segment_bytes = 16 << 10;
        crate::take_over(&disk, &self.dirs, &options, &mut |_| {}, &|_, _| Ok(()))?;
        let opened = Wal::open(disk, &self.dirs.wal, options.wal);
        Ok(opened.expect("a log that was taken over opens").1)
    }
}
