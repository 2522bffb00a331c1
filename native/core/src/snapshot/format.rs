//! The bytes of a snapshot behind its header: docs/snapshot-format.md. Frozen: a change raises the version.
//!
//! ```text
//! chunk    0       4          8             12     16           20              24     28       32
//!          | magic | sequence | compression | rows | raw length | stored length | zero | crc32c | stored …, zeros up to 8 |
//! trailer  0       8        12     16     24          32               36       40
//!          | magic | chunks | zero | rows | raw bytes | crc32c of all | crc32c |
//! ```
//! Little-endian. A chunk's checksum covers its first 28 bytes, then all that follows it; a trailer's all before it. `crc32c of all` is taken of the checksums of the header and of every chunk, in order.

use super::header::{HEADER_BYTES_MAX, header_length};

/// Rows are gathered up to so many raw bytes; a single larger row makes a chunk of its own. A chunk is what is worked on without a
/// rest: 1 MiB took a processor from others for up to 10 ms.
pub const CHUNK_TARGET_BYTES: usize = 256 * 1024;
/// Raw bytes of a chunk at most, as this eraft writes them: the largest row is a key and a value within the limits.
pub const CHUNK_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The same, of any header that is believed: what a reader may have to allocate.
pub(super) const CHUNK_BYTES_READ_MAX: usize = 8 * 1024 * 1024;
/// Of a part that travels.
pub const PART_BYTES_MAX: usize = CHUNK_HEAD_BYTES + CHUNK_BYTES_READ_MAX;

pub(super) const CHUNK_HEAD_BYTES: usize = 32;
pub(super) const TRAILER_BYTES: usize = 40;

const CHUNK_MAGIC: [u8; 4] = *b"eCHK";
const TRAILER_MAGIC: [u8; 8] = *b"eSNPTAIL";

const _: () =
    assert!(CHUNK_TARGET_BYTES <= CHUNK_BYTES_MAX && CHUNK_BYTES_MAX <= CHUNK_BYTES_READ_MAX);
const _: () = assert!(HEADER_BYTES_MAX <= PART_BYTES_MAX && PART_BYTES_MAX < u32::MAX as usize);

/// Why bytes are no part of a snapshot: what is wrong, and how far from their start.
pub(super) type Fault = (usize, &'static str);

/// What stands before the rows of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ChunkHead {
    pub sequence: u32,
    pub compression: u32,
    pub rows: u32,
    pub raw_length: u32,
    pub stored_length: u32,
}

pub(super) const COMPRESSION_NONE: u32 = 0;
pub(super) const COMPRESSION_LZ4: u32 = 1;

impl ChunkHead {
    /// Of the whole chunk: head, stored bytes, padding.
    pub fn part_bytes(&self) -> usize {
        CHUNK_HEAD_BYTES + (self.stored_length as usize).next_multiple_of(8)
    }

    /// Fills in the head of `part`, whose stored bytes and padding stand in place. Returns the checksum.
    pub fn seal(&self, part: &mut [u8]) -> u32 {
        assert_eq!(
            part.len(),
            self.part_bytes(),
            "a chunk is exactly one part long"
        );
        part[0..4].copy_from_slice(&CHUNK_MAGIC);
        let numbers = [
            self.sequence,
            self.compression,
            self.rows,
            self.raw_length,
            self.stored_length,
            0,
        ];
        for (position, number) in numbers.into_iter().enumerate() {
            put_u32(part, 4 + position * 4, number);
        }
        let checksum = chunk_checksum(part);
        put_u32(part, 28, checksum);
        checksum
    }

    /// The head at the front of `bytes`, if it is one: bounded by `raw_max`, not verified.
    pub fn decode(bytes: &[u8], raw_max: usize) -> Result<ChunkHead, Fault> {
        if bytes.len() < CHUNK_HEAD_BYTES {
            return Err((bytes.len(), "it ends within a chunk"));
        }
        if bytes[0..4] != CHUNK_MAGIC {
            return Err((0, "no chunk begins here"));
        }
        let head = ChunkHead {
            sequence: get_u32(bytes, 4),
            compression: get_u32(bytes, 8),
            rows: get_u32(bytes, 12),
            raw_length: get_u32(bytes, 16),
            stored_length: get_u32(bytes, 20),
        };
        if head.raw_length as usize > raw_max || head.stored_length > head.raw_length {
            return Err((16, "a chunk is larger than its header allows"));
        }
        Ok(head)
    }

