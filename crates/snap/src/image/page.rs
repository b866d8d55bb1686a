//! Encoding and decoding of page headers and meta pages.

/// Size in bytes of the pages that Quorate writes. etcd uses the system's page size, which is the same on Linux on amd64.
pub(super) const PAGE_BYTES: usize = 4096;
/// Page sizes in bytes that Quorate reads. They cover all systems on which etcd runs.
pub(super) const PAGE_BYTES_READ: std::ops::RangeInclusive<u32> = 1024..=65_536;
pub(super) const HEADER_BYTES: usize = 16;
pub(super) const ELEMENT_BYTES: usize = 16;
/// Size in bytes of a bucket's row before the optional leaf page.
pub(super) const BUCKET_BYTES: usize = 16;
/// Number of the first page after the meta pages.
pub(super) const FIRST_PAGE: u64 = 2;
/// Value of the free list's page number if there is no free list.
pub(super) const NO_FREE_LIST: u64 = u64::MAX;
/// Format version that Quorate writes, and the only one that it reads.
pub(super) const VERSION: u32 = 2;
const MAGIC: u32 = 0xed0c_daed;
/// Number of bytes after the header of a meta page that its checksum covers.
const META_SUMMED_BYTES: usize = 56;
/// Number of used bytes in a meta page.
pub(super) const META_BYTES: usize = HEADER_BYTES + META_SUMMED_BYTES + 8;

/// Kind of a page that has elements.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PageKind {
    Branch,
    Leaf,
}

const META_KIND: u16 = 4;
/// Flag of a leaf element that is a bucket.
pub(super) const BUCKET_FLAG: u32 = 1;

impl PageKind {
    pub(super) fn number(self) -> u16 {
        match self {
            PageKind::Branch => 1,
            PageKind::Leaf => 2,
        }
    }

    pub(super) fn from_number(number: u16) -> Option<PageKind> {
        match number {
            1 => Some(PageKind::Branch),
            2 => Some(PageKind::Leaf),
            _ => None,
        }
    }
}

/// Header of a page or of a run of pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PageHeader {
    pub(super) page: u64,
    pub(super) kind: u16,
    pub(super) count: u16,
    pub(super) overflow: u32,
}

impl PageHeader {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.extend(self.page.to_le_bytes());
        out.extend(self.kind.to_le_bytes());
        out.extend(self.count.to_le_bytes());
        out.extend(self.overflow.to_le_bytes());
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<PageHeader> {
        Some(PageHeader {
            page: u64_at(bytes, 0)?,
            kind: u16_at(bytes, 8)?,
            count: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// Content of a meta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Meta {
    pub(super) page_bytes: u32,
    pub(super) root: u64,
    pub(super) free_list: u64,
    pub(super) pages: u64,
    pub(super) transaction: u64,
}

/// Result of decoding a meta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ParsedMeta {
    Whole(Meta),
    /// Intact meta page of another version.
    OtherVersion(u32),
    /// Page with the right magic and a wrong checksum.
    Damaged,
    Foreign,
}

impl Meta {
    /// Appends the meta page with the number `page`, up to and including its checksum.
    pub(super) fn encode(self, page: u64, out: &mut Vec<u8>) {
        let header = PageHeader {
            page,
            kind: META_KIND,
            count: 0,
            overflow: 0,
        };
        header.encode(out);
        let start = out.len();
        out.extend(MAGIC.to_le_bytes());
        out.extend(VERSION.to_le_bytes());
        out.extend(self.page_bytes.to_le_bytes());
        let flags = 0_u32;
        out.extend(flags.to_le_bytes());
        let root_sequence = 0;
        for number in [
            self.root,
            root_sequence,
            self.free_list,
            self.pages,
            self.transaction,
        ] {
            out.extend(number.to_le_bytes());
        }
        let sum = checksum(out.get(start..).unwrap_or_default());
        out.extend(sum.to_le_bytes());
    }

    /// Decodes the beginning of a meta page. Too few bytes count as `Foreign`.
    pub(super) fn decode(bytes: &[u8]) -> ParsedMeta {
        let Some(meta) = bytes.get(HEADER_BYTES..META_BYTES) else {
            return ParsedMeta::Foreign;
        };
        Meta::decode_fields(meta).unwrap_or(ParsedMeta::Foreign)
    }

    /// Decodes the bytes after the page header, so the offsets are those of the parent module's table minus `HEADER_BYTES`. Returns `None`
    /// if there are too few.
    fn decode_fields(meta: &[u8]) -> Option<ParsedMeta> {
        if u32_at(meta, 0)? != MAGIC {
            return Some(ParsedMeta::Foreign);
        }
        if u64_at(meta, META_SUMMED_BYTES)? != checksum(meta.get(..META_SUMMED_BYTES)?) {
            return Some(ParsedMeta::Damaged);
        }
        let version = u32_at(meta, 4)?;
        if version != VERSION {
            return Some(ParsedMeta::OtherVersion(version));
        }
        Some(ParsedMeta::Whole(Meta {
            page_bytes: u32_at(meta, 8)?,
            root: u64_at(meta, 16)?,
            free_list: u64_at(meta, 32)?,
            pages: u64_at(meta, 40)?,
            transaction: u64_at(meta, 48)?,
        }))
    }
}

/// Returns the 64-bit FNV-1a hash.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

pub(super) fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    let bytes = bytes.get(at..at.checked_add(2)?)?;
    Some(u16::from_le_bytes(bytes.try_into().ok()?))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    let bytes = bytes.get(at..at.checked_add(4)?)?;
    Some(u32::from_le_bytes(bytes.try_into().ok()?))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    let bytes = bytes.get(at..at.checked_add(8)?)?;
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meta_page_has_expected_bytes() {
        let meta = Meta {
            page_bytes: 4096,
            root: 3,
            free_list: NO_FREE_LIST,
            pages: 4,
            transaction: 1,
        };
        let mut bytes = Vec::new();
        meta.encode(1, &mut bytes);
        assert_eq!(bytes.len(), META_BYTES);
        let head =
            b"\x01\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xed\xda\x0c\xed\x02\0\0\0\0\x10\0\0\0\0\0\0";
        assert!(bytes.starts_with(head));
        assert_eq!(Meta::decode(&bytes), ParsedMeta::Whole(meta));
        for at in 20..META_BYTES {
            let mut bad = bytes.clone();
            bad[at] ^= 1;
            assert_eq!(Meta::decode(&bad), ParsedMeta::Damaged, "{at}");
        }
        assert_eq!(Meta::decode(&bytes[..70]), ParsedMeta::Foreign);
        assert_eq!(checksum(b"a"), 0xaf63_dc4c_8601_ec8c);
    }
}
