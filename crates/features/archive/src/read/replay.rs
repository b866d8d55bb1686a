//! Builds the state of one moment from a base and the entries after it, in a temporary database.
use std::io::{Read as _, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_backend::{Applied, Backend, Table, TableRow};
use quorate_core::{
    Applier, ApplyError, BatchPipeline, BboltEncoder, CommittedEntry, ImageError, Import, Request,
    Stores, bump_revision, import_image,
};
use quorate_disk::{Disk, OpenMode};
use quorate_proto::Version;
use quorate_proto::membershippb::ClusterVersionSetRequest;
use quorate_snap::ImageReader;

use super::search::{Edge, Moment, Route, Start};
use crate::format::base::{Metadata, snapshot_bytes, write_snapshot};
use crate::format::restored_from::{self, RestoredFrom};
use crate::{Archive, Error, Fault, Name, Plan, TimelineId};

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
    pub(super) applier: Applier,
    /// Errors of the objects in place of which others were used.
    pub skipped: Vec<Error>,
    pub(crate) base: Start,
    /// Family and timeline of the plan.
    source: Option<(TimelineId, TimelineId)>,
    _file: TempFile,
}

/// Removes a file when it is dropped.
struct TempFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Replay {
    /// Builds the state of a plan: loads a base and applies the entries after it. If an object is damaged, it tries
    /// another route to the same moment, and records the error in `skipped`.
    ///
    /// # Errors
    /// [`Error::Object`] and [`Error::Replay`] name the object that cannot be used. [`Error::Store`], [`Error::Local`],
    /// [`Error::Image`].
    pub fn run(
        archive: &Archive,
        plan: &Plan<'_>,
        options: ReplayOptions<'_>,
    ) -> Result<Self, Error> {
        let moment = plan.goal.moment;
        let mut unfinished = None;
        let follow = |route: &Route| Self::follow(archive, &mut unfinished, route, moment, options);
        let (mut replay, skipped) = plan.search(archive, options.checks_digests, follow)?;
        replay.skipped = skipped;
        replay.source = Some((plan.family, plan.chain.timeline.id));
        match moment {
            Moment::Revision(revision) if revision != replay.revision() => Err(Error::NotCovered),
            _ => Ok(replay),
        }
    }