    /// The head of the whole chunk `part`, its checksum verified; and the checksum.
    pub fn open(part: &[u8], raw_max: usize) -> Result<(ChunkHead, u32), Fault> {
        let head = ChunkHead::decode(part, raw_max)?;
        if part.len() != head.part_bytes() {
            return Err((20, "a chunk has another length than its head says"));
        }
        let checksum = get_u32(part, 28);
        if chunk_checksum(part) != checksum {
            return Err((0, "a chunk does not verify"));
        }
        let padding = &part[CHUNK_HEAD_BYTES + head.stored_length as usize..];
        if get_u32(part, 24) != 0 || !is_zero(padding) {
            return Err((24, "a chunk is malformed"));
        }
        Ok((head, checksum))
    }
}

pub(super) fn chunk_checksum(part: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&part[..28]), &part[CHUNK_HEAD_BYTES..])
}

/// What proves that a snapshot is whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Trailer {
    pub chunks: u32,
    pub rows: u64,
    pub raw_bytes: u64,
    pub all: u32,
}

impl Trailer {
    pub fn encode(&self) -> [u8; TRAILER_BYTES] {
        let mut out = [0; TRAILER_BYTES];
        out[0..8].copy_from_slice(&TRAILER_MAGIC);
        put_u32(&mut out, 8, self.chunks);
        put_u64(&mut out, 16, self.rows);
        put_u64(&mut out, 24, self.raw_bytes);
        put_u32(&mut out, 32, self.all);
        let checksum = crc32c::crc32c(&out[..36]);
        put_u32(&mut out, 36, checksum);
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<Trailer, Fault> {
        if bytes.len() != TRAILER_BYTES {
            return Err((
                bytes.len().min(TRAILER_BYTES),
                "its trailer is cut off, or more follows it",
            ));
        }
        if bytes[0..8] != TRAILER_MAGIC || get_u32(bytes, 36) != crc32c::crc32c(&bytes[..36]) {
            return Err((0, "its trailer does not verify"));
        }
        if get_u32(bytes, 12) != 0 {
            return Err((12, "its trailer is malformed"));
        }
        Ok(Trailer {
            chunks: get_u32(bytes, 8),
            rows: get_u64(bytes, 16),
            raw_bytes: get_u64(bytes, 24),
            all: get_u32(bytes, 32),
        })
    }
}

/// How long the part is that begins with `begin`; None if none does. Bounded by PART_BYTES_MAX, not verified. `begin`: at least
/// HEADER_BYTES_MIN bytes, or as many as there are.
pub(super) fn part_bytes(begin: &[u8], first: bool) -> Option<usize> {
    if first {
        return header_length(begin).ok();
    }
    if is_trailer(begin) {
        return Some(TRAILER_BYTES);
    }
    let head = ChunkHead::decode(begin, CHUNK_BYTES_READ_MAX).ok()?;
    Some(head.part_bytes())
}

/// True where a trailer begins and not a chunk: not verified.
pub(super) fn is_trailer(bytes: &[u8]) -> bool {
    bytes.starts_with(&TRAILER_MAGIC)
}

/// Which state a snapshot is: group, index and term.
pub type Place = (u32, u64, u64);

/// The file's name: made of numbers alone, whoever sent it.
pub fn snapshot_name((group, index, term): Place) -> String {
    format!("{group:08x}-{index:016x}-{term:016x}.snap")
}

/// What a name of ours says, without what follows `.snap`.
pub fn snapshot_of(name: &str) -> Option<Place> {
    let mut numbers = name.strip_suffix(".snap")?.split('-');
    let mut number = |length: usize| {
        let digits = numbers.next()?;
        let ours = digits.len() == length && digits.bytes().all(|b| b.is_ascii_hexdigit());
        ours.then(|| u64::from_str_radix(digits, 16).ok()).flatten()
    };
    let place = (number(8)? as u32, number(16)?, number(16)?);
    numbers.next().is_none().then_some(place)
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().all(|&byte| byte == 0)
}

pub(super) fn put_u32(bytes: &mut [u8], at: usize, number: u32) {
    bytes[at..at + 4].copy_from_slice(&number.to_le_bytes());
}

pub(super) fn put_u64(bytes: &mut [u8], at: usize, number: u64) {
    bytes[at..at + 8].copy_from_slice(&number.to_le_bytes());
}

pub(super) fn get_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(super) fn get_u64(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}
