//! The frames around the content of an object. `zstd -d` skips the first and the last one, and so returns the content.
//!
//! **Shape**, with numbers in little-endian order:
//!
//! | size | field |
//! |---|---|
//! | 4, 4 | magic `0x184d2a51` of a skippable frame, and the size of the next four fields |
//! | 8, 4 | magic `QUORARCH`, and the version, 1 |
//! | 2, n | size of the object's name, and the name |
//! | rest | metadata of a base, or of the late marks of a segment |
//! | | one frame of zstd with the content |
//! | 4, 4 | magic `0x184d2a52` of a skippable frame, and its size, 32 |
//! | 32 | SHA-256 of all bytes before this frame |
//!
//! Source: RFC 8878, section 3.1.2.
use std::io::{self, BufRead, BufReader, Read, Write};

use bytes::{Buf as _, BufMut as _};
use sha2::{Digest as _, Sha256};

use crate::Fault;

const HEADER_FRAME: u32 = 0x184d_2a51;
const TRAILER_FRAME: u32 = 0x184d_2a52;
const MAGIC: &[u8; 8] = b"QUORARCH";
const VERSION: u32 = 1;
const HEADER_BYTES_MAX: u32 = 4 << 10;
const HASH_BYTES: u32 = 32;
/// Level of zstd. Higher ones cost more time than they save space.
const LEVEL: i32 = 1;
/// Binary logarithm of the distance in bytes within which repetitions are found. Versions of one key lie far apart.
const WINDOW_LOG: u32 = 22;
const BUFFER_BYTES: usize = 128 << 10;

/// Passes bytes on, and hashes them.
struct Hashed<T> {
    inner: T,
    hash: Sha256,
}

/// Reader of the content of an object. It reports the end only after it has checked the whole object.
pub(crate) struct ContentReader<R> {
    decoder: zstd::Decoder<'static, Hashed<BufReader<R>>>,
    is_checked: bool,
}

/// Writes the object `name` in the shape above: header, compressed content and checksum. `fill` must write exactly
/// `size_bytes` of content.
pub(crate) fn write(
    output: &mut dyn Write,
    name: &str,
    metadata: &[u8],
    size_bytes: u64,
    fill: &mut dyn FnMut(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    let mut header = MAGIC.to_vec();
    header.put_u32_le(VERSION);
    header.put_u16_le(name.len().try_into().map_err(io::Error::other)?);
    header.put_slice(name.as_bytes());
    header.put_slice(metadata);
    let mut hashed = Hashed::new(output);
    hashed.write_all(&skippable_frame(HEADER_FRAME, &header))?;
    let mut encoder = zstd::Encoder::new(hashed, LEVEL)?;
    encoder.set_pledged_src_size(Some(size_bytes))?;
    encoder.window_log(WINDOW_LOG)?;
    fill(&mut encoder)?;
    let Hashed { inner, hash } = encoder.finish()?;
    inner.write_all(&skippable_frame(TRAILER_FRAME, &hash.finalize()))
}

/// Reads the header of the object `name`. Returns its metadata, and the reader of its content.
pub(crate) fn read<R: Read>(input: R, name: &str) -> io::Result<(Vec<u8>, ContentReader<R>)> {
    let mut input = Hashed::new(BufReader::with_capacity(BUFFER_BYTES, input));
    let header = read_skippable_frame(&mut input, HEADER_FRAME, HEADER_BYTES_MAX)?;
    let malformed = || Fault::changed("its header is malformed");
    let mut fields = header.strip_prefix(MAGIC).ok_or_else(malformed)?;
    match fields.try_get_u32_le().map_err(|_| malformed())? {
        VERSION => {}
        version => return Err(Fault::Newer(version).into()),
    }
    let name_bytes = fields.try_get_u16_le().map_err(|_| malformed())?;
    let (stored_name, metadata) = fields
        .split_at_checked(name_bytes.into())
        .ok_or_else(malformed)?;
    if stored_name != name.as_bytes() {
        return Err(Fault::Swapped(String::from_utf8_lossy(stored_name).into_owned()).into());
    }
    let mut decoder = zstd::Decoder::with_buffer(input)?.single_frame();
    decoder.window_log_max(WINDOW_LOG)?;
    let reader = ContentReader {
        decoder,
        is_checked: false,
    };
    Ok((metadata.to_vec(), reader))
}

impl<R: Read> ContentReader<R> {
    /// Checks the hash after the content, and that nothing follows it.
    fn check_trailer(&mut self) -> io::Result<()> {
        let Hashed { inner, hash } = self.decoder.get_mut();
        let stored = read_skippable_frame(inner, TRAILER_FRAME, HASH_BYTES)?;
        if stored[..] != hash.finalize_reset()[..] {
            return Err(Fault::changed("its checksum does not match").into());
        }
        match inner.fill_buf()? {
            [] => Ok(()),
            _ => Err(Fault::changed("it has trailing bytes").into()),
        }
    }
}

impl<R: Read> Read for ContentReader<R> {
    /// Reads decompressed content. At its end, verifies the checksum in the trailer before it returns 0.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.is_checked || buffer.is_empty() {
            return Ok(0);
        }
        let count = self.decoder.read(buffer)?;
        if count == 0 {
            self.check_trailer()?;
            self.is_checked = true;
        }
        Ok(count)
    }
}

fn skippable_frame(magic: u32, content: &[u8]) -> Vec<u8> {
    let size = u32::try_from(content.len()).expect("headers and hashes are short");
    [&magic.to_le_bytes(), &size.to_le_bytes(), content].concat()
}

/// Reads a skippable frame, and returns its content. Fails if it has another magic, or more than `bytes_max` of content.
fn read_skippable_frame(input: &mut impl Read, magic: u32, bytes_max: u32) -> io::Result<Vec<u8>> {
    let mut head = [0; 8];
    input.read_exact(&mut head)?;
    let mut head = &head[..];
    let stored_magic = head.get_u32_le();
    let size = head.get_u32_le();
    if stored_magic != magic || size > bytes_max {
        return Err(Fault::changed("a frame is malformed").into());
    }
    let mut content = vec![0; size as usize];
    input.read_exact(&mut content)?;
    Ok(content)
}

impl<T> Hashed<T> {
    fn new(inner: T) -> Self {
        Self {
            inner,
            hash: Sha256::new(),
        }
    }
}

impl<W: Write> Write for Hashed<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.inner.write(bytes)?;
        self.hash.update(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<R: Read> Read for Hashed<BufReader<R>> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        self.hash.update(&buffer[..count]);
        Ok(count)
    }
}

impl<R: Read> BufRead for Hashed<BufReader<R>> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.inner.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.hash.update(&self.inner.buffer()[..count]);
        self.inner.consume(count);
    }
}