    /// Returns true if the base that was used is suspect.
    pub fn is_suspect(&self) -> bool {
        self.base.is_suspect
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
    pub fn set_version(&mut self, version: Version) -> Result<(), ApplyError> {
        let request = Request::ClusterVersionSet(ClusterVersionSetRequest {
            ver: version.to_string(),
        });
        self.applier.apply_request(&request).map(drop)
    }

    /// Writes the state as etcd's snapshot file, and returns the revision of the file.
    ///
    /// `bump` is a revision and an amount. With it, the file's revision is the higher of that revision and the state's own, plus the
    /// amount, and all history is marked as compacted.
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
        // Record the source in the snapshot, so that the restored cluster can note which timeline it descends from.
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
            Some((floor, amount)) => bump_revision(backend, floor.max(self.revision()), amount)?,
            None => self.revision(),
        };
        let mut image = BboltEncoder::open(backend.read().map_err(ImageError::from)?)?;
        let mut written = 0;
        let total = snapshot_bytes(&image);
        let mut step = |bytes| {
            written += bytes as u64;
            on_progress(Stage::Write(written, total));
            Ok(())
        };
        write_snapshot(&mut image, output, &mut step).map_err(Error::Local)?;
        Ok(revision)
    }

    /// Builds the state at `moment` along a route. It continues from the state in `unfinished` if that has the same
    /// base, and loads the base otherwise. If a segment is damaged, it leaves the state so far in `unfinished` for the
    /// next route.
    pub(crate) fn follow(
        archive: &Archive,
        unfinished: &mut Option<Self>,
        route: &Route,
        moment: Moment,
        options: ReplayOptions<'_>,
    ) -> Result<Self, Error> {
        let mut replay = match unfinished.take().filter(|kept| kept.base == route.base) {
            Some(kept) => kept,
            None => Self::load(archive, route.base, options)?,
        };
        match replay.advance(archive, route, moment, options) {
            Err(error @ Error::Object { .. }) => {
                *unfinished = Some(replay);
                Err(error)
            }
            advanced => advanced.map(|()| replay),
        }
    }

    /// Downloads a base, and imports it into a temporary database.
    pub(crate) fn load(
        archive: &Archive,
        base: Start,
        options: ReplayOptions<'_>,
    ) -> Result<Self, Error> {
        let index = base.name.end.position.index;
        let path = base.path();
        let temp_file = |suffix| TempFile {
            disk: Arc::clone(options.disk),
            path: options
                .dir
                .join(format!("{}.{suffix}", Name::Base(base.name))),
        };
        let image_file = temp_file("snap");
        let database_file = temp_file("db");
        let metadata = download(archive, base, &image_file.path, options)?;
        (options.on_progress)(Stage::Load);
        let damaged = |why: &dyn std::error::Error| Fault::Changed(why.to_string()).of(&path);
        let image =
            ImageReader::open(&**options.disk, &image_file.path).map_err(|e| damaged(&e))?;
        let backend = Backend::open(
            Arc::clone(options.disk),
            &database_file.path,
            Default::default(),
        );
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
        // `ReplayOptions` implements `BatchPipeline`, and interrupts the import when `goes_on` returns false.
        let mut pipeline = options;
        match import_image(&image, &backend, import, &mut pipeline) {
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
            base,
            source: None,
            _file: database_file,
        })
    }

    /// Applies the entries of a route that this state does not have yet, up to `moment`.
    fn advance(
        &mut self,
        archive: &Archive,
        route: &Route,
        moment: Moment,
        options: ReplayOptions<'_>,
    ) -> Result<(), Error> {
        let is_applied = |edge: &Edge| edge.run.span.end.position.index <= self.index();
        let applied_count = route.segments.partition_point(is_applied);
        for (edge, segment) in archive.stream_segments(&route.segments[applied_count..]) {
            let mut entries = segment?.entries;
            entries.retain(|committed| committed.entry.index > self.index());
            // The applier compares a digest only if the entry has one.
            if !options.checks_digests {
                entries.iter_mut().for_each(|entry| entry.digest = None);
            }
            let applied = self.apply(&entries, moment);
            applied.map_err(|source| Error::Replay {
                name: edge.path(),
                source,
            })?;
            options.step(Stage::Apply(self.revision()))?;
            if self.entries_left(moment) == 0 {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Applies entries in batches, until they run out or the moment is reached.
    fn apply(&mut self, mut entries: &[CommittedEntry], moment: Moment) -> Result<(), ApplyError> {
        loop {
            let count = self
                .entries_left(moment)
                .min(BATCH_ENTRIES_MAX)
                .min(entries.len());
            if count == 0 {
                return Ok(());
            }
            let (batch, remaining) = entries.split_at(count);
            // The time 0 only dates login tokens, which are not stored.
            self.applier.apply(0, batch)?;
            entries = remaining;
        }
    }

    /// Returns how many more entries can be applied without passing a moment. An entry creates at most one revision.
    fn entries_left(&self, moment: Moment) -> usize {
        let count = match moment {
            Moment::Index(index) => index.saturating_sub(self.index()),
            Moment::Revision(last) => last.saturating_sub(self.revision()).max(0).unsigned_abs(),
        };
        usize::try_from(count).unwrap_or(usize::MAX)
    }
}

impl ReplayOptions<'_> {
    pub(super) fn step(&self, stage: Stage) -> Result<(), Error> {
        (self.on_progress)(stage);
        (self.goes_on)().then_some(()).ok_or(Error::GivenUp)
    }
}

impl BatchPipeline for ReplayOptions<'_> {
    /// Passes each batch of rows from `read` to `write`, and fails with `Interrupted` once `goes_on` returns false.
    fn carry(
        &mut self,
        read: &mut (dyn FnMut() -> Result<Option<Vec<TableRow>>, ImageError> + Send),
        write: &mut dyn FnMut(&[TableRow]) -> Result<(), ImageError>,
    ) -> Result<(), ImageError> {
        while let Some(batch) = read()? {
            write(&batch)?;
            if !(self.goes_on)() {
                let path = self.dir.to_owned();
                let source = std::io::ErrorKind::Interrupted.into();
                return Err(ImageError::Io { path, source });
            }
        }
        Ok(())
    }
}

/// Unpacks a base into the file `to`, reporting its progress. Returns the metadata of the base.
fn download(
    archive: &Archive,
    base: Start,
    to: &Path,
    options: ReplayOptions<'_>,
) -> Result<Metadata, Error> {
    let path = base.path();
    let (metadata, mut content) = archive.open(base.timeline, Name::Base(base.name))?;
    let file = options.disk.open(to, OpenMode::Create);
    let file = file.map_err(Error::Local)?;
    let mut buffer = vec![0; COPY_BYTES];
    let mut offset = 0;
    loop {
        let count = content.read(&mut buffer);
        let count = count.map_err(|error| Error::of_read(&path, error))?;
        if count == 0 {
            let malformed = || Fault::changed("its metadata is malformed").of(&path);
            return Metadata::decode(&metadata).ok_or_else(malformed);
        }
        file.write_all_at(&buffer[..count], offset)
            .map_err(Error::Local)?;
        offset += count as u64;
        options.step(Stage::Download(offset))?;
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // The caller removes the directory anyway.
        let _ = self.disk.remove_file(&self.path);
    }
}
