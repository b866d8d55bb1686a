//! Builds the state of one moment from a base and the entries after it, in a temporary database.
use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Table, TableRow};
use quorate_core::{
    Applier, BatchPipeline, BboltEncoder, CommittedEntry, ImageError, Import, Request, Stores,
    bump_revision, import_image_through,
};
use quorate_disk::{Disk, OpenMode};
use quorate_proto::Version;
use quorate_proto::membershippb::ClusterVersionSetRequest;
use quorate_snap::ImageReader;

use crate::archive::PREFETCH_SEGMENTS_MAX;
use crate::format::base::{Metadata, snapshot_bytes, write_snapshot};
use crate::format::restored_from::{self, RestoredFrom};
use crate::{
    Archive, BaseName, Error, Fault, History, Name, Plan, SegmentName, Timeline, TimelineId,
};

/// Size in bytes from which no further segment is added to a download.
const PREFETCH_BYTES: u64 = 16 << 20;
/// Largest number of entries in one transaction.
const BATCH_ENTRIES_MAX: usize = 1_024;
const COPY_BYTES: usize = 256 << 10;

/// Options of a replay.
#[derive(Clone, Copy)]
pub struct ReplayOptions<'a> {
    /// Disk of the temporary files. They need not be durable.
    pub disk: &'a Arc<dyn Disk>,
    /// Directory for them, which the caller removes. It needs room for the database, twice.
    pub dir: &'a Path,
    /// False to go on if an entry has another digest than on its writer, and to use a suspect base if no other one serves.
    pub checks_digests: bool,
    /// Takes the progress.
    pub on_progress: &'a dyn Fn(Stage),
    /// Is called after each step, and may pause. The replay is given up if it returns false.
    pub goes_on: &'a dyn Fn() -> bool,
}

/// Progress of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// So many bytes of a base are unpacked.
    Download(u64),
    /// The base is loaded into a database.
    Load,
    /// The entries up to this revision are applied.
    Apply(i64),
    /// So many bytes of the snapshot file are written, of so many.
    Write(u64, u64),
}

/// A state that was built from the archive.
pub struct Replay {
    applier: Applier,
    /// Errors of the objects because of which another base than the best one was used.
    pub skipped: Vec<Error>,
    /// True if the base that was used is suspect.
    pub is_suspect: bool,
    /// Family and timeline of the plan.
    source: Option<(TimelineId, TimelineId)>,
    _file: TempFile,
}

/// Removes a file when it is dropped.
struct TempFile(Arc<dyn Disk>, PathBuf);

impl Replay {
    /// Builds the state of a plan.
    ///
    /// # Errors
    /// [`Error::Object`] and [`Error::Replay`] name the object that cannot be used. [`Error::Store`], [`Error::Local`],
    /// [`Error::Image`].
    pub fn run(
        archive: &Archive,
        plan: &Plan<'_>,
        options: ReplayOptions<'_>,
    ) -> Result<Self, Error> {
        let (timeline, mut skipped) = (plan.history.timeline, Vec::new());
        let load = |base| Ok((base, Self::load(archive, timeline, base, options)?));
        let revision = plan.index.is_none().then_some(plan.revision);
        let (index, mut from) = (plan.index.unwrap_or(u64::MAX), 0);
        let (base, mut replay) = loop {
            let (base, mut replay) =
                plan.open_base(from, options.checks_digests, &mut skipped, load)?;
            match replay.advance(archive, plan.history, index, revision, options) {
                // A base after the damaged segment may have the requested revision.
                Err(error @ Error::Object { .. }) => skipped.insert(0, error),
                advanced => break advanced.map(|()| (base, replay))?,
            }
            from = replay.index() + 1;
        };
        (replay.skipped, replay.is_suspect) = (skipped, plan.history.suspects.contains(&base));
        replay.source = Some((plan.family, timeline.id));
        match revision.is_none_or(|revision| revision == replay.revision()) {
            true => Ok(replay),
            false => Err(Error::NotCovered),
        }
    }

    /// Returns the state.
    pub fn stores(&self) -> &Stores {
        self.applier.stores()
    }

