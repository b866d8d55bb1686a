use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::{Backend, Options};
use quorate_disk::{Disk, Fault, SimDisk};

use super::tests::{all_rows, new_disk, sample};
use super::*;

const DIR: &str = "/data";

fn encode_rows(backend: &Backend) -> Vec<u8> {
    let mut state = Vec::new();
    let mut stream = RowEncoder::new(backend.read().unwrap());
    stream.read_to_end(&mut state).unwrap();
    state
}

/// Decodes a row snapshot in chunks and loads it into a database.
fn receive(disk: &Arc<dyn Disk>, state: &[u8], piece_bytes: usize) -> Result<PathBuf, ImageError> {
    let mut reader = RowDecoder::default();
    let filling = BulkLoad::begin(disk, Path::new(DIR), 1, Options::default())?;
    for piece in state.chunks(piece_bytes) {
        reader.push(piece);
        while let Some(rows) = reader.next_batch()? {
            filling.append(&rows)?;
        }
    }
    let (rows, state) = reader.finish()?;
    filling.append(&rows)?;
    filling.persist(state)
}

fn names(disk: &Arc<dyn Disk>) -> Vec<String> {
    let names = disk.read_dir(Path::new(DIR)).unwrap();
    let mut names: Vec<_> = names
        .iter()
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    names.sort();
    names
}

fn decode_error(state: &[u8]) -> String {
    let mut reader = RowDecoder::default();
    reader.push(state);
    let mut batches = std::iter::from_fn(|| reader.next_batch().transpose());
    let read = batches.try_for_each(|rows| rows.map(drop));
    read.and_then(|()| reader.finish().map(drop))
        .unwrap_err()
        .to_string()
}

#[test]
fn row_snapshot_in_chunks_of_any_size_restores_equal_backend() {
    let disk = new_disk();
    let backend = sample(&disk);
    let expected = all_rows(&backend);
    let state = encode_rows(&backend);
    assert!(RowDecoder::is_row_format(&state));
    let index = backend.applied().index;
    for piece_bytes in [1, 7, 4_096, state.len()] {
        let path = receive(&disk, &state, piece_bytes).unwrap();
        assert_eq!(path, Path::new(DIR).join(rows_file(index)));
        assert_eq!(names(&disk), [rows_file(index).as_str(), "db"]);
        let installed = install_rows(&disk, Path::new(DIR), index, Options::default());
        let installed = installed.unwrap().unwrap();
        assert_eq!(installed.durable(), backend.applied());
        let found = all_rows(&installed);
        assert_eq!(found.len(), expected.len());
        assert!(found == expected);
        assert_eq!(names(&disk), ["db", BACKEND_FILE]);
        drop(installed);
        disk.remove_file(&Path::new(DIR).join(BACKEND_FILE))
            .unwrap();
    }
    let none = install_rows(&disk, Path::new(DIR), index, Options::default());
    assert!(none.unwrap().is_none());
}

#[test]
fn truncated_row_snapshot_is_rejected_and_leaves_no_file() {
    let disk = new_disk();
    let state = encode_rows(&sample(&disk));
    let cuts = (0..200)
        .chain((200..state.len()).step_by(9_973))
        .chain(state.len() - 20..state.len());
    for cut in test_size::sample(13, cuts) {
        let refused = receive(&disk, &state[..cut], 1 << 16).unwrap_err();
        let text = refused.to_string();
        assert!(
            text.contains("received state is cut short"),
            "{cut}: {text}"
        );
        assert_eq!(names(&disk), ["db"]);
    }
    let more = [&state[..], b"x"].concat();
    assert!(decode_error(&more).contains("longer than declared"));
}

#[test]
fn failed_write_of_row_snapshot_leaves_no_file() {
    let source = new_disk();
    let backend = sample(&source);
    let state = encode_rows(&backend);
    let index = backend.applied().index;
    for fault in [Fault::Fail, Fault::NoSpace] {
        let mut failed = 0;
        for at in test_size::sample(7, (0..40).chain((40..).step_by(37))) {
            let sim = SimDisk::new(3);
            sim.create_dir_all(Path::new(DIR)).unwrap();
            sim.inject(sim.operations() + at, fault);
            let disk: Arc<dyn Disk> = Arc::new(sim.clone());
            let received = receive(&disk, &state, 1 << 16);
            let is_over = sim.operations() < at;
            sim.clear_faults();
            match received {
                Ok(_) => assert_eq!(names(&disk), [rows_file(index)]),
                Err(_) => {
                    failed += 1;
                    assert!(names(&disk).is_empty(), "{fault:?} at {at}");
                }
            }
            if is_over {
                break;
            }
        }
        assert!(failed > test_size::pick(1, 10), "{fault:?}: {failed}");
    }
}

