//! Access to the objects of an archive: a store, and the keys if it is encrypted.
use std::io::{self, Read, Write};
use std::sync::Arc;

use bytes::Bytes;

use crate::format::base::{Metadata, STEP_BYTES};
use crate::format::encryption::{Decryptor, Encryptor, SALT_BYTES, read_header};
use crate::format::envelope;
use crate::format::segment::{CONTENT_BYTES_MAX, Segment};
use crate::read::search::Edge;
use crate::{
    BaseName, Error, Fault, Keys, Name, Note, Run, SegmentName, Store, StoreError, Timeline,
    TimelineId, Upload,
};

/// Largest number of segments that are downloaded together.
pub(crate) const PREFETCH_SEGMENTS_MAX: usize = 32;
/// Largest number of segments that one check reads.
const CHECKED_SEGMENTS_MAX: usize = 1_000;
/// Size in bytes from which no further segment is added to a download or a check.
const READ_BYTES: u64 = 16 << 20;

/// An archive in a store. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    store: Arc<dyn Store>,
    keys: Option<Arc<Keys>>,
    sizes: ListingSizes,
}

/// The sizes that bound the memory of a listing.
#[derive(Clone, Copy, Debug)]
pub struct ListingSizes {
    /// Largest number of names in a page. A directory is read once for each page.
    pub page_names: usize,
    /// Largest number of segments in a [`Run`].
    pub run_segments: usize,
}

impl Default for ListingSizes {
    fn default() -> Self {
        Self {
            page_names: 65_536,
            run_segments: 10_000,
        }
    }
}

/// Metadata of an object, and the reader of its content.
type Opened<'a> = (Vec<u8>, Box<dyn Read + 'a>);

/// An upload that counts its bytes.
struct CountedUpload<'a> {
    inner: Box<dyn Upload + 'a>,
    written_bytes: u64,
}