    /// Returns its revision.
    pub fn revision(&self) -> i64 {
        self.stores().kv.current_revision()
    }

    /// Returns the index of its last entry.
    pub fn index(&self) -> u64 {
        self.applier.applied().index
    }

    /// Sets the cluster version, and the storage version that belongs to it.
    ///
    /// # Errors
    /// The temporary database has failed.
    pub fn set_version(&mut self, version: Version) -> Result<(), quorate_core::ApplyError> {
        let request = Request::ClusterVersionSet(ClusterVersionSetRequest {
            ver: version.to_string(),
        });
        self.applier.apply_request(&request).map(drop)
    }

    /// Writes the state as etcd's snapshot file, and returns the revision of the file. With `bump`, that is so much above
    /// the given revision and the state's own, and all history is marked as compacted.
    ///
    /// # Errors
    /// [`Error::Local`], [`Error::Image`].
    pub fn write_snapshot(
        self,
        bump: Option<(i64, u64)>,
        output: &mut dyn Write,
        on_progress: &dyn Fn(Stage),
    ) -> Result<i64, Error> {
        let backend = &self.stores().backend;
        if let Some((family, timeline)) = self.source {
            let source = RestoredFrom {
                family,
                timeline,
                revision: self.revision(),
            };
            let applied = backend.applied();
            let mut txn = backend.begin_apply(applied.index, applied.term);
            txn.put(Table::Meta, restored_from::KEY, source.encode());
            txn.commit(applied.digest);
        }
        let revision = match bump {
            Some((above, bump)) => bump_revision(backend, above.max(self.revision()), bump)?,
            None => self.revision(),
        };
        let mut image = BboltEncoder::open(backend.read().map_err(ImageError::from)?)?;
        let (mut written, total) = (0, snapshot_bytes(&image));
        let mut step = |bytes| {
            written += bytes as u64;
            on_progress(Stage::Write(written, total));
            Ok(())
        };
        write_snapshot(&mut image, output, &mut step).map_err(Error::Local)?;
        Ok(revision)
    }

    /// Loads a base.
    pub(crate) fn load(
        archive: &Archive,
        timeline: Timeline,
        base: BaseName,
        options: ReplayOptions<'_>,
    ) -> Result<Self, Error> {
        let (index, path) = (base.end.position.index, timeline.path(Name::Base(base)));
        let temp_file = |suffix| {
            let path = options.dir.join(format!("{index}.{suffix}"));
            TempFile(Arc::clone(options.disk), path)
        };
        let (image_file, file) = (temp_file("snap"), temp_file("db"));
        let metadata = download(archive, timeline, base, &image_file.1, options)?;
        (options.on_progress)(Stage::Load);
        let damaged = |why: &dyn std::error::Error| Fault::Changed(why.to_string()).of(&path);
        let image = ImageReader::open(&**options.disk, &image_file.1).map_err(|e| damaged(&e))?;
        let backend = Backend::open(Arc::clone(options.disk), &file.1, Default::default());
        let backend = backend.map_err(ImageError::from)?;
        let applied = Applied {
            index,
            term: metadata.term,
            digest: metadata.digest,
        };
        let import = Import {
            applied: Some(applied),
            ..Import::default()
        };
        match import_image_through(&image, &backend, import, &mut { options }) {
            Err(_) if !(options.goes_on)() => return Err(Error::GivenUp),
            Ok(info) if info.consistent_index == index => {}
            Ok(_) => return Err(Fault::changed("its index does not match its name").of(&path)),
            Err(error @ (ImageError::Backend(_) | ImageError::Io { .. })) => {
                return Err(error.into());
            }
            Err(error) => return Err(damaged(&error)),
        }
        Ok(Self {
            applier: Applier::open(backend, metadata.settings).map_err(|e| damaged(&e))?,
            skipped: Vec::new(),
            is_suspect: false,
            source: None,
            _file: file,
        })
    }