#[test]
fn changed_byte_in_row_snapshot_causes_no_panic() {
    let disk = new_disk();
    let state = encode_rows(&sample(&disk));
    let mut refused = 0;
    for at in test_size::sample(25, (0..2_000).chain((2_000..state.len()).step_by(4_999))) {
        let mut bad = state.clone();
        bad[at] ^= 0x81;
        let mut reader = RowDecoder::default();
        reader.push(&bad);
        let mut batches = Vec::new();
        let read = loop {
            match reader.next_batch() {
                Ok(Some(rows)) => batches.push(rows),
                Ok(None) => break reader.finish(),
                Err(why) => break Err(why),
            }
        };
        refused += usize::from(read.is_err());
        if at % 100 == 0 {
            // The database must accept all rows that the decoder returns.
            let filling = BulkLoad::begin(&disk, Path::new(DIR), 1, Options::default()).unwrap();
            for rows in batches
                .iter()
                .chain(read.as_ref().ok().map(|(rows, _)| rows))
            {
                filling.append(rows).unwrap();
            }
        }
    }
    assert!(refused > test_size::pick(2, 100), "{refused}");
}

#[test]
fn malformed_row_snapshots_are_rejected() {
    let table = |name: &str| {
        let bytes = u8::try_from(name.len()).unwrap();
        [&[1, bytes][..], name.as_bytes()].concat()
    };
    let row = |key: &[u8]| {
        let bytes = u32::try_from(key.len()).unwrap().to_le_bytes();
        [&[2], &bytes[..], &[1, 0, 0, 0], key, b"v"].concat()
    };
    let of = |records: &[Vec<u8>]| [b"QUORROW\x01", &records.concat()[..]].concat();
    let end = |rows: u64| [&[3][..], &rows.to_le_bytes()].concat();
    for (records, why) in [
        (vec![row(b"a")], "a row has no table"),
        (vec![table("auth"), table("auth")], "tables are out of"),
        (vec![table("auth"), table("alarm")], "tables are out of"),
        (vec![table("authx")], "unknown bucket"),
        (vec![table("auth"), row(b"b"), row(b"a")], "keys are out"),
        (vec![table("auth"), row(b"b"), row(b"b")], "keys are out"),
        (vec![table("auth"), row(b"")], "row is too large"),
        (vec![table("auth"), row(&[1; 40_000])], "row is too large"),
        (vec![table("key"), row(b"a")], "not a revision"),
        (vec![table("auth"), row(b"a"), end(2)], "missing rows"),
        (vec![table("auth"), row(b"a"), end(1)], "Raft index or term"),
        (vec![vec![9]], "unknown record type"),
    ] {
        let text = decode_error(&of(&records));
        assert!(text.contains(why), "{text} instead of {why}");
    }
    assert!(decode_error(b"QUORROW\x02").contains("in an unknown format"));
    assert!(
        RowDecoder::is_row_format(b"QUORROW\x02"),
        "refused, not stored as an image"
    );
    assert!(!RowDecoder::is_row_format(&[0; 8]));
}

#[test]
fn received_database_is_not_overwritten_by_same_snapshot() {
    let disk = new_disk();
    let backend = sample(&disk);
    let state = encode_rows(&backend);
    let path = receive(&disk, &state, 1 << 16).unwrap();
    let kept = Backend::open(Arc::clone(&disk), &path, Options::default()).unwrap();
    let refused = receive(&disk, &state, 1 << 16).unwrap_err();
    assert!(
        matches!(&refused, ImageError::Io { source, .. } if source.kind() == std::io::ErrorKind::AlreadyExists),
        "{refused}"
    );
    assert_eq!(names(&disk).len(), 2);
    assert_eq!(kept.durable(), backend.applied());
}
