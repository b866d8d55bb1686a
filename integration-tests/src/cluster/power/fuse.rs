//! FUSE server whose root is one regular file, with the bytes of a [`Disk`].
//!
//! A loop device on that file turns each cache flush of its file system into an `fsync`, and each FUA write into a write and an
//! `fsync`. Source: Linux `include/uapi/linux/fuse.h`, protocol 7.31, and `drivers/block/loop.c`.
#![expect(
    clippy::host_endian_bytes,
    reason = "the peer is the kernel of this machine"
)]

use std::fs::File;
use std::io::{self, Read as _, Write as _};

use rustix::io::Errno;

use super::supply::Disk;

/// Options of the mount. It takes the open `/dev/fuse` from its standard input.
pub(super) const MOUNT_OPTIONS: &str = "fd=0,rootmode=100600,user_id=0,group_id=0";
const FILE_MODE: u32 = 0o100_600;

const FORGET: u32 = 2;
const GETATTR: u32 = 3;
const OPEN: u32 = 14;
const READ: u32 = 15;
const WRITE: u32 = 16;
const RELEASE: u32 = 18;
const FSYNC: u32 = 20;
const INIT: u32 = 26;
const INTERRUPT: u32 = 36;
const BATCH_FORGET: u32 = 42;

/// Sizes of `fuse_in_header`, `fuse_out_header` and `fuse_write_in`.
const IN_HEADER_BYTES: usize = 40;
const OUT_HEADER_BYTES: usize = 16;
const WRITE_IN_BYTES: usize = 40;
/// Largest payload of a write request.
const WRITE_BYTES_MAX: u32 = 128 << 10;
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Answers the requests of a mounted connection until it is unmounted.
pub(super) fn serve(mut device: File, disk: &Disk) -> io::Result<()> {
    let mut buffer = vec![0; REQUEST_BYTES_MAX];
    loop {
        match serve_request(&mut device, disk, &mut buffer) {
            Ok(()) => {}
            Err(error) => match Errno::from_io_error(&error) {
                Some(Errno::NODEV | Errno::CONNABORTED) => return Ok(()),
                // A signal has interrupted the read, or the caller has given up its request.
                Some(Errno::INTR | Errno::NOENT) => {}
                _ => return Err(error),
            },
        }
    }
}

fn serve_request(device: &mut File, disk: &Disk, buffer: &mut [u8]) -> io::Result<()> {
    let len = device.read(buffer)?;
    let (header, body) = buffer[..len].split_at(IN_HEADER_BYTES);
    let opcode = u32::from_ne_bytes(field(header, 4));
    let unique: [u8; 8] = field(header, 8);
    let result = match opcode {
        FORGET | BATCH_FORGET | INTERRUPT => return Ok(()),
        INIT => Ok(init_out()),
        GETATTR => Ok(attr_out(disk.len())),
        OPEN => Ok(open_out()),
        READ => Ok(disk.read(io_offset(body), io_len(body))),
        WRITE => write(disk, body),
        FSYNC => {
            disk.flush();
            Ok(Vec::new())
        }
        RELEASE => Ok(Vec::new()),
        _ => Err(Errno::NOSYS),
    };
    let error = result
        .as_ref()
        .map_or_else(|errno| -errno.raw_os_error(), |_| 0);
    let payload = result.unwrap_or_default();
    let len = u32::try_from(OUT_HEADER_BYTES + payload.len()).map_err(io::Error::other)?;
    let reply = [
        &len.to_ne_bytes()[..],
        &error.to_ne_bytes(),
        &unique,
        &payload,
    ];
    device.write_all(&reply.concat())
}

/// Executes a `fuse_write_in`, and returns its `fuse_write_out`.
fn write(disk: &Disk, body: &[u8]) -> Result<Vec<u8>, Errno> {
    if !disk.write(io_offset(body), &body[WRITE_IN_BYTES..]) {
        return Err(Errno::NOSPC);
    }
    let size: [u8; 4] = field(body, 16);
    Ok([size, [0; 4]].concat())
}

/// Returns the offset of a `fuse_read_in` or a `fuse_write_in`.
fn io_offset(body: &[u8]) -> usize {
    usize::try_from(u64::from_ne_bytes(field(body, 8))).unwrap_or(usize::MAX)
}

/// Returns the size of a `fuse_read_in`.
fn io_len(body: &[u8]) -> usize {
    u32::from_ne_bytes(field(body, 16)) as usize
}

/// Returns a `fuse_init_out`.
fn init_out() -> Vec<u8> {
    const MAJOR: u32 = 7;
    const MINOR: u32 = 31;
    const BIG_WRITES: u32 = 1 << 5;
    let mut out = vec![0; 64];
    set_field(&mut out, 0, &MAJOR.to_ne_bytes());
    set_field(&mut out, 4, &MINOR.to_ne_bytes());
    set_field(&mut out, 12, &BIG_WRITES.to_ne_bytes());
    set_field(&mut out, 20, &WRITE_BYTES_MAX.to_ne_bytes());
    out
}

/// Returns the `fuse_attr_out` of the file.
fn attr_out(len: usize) -> Vec<u8> {
    const VALID_S: u64 = 86_400;
    const ROOT_INODE: u64 = 1;
    const LINKS: u32 = 1;
    let mut out = vec![0; 104];
    set_field(&mut out, 0, &VALID_S.to_ne_bytes());
    set_field(&mut out, 16, &ROOT_INODE.to_ne_bytes());
    set_field(&mut out, 24, &(len as u64).to_ne_bytes());
    set_field(&mut out, 76, &FILE_MODE.to_ne_bytes());
    set_field(&mut out, 80, &LINKS.to_ne_bytes());
    out
}

/// Returns a `fuse_open_out` that turns the page cache off, so that each write reaches the disk at once.
fn open_out() -> Vec<u8> {
    const DIRECT_IO: u32 = 1;
    let mut out = vec![0; 16];
    set_field(&mut out, 8, &DIRECT_IO.to_ne_bytes());
    out
}

fn field<const N: usize>(message: &[u8], offset: usize) -> [u8; N] {
    *message[offset..]
        .first_chunk()
        .expect("the kernel sends whole requests")
}

fn set_field(message: &mut [u8], offset: usize, bytes: &[u8]) {
    message[offset..offset + bytes.len()].copy_from_slice(bytes);
}
