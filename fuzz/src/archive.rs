//! The archive. The first part of the input is a key file, or empty. The first byte of each other part says what it is:
//!
//! | byte | rest of the part |
//! |---|---|
//! | `O` | the length of a name, the name, and the object |
//! | `C` | the length of a name, the name, the length of the metadata, the metadata, and the content. It gets its envelope |
//! | `E` | the type and the data of an entry. These entries become a segment after the newest moment |

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_archive::fuzz::{append_segment, put_content};
use quorate_archive::{
    Archive, Catalog, Keys, MemoryStore, Replay, ReplayOptions, Scope, Target, verify,
};
use quorate_disk::Disk;

use crate::input::{disk_with, parts, short_field};

/// Plans each kind of moment, restores the newest one, and verifies all timelines.
pub(crate) fn check(input: &[u8]) -> Option<()> {
    let archive = archive_of(&parts(input))?;
    let catalog = Catalog::load(&archive).expect("the store has no faults");
    let disk: Arc<dyn Disk> = disk_with(&["/replay", "/verify"]);
    let options = |dir| ReplayOptions {
        disk: &disk,
        dir: Path::new(dir),
        checks_digests: true,
        on_progress: &|_| {},
        goes_on: &|| true,
    };
    for timeline in &catalog.timelines {
        drop(verify(&archive, timeline, options("/verify")));
        for end in timeline.chains.iter().map(|chain| chain.end()) {
            let revision = Target::Revision(end.revision.saturating_sub(1));
            for target in [revision, Target::Time(end.time_ms.saturating_sub(1))] {
                drop(catalog.plan(&archive, target, Scope::default()));
            }
        }
    }
    let plan = catalog.plan(&archive, Target::Latest, Scope::default());
    let replay = Replay::run(&archive, &plan.ok()?, options("/replay")).ok()?;
    let written = replay.write_snapshot(Some((1, 1_000)), &mut std::io::sink(), &|_| {});
    written.ok().map(drop)
}

fn archive_of(parts: &[&[u8]]) -> Option<Archive> {
    let store = Arc::new(MemoryStore::new(0));
    let archive = Archive::new(store.clone(), Keys::parse(parts[0]).ok());
    let mut entries = Vec::new();
    for part in &parts[1..] {
        if let [b'E', kind, data @ ..] = part {
            entries.push((*kind, Bytes::copy_from_slice(data)));
            continue;
        }
        let (kind, rest) = part.split_first()?;
        let (name, rest) = short_field(rest)?;
        let name = str::from_utf8(name).ok()?;
        if *kind == b'C' {
            let (metadata, content) = short_field(rest)?;
            put_content(&archive, name, metadata, content);
        } else {
            store
                .objects()
                .insert(name.to_owned(), rest.to_vec().into());
        }
    }
    append_segment(&archive, entries);
    Some(archive)
}