impl Write for CountedUpload<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.written_bytes += count as u64;
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl Archive {
    /// Creates the handle. With keys, it writes and reads only encrypted objects.
    pub fn new(store: Arc<dyn Store>, keys: Option<Keys>) -> Self {
        Self {
            store,
            keys: keys.map(Arc::new),
            sizes: ListingSizes::default(),
        }
    }

    /// Returns the handle with other sizes.
    #[must_use]
    pub fn with_sizes(self, sizes: ListingSizes) -> Self {
        Self { sizes, ..self }
    }

    pub(crate) fn sizes(&self) -> ListingSizes {
        self.sizes
    }

    /// Returns the timelines of all clusters, in order.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn timelines(&self) -> Result<Vec<Timeline>, Error> {
        let mut timelines = Vec::new();
        // The id of a cluster is written as that of a timeline is.
        for TimelineId(cluster_id) in self.ids_in("")? {
            timelines.extend(self.timelines_of(cluster_id)?);
        }
        Ok(timelines)
    }

    /// Deletes a timeline, its segments first. Returns the number of its objects.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn delete_timeline(&self, timeline: Timeline) -> Result<usize, Error> {
        let segments = self.delete_segments(timeline, u64::MAX)?;
        let names = self.list(timeline, "bases", "")?;
        self.delete(timeline, names.iter().map(|(name, _)| *name))?;
        Ok(segments + names.len())
    }

    /// Returns the ids of its keys, in the order of the key file.
    pub fn key_ids(&self) -> Vec<u64> {
        self.keys.as_deref().map(Keys::ids).unwrap_or_default()
    }

    /// Returns the id of the key with which an object is encrypted, or `None` if it is not encrypted. The id is read
    /// from the plaintext header, so the key itself is not needed.
    ///
    /// # Errors
    /// [`Error::Store`], [`Error::Object`].
    pub fn key_of(&self, timeline: Timeline, name: Name) -> Result<Option<u64>, Error> {
        let path = timeline.path(name);
        if !name.is_encrypted() {
            return Ok(None);
        }
        let failed = |error| Error::of_read(&path, error);
        let mut object = self
            .store
            .open(&path)
            .map_err(io::Error::from)
            .map_err(failed)?;
        let (_, key_id) = read_header(&mut object).map_err(failed)?;
        Ok(Some(key_id))
    }

    /// Returns the timelines of one cluster, the oldest first.
    pub(crate) fn timelines_of(&self, cluster_id: u64) -> Result<Vec<Timeline>, Error> {
        let ids = self.ids_in(&format!("{cluster_id:016x}"))?.into_iter();
        Ok(ids.map(|id| Timeline { cluster_id, id }).collect())
    }

    /// Returns the name and the size in bytes of each object in `dir` of a timeline whose name sorts after `after`.
    /// Leaves out names that cannot be parsed, or that belong in the other directory.
    pub(crate) fn list(
        &self,
        timeline: Timeline,
        dir: &str,
        after: &str,
    ) -> Result<Vec<(Name, u64)>, Error> {
        let mut names = Vec::new();
        // The directory `log` has the segments, and `bases` has all other objects.
        let expects_segments = dir == "log";
        let mut visit = |text: &str, size_bytes| {
            let Some(name) = Name::parse(text) else {
                return;
            };
            let is_segment = matches!(name, Name::Segment(_));
            if is_segment == expects_segments {
                names.push((name, size_bytes));
            }
        };
        let dir = format!("{}/{dir}", timeline.dir());
        self.store.list(&dir, after, &mut visit)?;
        Ok(names)
    }

    /// Lists the segments of a timeline that begin after the entry at `index`, in order. The caller expects to read so many.
    pub(crate) fn segments(
        &self,
        timeline: Timeline,
        index: u64,
        expected: usize,
    ) -> impl Iterator<Item = Result<Run, Error>> {
        let dir = format!("{}/log", timeline.dir());
        // Segment names begin with their first index.
        let mut after = Some(format!("{:016x}", index.saturating_add(1)));
        let mut count = expected.min(self.sizes.page_names);
        let mut objects = Vec::<(String, u64)>::new().into_iter();
        std::iter::from_fn(move || {
            loop {
                for (text, size_bytes) in objects.by_ref() {
                    if let Some(Name::Segment(name)) = Name::parse(&text) {
                        return Some(Ok(Run::of(name, size_bytes)));
                    }
                }
                let page = match self.store.page(&dir, &after.take()?, count) {
                    Ok(page) => page,
                    Err(error) => return Some(Err(error.into())),
                };
                objects = page.objects.into_iter();
                after = page.next_after;
                count = count.saturating_mul(2).min(self.sizes.page_names);
            }
        })
    }

    /// Deletes the segments of a timeline that end at or before `index`, a run's worth at a time. Returns their number.
    pub(crate) fn delete_segments(&self, timeline: Timeline, index: u64) -> Result<usize, Error> {
        let mut count = 0;
        let mut batch = Vec::new();
        for listed in self.segments(timeline, 0, usize::MAX) {
            let name = listed?.span;
            if name.from.index >= index {
                break;
            }
            if name.end.position.index <= index {
                batch.push(Name::Segment(name));
                count += 1;
            }
            if batch.len() >= self.sizes.run_segments {
                self.delete(timeline, batch.drain(..))?;
            }
        }
        self.delete(timeline, batch.into_iter())?;
        Ok(count)
    }

    /// Deletes objects of a timeline. Sends no request if there are no `names`.
    pub(crate) fn delete(
        &self,
        timeline: Timeline,
        names: impl Iterator<Item = Name>,
    ) -> Result<(), Error> {
        let paths: Vec<_> = names.map(|name| timeline.path(name)).collect();
        match paths.is_empty() {
            true => Ok(()),
            false => Ok(self.store.delete(&paths)?),
        }
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.keys.is_some()
    }

    pub(crate) fn random(&self) -> Result<u64, Error> {
        let mut bytes = [0; 8];
        self.store.fill_random(&mut bytes)?;
        Ok(u64::from_le_bytes(bytes))
    }

    /// Writes an object with `size_bytes` of content, which comes from `fill`. The content is compressed, wrapped in
    /// an envelope with `metadata`, and encrypted if the archive has keys. Returns the stored size in bytes.
    pub(crate) fn write(
        &self,
        path: &str,
        metadata: &[u8],
        size_bytes: u64,
        fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
    ) -> Result<u64, StoreError> {
        let mut upload = CountedUpload {
            inner: self.store.create(path, size_bytes)?,
            written_bytes: 0,
        };
        match &self.keys {
            None => envelope::write(&mut upload, path, metadata, size_bytes, fill)?,
            Some(keys) => {
                let mut salt = [0; SALT_BYTES];
                self.store.fill_random(&mut salt)?;
                let mut encryptor = Encryptor::new(&mut upload, keys, path, &salt)?;
                envelope::write(&mut encryptor, path, metadata, size_bytes, fill)?;
                encryptor.finish()?;
            }
        }
        upload.inner.finish()?;
        Ok(upload.written_bytes)
    }

    /// Writes a small object, and returns its size.
    pub(crate) fn put(
        &self,
        path: &str,
        metadata: &[u8],
        content: &[u8],
    ) -> Result<u64, StoreError> {
        let mut fill = |output: &mut dyn Write| output.write_all(content);
        self.write(path, metadata, content.len() as u64, &mut fill)
    }

    pub(crate) fn put_note(&self, timeline: Timeline, note: Note) -> Result<(), StoreError> {
        let upload = self.store.create(&timeline.path(Name::Note(note)), 0)?;
        upload.finish()
    }

    /// Reads the metadata of a base, and nothing after it.
    pub(crate) fn metadata(&self, timeline: Timeline, base: BaseName) -> Result<Metadata, Error> {
        let (metadata, _) = self.open(timeline, Name::Base(base))?;
        let path = timeline.path(Name::Base(base));
        Metadata::decode(&metadata)
            .ok_or_else(|| Fault::changed("its metadata is malformed").of(&path))
    }

    /// Opens an object. Errors of the reader are for [`Error::of_read`].
    pub(crate) fn open(&self, timeline: Timeline, name: Name) -> Result<Opened<'_>, Error> {
        let path = timeline.path(name);
        let open = || self.unwrap(self.store.open(&path)?, &path, name.is_encrypted());
        open().map_err(|error| Error::of_read(&path, error))
    }

    /// Reads a whole object, and checks its envelope.
    pub(crate) fn check(&self, timeline: Timeline, name: Name) -> Result<(), Error> {
        self.check_in_steps(timeline, name, &mut || true)
    }

    /// Reads a whole object and checks its envelope, in steps of `STEP_BYTES`. The reader verifies the checksum when it
    /// reaches the end, so the content is discarded. Calls `pause` after each step, and gives up if it returns false.
    pub(crate) fn check_in_steps(
        &self,
        timeline: Timeline,
        name: Name,
        pause: &mut dyn FnMut() -> bool,
    ) -> Result<(), Error> {
        let (_, mut content) = self.open(timeline, name)?;
        let failed = |error| Error::of_read(&timeline.path(name), error);
        loop {
            let mut step = content.by_ref().take(STEP_BYTES as u64);
            let read_bytes = io::copy(&mut step, &mut io::sink()).map_err(failed)?;
            if read_bytes == 0 {
                return Ok(());
            }
            if !pause() {
                return Err(Error::GivenUp);
            }
        }
    }

    /// Reads and checks segments in the given order, up to the limits for one check. Returns the segments that it has read.
    pub(crate) fn check_segments<'a>(
        &self,
        segments: impl Iterator<Item = &'a Edge>,
    ) -> Result<Vec<Edge>, Error> {
        let chosen = first_segments(segments.take(CHECKED_SEGMENTS_MAX));
        for batch in chosen.chunks(PREFETCH_SEGMENTS_MAX) {
            for segment in self.read_segments(batch) {
                segment?;
            }
        }
        Ok(chosen)
    }

    /// Downloads segments together, and decodes each when the iterator reaches it.
    pub(crate) fn read_segments(
        &self,
        segments: &[Edge],
    ) -> impl Iterator<Item = Result<Segment, Error>> {
        let paths = Vec::from_iter(segments.iter().map(Edge::path));
        let objects = self.store.read_all(&paths).into_iter().zip(paths);
        objects.zip(segments).map(|((bytes, path), edge)| {
            let segment = self.decode_segment(bytes, &path, &edge.run.span);
            segment.map_err(|error| Error::of_read(&path, error))
        })
    }

    /// Reads any number of segments in order. It downloads some together when the iterator reaches the first of them.
    pub(crate) fn stream_segments<'a>(
        &'a self,
        mut remaining: &'a [Edge],
    ) -> impl Iterator<Item = (&'a Edge, Result<Segment, Error>)> {
        let batches = std::iter::from_fn(move || {
            let count = first_segments(remaining.iter().take(PREFETCH_SEGMENTS_MAX)).len();
            remaining
                .split_off(..count)
                .filter(|batch| !batch.is_empty())
        });
        batches.flat_map(|batch| batch.iter().zip(self.read_segments(batch)))
    }

    /// Downloads and decodes one segment.
    pub(crate) fn read_segment(
        &self,
        timeline: Timeline,
        name: SegmentName,
    ) -> Result<Segment, Error> {
        // `read_segments` does not use the size, so 0 is passed.
        let run = Run::of(name, 0);
        let segments = [Edge { timeline, run }];
        let read = self.read_segments(&segments).next();
        read.expect("one result for each name")
    }

    /// Decrypts, unpacks and decodes the download of a segment.
    fn decode_segment(
        &self,
        bytes: Result<Bytes, StoreError>,
        path: &str,
        name: &SegmentName,
    ) -> io::Result<Segment> {
        let input = Box::new(io::Cursor::new(bytes?));
        let (metadata, reader) = self.unwrap(input, path, name.is_encrypted)?;
        let mut content = Vec::new();
        let content_bytes = reader.take(CONTENT_BYTES_MAX).read_to_end(&mut content)?;
        if content_bytes as u64 == CONTENT_BYTES_MAX {
            return Err(Fault::changed("it is too large").into());
        }
        Ok(Segment::decode(&metadata, content.into(), name)?)
    }

    /// Removes the encryption and the envelope of the object at `path`. `is_encrypted` comes from the object's name.
    ///
    /// An archive with keys refuses a plaintext object, because anybody with access to the store could have written it.
    fn unwrap<'a>(
        &self,
        input: Box<dyn Read + 'a>,
        path: &str,
        is_encrypted: bool,
    ) -> io::Result<Opened<'a>> {
        let input = match (&self.keys, is_encrypted) {
            (None, false) => input,
            (Some(keys), true) => Box::new(Decryptor::new(input, keys, path)?),
            (None, true) => return Err(Fault::NoKeys.into()),
            (Some(_), false) => return Err(Fault::NotEncrypted.into()),
        };
        let (metadata, content) = envelope::read(input, path)?;
        Ok((metadata, Box::new(content)))
    }

    fn ids_in(&self, dir: &str) -> Result<Vec<TimelineId>, Error> {
        let names = self.store.dirs(dir)?;
        let mut ids: Vec<_> = names.iter().filter_map(|name| name.parse().ok()).collect();
        ids.sort_unstable();
        Ok(ids)
    }
}

/// Returns the leading segments, up to the one with which their total size reaches [`READ_BYTES`].
pub(crate) fn first_segments<'a>(segments: impl Iterator<Item = &'a Edge>) -> Vec<Edge> {
    let mut chosen = Vec::new();
    let mut bytes = 0_u64;
    for edge in segments {
        chosen.push(*edge);
        bytes = bytes.saturating_add(edge.run.size_bytes);
        if bytes >= READ_BYTES {
            break;
        }
    }
    chosen
}