    /// Applies the entries of a history up to `index`, but none after the one that creates `revision`.
    pub(crate) fn advance(
        &mut self,
        archive: &Archive,
        history: &History,
        index: u64,
        revision: Option<i64>,
        options: ReplayOptions<'_>,
    ) -> Result<(), Error> {
        while self.entries_left(index, revision) > 0 {
            let names = next_segments(history.segments_after(self.index()), index, revision);
            if names.is_empty() {
                break;
            }
            for (name, segment) in archive.read_segments(history.timeline, names) {
                let mut entries = segment?.entries;
                if !options.checks_digests {
                    entries.iter_mut().for_each(|entry| entry.digest = None);
                }
                let applied = self.apply(&entries, index, revision);
                applied.map_err(|source| Error::Replay {
                    name: history.timeline.path(Name::Segment(name)),
                    source,
                })?;
                options.step(Stage::Apply(self.revision()))?;
            }
        }
        Ok(())
    }

    fn apply(
        &mut self,
        mut entries: &[CommittedEntry],
        index: u64,
        revision: Option<i64>,
    ) -> Result<(), quorate_core::ApplyError> {
        loop {
            let count = self.entries_left(index, revision).min(BATCH_ENTRIES_MAX);
            match entries.split_off(..count.min(entries.len())) {
                None | Some([]) => return Ok(()),
                Some(batch) => self.applier.apply(0, batch)?,
            }
        }
    }

    /// Returns the number of entries that cannot pass the end. Each creates at most one revision.
    fn entries_left(&self, index: u64, revision: Option<i64>) -> usize {
        let left = |revision: i64| {
            revision
                .saturating_sub(self.revision())
                .max(0)
                .unsigned_abs()
        };
        let count = (revision.map_or(u64::MAX, left)).min(index.saturating_sub(self.index()));
        usize::try_from(count).unwrap_or(usize::MAX)
    }
}

impl ReplayOptions<'_> {
    fn step(&self, stage: Stage) -> Result<(), Error> {
        (self.on_progress)(stage);
        (self.goes_on)().then_some(()).ok_or(Error::GivenUp)
    }
}

impl BatchPipeline for ReplayOptions<'_> {
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        while let Some(batch) = read()? {
            write(&batch)?;
            if !(self.goes_on)() {
                let (path, source) = (self.dir.to_owned(), std::io::ErrorKind::Interrupted.into());
                return Err(ImageError::Io { path, source });
            }
        }
        Ok(())
    }
}

/// Returns the first segments, as many as are downloaded together, and none after the one that reaches the end.
fn next_segments(
    segments: &[(SegmentName, u64)],
    index: u64,
    revision: Option<i64>,
) -> Vec<SegmentName> {
    let (mut names, mut bytes) = (Vec::new(), 0_u64);
    for (name, size_bytes) in segments.iter().take(PREFETCH_SEGMENTS_MAX) {
        names.push(*name);
        bytes = bytes.saturating_add(*size_bytes);
        let has_revision = revision.is_some_and(|revision| name.end.revision >= revision);
        if bytes >= PREFETCH_BYTES || name.end.position.index >= index || has_revision {
            break;
        }
    }
    names
}

/// Unpacks a base into a file.
fn download(
    archive: &Archive,
    timeline: Timeline,
    base: BaseName,
    to: &Path,
    options: ReplayOptions<'_>,
) -> Result<Metadata, Error> {
    let path = timeline.path(Name::Base(base));
    let (metadata, mut content) = archive.open(timeline, Name::Base(base))?;
    let file = options.disk.open(to, OpenMode::Create);
    let file = file.map_err(Error::Local)?;
    let (mut buffer, mut offset) = (vec![0; COPY_BYTES], 0);
    loop {
        let count = content.read(&mut buffer);
        let count = count.map_err(|error| Error::of_read(&path, error))?;
        if count == 0 {
            let malformed = || Fault::changed("its metadata is malformed").of(&path);
            return Metadata::decode(&metadata).ok_or_else(malformed);
        }
        (file.write_all_at(&buffer[..count], offset)).map_err(Error::Local)?;
        offset += count as u64;
        options.step(Stage::Download(offset))?;
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // The caller removes the directory anyway.
        let _ = self.0.remove_file(&self.1);
    }
}
