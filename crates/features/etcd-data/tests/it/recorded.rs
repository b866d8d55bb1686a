//! Recorded directories on a simulated disk, and the content of a converted one.
use std::collections::BTreeMap;
use std::io::Read as _;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use quorate_backend::{Applied, Backend, Table};
use quorate_disk::{Disk, SimDisk};
use quorate_etcd_data::{Directories, Error, Format, Options, TakeOver, take_over};
use quorate_wal::{Entry, HardState, Identity, Wal};

const TAR_BLOCK_BYTES: usize = 512;

/// A member on a simulated disk. Its log has a directory of its own.
pub(crate) struct Member {
    pub(crate) disk: SimDisk,
}

/// All that a member of Quorate needs to continue.
#[derive(Debug, PartialEq)]
pub(crate) struct Content {
    pub(crate) identity: Identity,
    pub(crate) hard_state: HardState,
    pub(crate) applied: (u64, u64),
    pub(crate) unapplied: Vec<Entry>,
    pub(crate) rows: Vec<(Table, Bytes, Bytes)>,
}

pub(crate) fn dirs() -> Directories {
    Directories::new(Path::new("/data"), Some(Path::new("/wal")))
}

pub(crate) fn options() -> Options {
    let mut options = Options::default();
    options.wal.segment_bytes = 16 << 10;
    options
}

/// Returns the regular files of an archive in `tests/recorded`.
pub(crate) fn archive(name: &str) -> BTreeMap<String, Vec<u8>> {
    let path = format!(
        "{}/tests/recorded/{name}.tar.gz",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut tar = Vec::new();
    let mut decoder = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    decoder.read_to_end(&mut tar).unwrap();
    let text = |field: &[u8]| {
        str::from_utf8(field)
            .unwrap()
            .trim_end_matches('\0')
            .to_owned()
    };
    let mut files = BTreeMap::new();
    let mut rest = &tar[..];
    while rest[0] != 0 {
        let (header, body) = rest.split_at(TAR_BLOCK_BYTES);
        let size = usize::from_str_radix(&text(&header[124..136]), 8).unwrap();
        if header[156] == b'0' {
            files.insert(text(&header[..100]), body[..size].to_vec());
        }
        rest = &body[size.next_multiple_of(TAR_BLOCK_BYTES)..];
    }
    files
}

impl Member {
    pub(crate) fn recorded(name: &str) -> Self {
        let disk = SimDisk::new(1);
        for (name, bytes) in archive(name) {
            let path = match name.strip_prefix("member/wal") {
                Some(file) => PathBuf::from(format!("/wal{file}")),
                None => Path::new("/data").join(name),
            };
            disk.create_dir_all(path.parent().unwrap()).unwrap();
            disk.poke(&path, bytes).unwrap();
        }
        let disk = disk.crash(&quorate_disk::CrashPolicy::KeepAll);
        Self { disk }
    }

    pub(crate) fn shared(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    pub(crate) fn take_over(&self) -> Result<Option<TakeOver>, Error> {
        take_over(&self.shared(), &dirs(), &options(), &mut |_| {}, &|_, _| {
            Ok(())
        })
    }

    /// Returns all files and directories below a directory, by their relative paths. A directory has no content.
    pub(crate) fn tree(&self, dir: &str) -> BTreeMap<String, Option<Vec<u8>>> {
        let mut tree = BTreeMap::new();
        for name in self.disk.list(Path::new(dir)).unwrap_or_default() {
            let name = name.into_string().unwrap();
            let path = format!("{dir}/{name}");
            let below = self.tree(&path).into_iter();
            tree.extend(below.map(|(file, bytes)| (format!("{name}/{file}"), bytes)));
            tree.insert(name, self.disk.peek(Path::new(&path)).ok());
        }
        tree
    }

    /// Returns the files that lie directly in the directories of database and log, or in their subdirectories with a name.
    pub(crate) fn files(&self, subdirectory: &str) -> BTreeMap<String, Vec<u8>> {
        let trees =
            ["/data/member/snap", "/wal"].map(|dir| self.tree(&format!("{dir}/{subdirectory}")));
        let files = trees.into_iter().flatten();
        files
            .filter_map(|(name, bytes)| {
                Some((name, bytes?)).filter(|(name, _)| !name.contains('/'))
            })
            .collect()
    }

    /// Opens Quorate's files on a copy of the disk.
    pub(crate) fn content(&self) -> Content {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.kill());
        let (_, mut log) = Wal::open(disk.clone(), Path::new("/wal"), options().wal).unwrap();
        let options = quorate_backend::Options {
            create: false,
            ..quorate_backend::Options::default()
        };
        let backend = Backend::open(disk, &dirs().database(Format::Quorate), options).unwrap();
        let Applied { index, term, .. } = backend.durable();
        assert!(log.snapshot.unwrap_or_default().index <= index);
        log.entries.retain(|entry| entry.index > index);
        let txn = backend.read().unwrap();
        let rows = Table::ALL.into_iter().flat_map(|table| {
            let rows = txn.scan(table, Bound::Unbounded, 10_000).unwrap();
            rows.into_iter()
                .map(move |(key, value)| (table, key, value))
        });
        Content {
            identity: log.identity,
            hard_state: log.hard_state,
            applied: (index, term),
            unapplied: log.entries,
            rows: rows.collect(),
        }
    }
}
