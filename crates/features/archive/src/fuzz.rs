//! A fuzz target as a plain function of a seed, and the writers that the target on bytes needs.
use std::sync::Arc;

use bytes::Bytes;
use quorate_core::{CommittedEntry, DatedMark, TimeMark};
use quorate_random::SplitMix64;
use quorate_wal::Entry;

use crate::format::segment::SegmentBuilder;
use crate::{
    Archive, Catalog, Chain, Checkpoint, Keys, MemoryStore, Name, Scope, Target, Timeline,
    TimelineId,
};

/// Tests the readers of names, envelopes and segments. A segment must come back, a damaged object must be refused, and neither
/// damaged content in a sound envelope nor any name may cause a panic.
///
/// # Panics
/// Panics if one of these does not hold.
pub fn fuzz_archive(seed: u64) {
    let mut random = SplitMix64::new(seed);
    let store = Arc::new(MemoryStore::new(seed));
    let keys = Keys::parse(&[b'1'; 64]).ok().filter(|_| random.one_in(2));
    let archive = Archive::new(store.clone(), keys);
    let timeline = Timeline {
        cluster_id: 1,
        id: TimelineId(2),
    };
    let (builder, entries) = draw_segment(&mut random);
    let name = builder.name(archive.is_encrypted());
    let path = timeline.path(Name::Segment(name));
    let read = || archive.read_segment(timeline, name);
    archive
        .put(&path, builder.metadata(), builder.content())
        .expect("in memory");
    assert!(
        read().is_ok_and(|found| found.entries == entries),
        "seed {seed}"
    );

    let object = store.objects()[&path].clone();
    let damaged = damage(&mut random, &object);
    store.objects().insert(path.clone(), damaged.into());
    assert!(read().is_err(), "seed {seed}: damage is not noticed");

    let content = damage(&mut random, builder.content());
    archive
        .put(&path, &random.bytes(40), &content)
        .expect("in memory");
    drop(read());

    for _ in 0..random.below(30) {
        let id = TimelineId(1 + random.below(3));
        let path = format!(
            "{}/{}",
            Timeline { id, ..timeline }.dir(),
            draw_name(&mut random)
        );
        store.objects().insert(path, object.clone());
    }
    let catalog = Catalog::load(&archive).expect("in memory");
    catalog.timelines.iter().for_each(|t| drop(t.missing()));
    let revision = random.below(6).cast_signed();
    for target in [
        Target::Latest,
        Target::Revision(revision),
        Target::Time(random.below(6)),
    ] {
        drop(catalog.plan(&archive, target, Scope::default()));
    }
}

/// Stores any content in a sound envelope.
///
/// # Panics
/// The store fails.
pub fn put_content(archive: &Archive, path: &str, metadata: &[u8], content: &[u8]) {
    archive.put(path, metadata, content).expect("in memory");
}

/// Stores entries, each a type with any data, as a segment after the end of the last chain.
///
/// # Panics
/// The store fails.
pub fn append_segment(archive: &Archive, entries: Vec<(u8, Bytes)>) {
    let catalog = Catalog::load(archive).expect("in memory");
    let chains = catalog.timelines.iter().flat_map(|t| &t.chains);
    let has_room = |chain: &&Chain| chain.end().position.index < 1 << 62;
    let Some(chain) = chains
        .last()
        .filter(has_room)
        .filter(|_| !entries.is_empty())
    else {
        return;
    };
    let mut builder = SegmentBuilder::after(chain.end());
    for (kind, data) in entries {
        let entry = Entry {
            term: 9,
            index: builder.end().position.index + 1,
            kind,
            data,
        };
        builder.push(&CommittedEntry {
            entry,
            digest: None,
        });
    }
    let name = Name::Segment(builder.name(archive.is_encrypted()));
    put_content(archive, &chain.timeline.path(name), &[], builder.content());
}

fn draw_segment(random: &mut SplitMix64) -> (SegmentBuilder, Vec<CommittedEntry>) {
    let mut builder = SegmentBuilder::after(Checkpoint::default());
    let mut entries = Vec::new();
    for index in 1..=1 + random.below(8) {
        let entry = Entry {
            term: random.next_u64(),
            index,
            kind: random.byte() % 3,
            data: random.bytes(40).into(),
        };
        let digest = Some(random.below(3)).filter(|digest| *digest > 0);
        entries.push(CommittedEntry { entry, digest });
        builder.push(&entries[entries.len() - 1]);
        if random.one_in(2) {
            let mark = TimeMark {
                index,
                revision: index.cast_signed(),
                time_ms: random.below(9),
            };
            let late_since_ms = Some(random.below(9)).filter(|_| random.one_in(4));
            builder.mark(DatedMark {
                mark,
                late_since_ms,
            });
        }
    }
    (builder, entries)
}

/// Returns a name with small or extreme numbers, so that some objects fit together.
fn draw_name(random: &mut SplitMix64) -> String {
    let mut number = || *random.pick(&[0, 0, 1, 1, 2, 3, 4, 5, u64::MAX >> 1, u64::MAX]);
    let [index, anchor, revision, time, a, b] = [(); 6].map(|()| number());
    let end = format!(
        "{index:016x}-{:016x}-{anchor:x}-{revision:x}-{time:x}",
        number() % 2
    );
    match number() {
        0 | 1 => format!("log/{a:016x}-{:016x}-{end}.zst", b % 2),
        2 => format!("bases/{index:016x}.oldest"),
        3 => format!("bases/{index:016x}-{a:016x}-{b:x}-{revision:x}-{time:x}.descent"),
        4 => format!("bases/{index:016x}-{time:x}.suspect"),
        _ => format!("bases/{end}-{a:x}-{b:x}.db.zst"),
    }
}

/// Returns other bytes: with a flipped bit, cut off, or longer.
fn damage(random: &mut SplitMix64, bytes: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let at = random.index(bytes.len());
    match random.below(4) {
        0 => bytes.truncate(at),
        1 => bytes.insert(at + 1, random.byte()),
        _ => bytes[at] ^= 1 << random.below(8),
    }
    bytes
}

#[cfg(test)]
#[test]
fn readers_survive_some_seeds() {
    (0..300).for_each(fuzz_archive);
}
