//! The binary layout of segments and frames. `docs/internals/log-format.md` documents it, and a
//! test checks that the sizes agree.
//!
//! A frame is written with one fsync, and holds items and records. Its *commit checksum*, in the
//! trailer, shows that it was written completely, and is unrelated to Raft's commit index. The
//! *salt* is a random value that tells current frames from stale ones in a recycled file.
//!
//! All integers are little-endian.

use std::path::{Path, PathBuf};

use crate::bytes::{nonzero, put_u32, put_u64, u32_at, u64_at};
use crate::record;

/// The version of all files of the WAL, including the payloads of their records. Increment it for
/// any format change, so that another version of eraft rejects the newest segment. Otherwise it
/// could mistake unknown data for an incomplete last write, and discard it.
pub const FORMAT_VERSION: u32 = 5;
/// Every structure starts and ends at a multiple of this size.
pub(super) const ALIGN_BYTES: usize = 8;
pub const SEGMENT_HEADER_BYTES: usize = 64;
pub const FRAME_HEADER_BYTES: usize = 80;
pub const FRAME_TRAILER_BYTES: usize = 8;
/// Size of a frame without its body.
pub const FRAME_OVERHEAD_BYTES: usize = FRAME_HEADER_BYTES + FRAME_TRAILER_BYTES;

/// Upper bound for decoded sequence numbers and indexes, so that incrementing them cannot overflow.
pub(super) const COUNTER_MAX: u64 = u64::MAX / 2;

const SEGMENT_MAGIC: u32 = u32::from_le_bytes(*b"eSEG");
const FRAME_MAGIC: u32 = u32::from_le_bytes(*b"eFRM");
pub(super) const END_MAGIC: u32 = u32::from_le_bytes(*b"eEND");

const _: () = assert!(
    SEGMENT_HEADER_BYTES.is_multiple_of(ALIGN_BYTES)
        && FRAME_OVERHEAD_BYTES.is_multiple_of(ALIGN_BYTES)
);

/// The first bytes of a segment file.
///
/// ```text
/// 0        4       8         12     16        24     32              40
/// | crc32c | magic | version | zero | segment | salt | segment bytes | …
/// 40               48         52     64
/// | first sequence | previous | zero |
/// ```
/// - `crc32c` covers bytes 4 to 64.
/// - `segment` is the segment's number, which is also its file name.
/// - `first sequence` is the sequence number of the first frame, which is always a checkpoint.
/// - `previous` is the commit checksum of the last frame of the previous segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    pub segment: u64,
    pub salt: u64,
    pub segment_bytes: u64,
    pub first_sequence: u64,
    pub previous_checksum: u32,
}

/// The reason why a segment header cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentHeaderError {
    Corrupted,
    UnsupportedFormat(u32),
}

impl SegmentHeader {
    pub fn encode(&self) -> [u8; SEGMENT_HEADER_BYTES] {
        let mut bytes = [0; SEGMENT_HEADER_BYTES];
        put_u32(&mut bytes, 4, SEGMENT_MAGIC);
        put_u32(&mut bytes, 8, FORMAT_VERSION);
        put_u64(&mut bytes, 16, self.segment);
        put_u64(&mut bytes, 24, self.salt);
        put_u64(&mut bytes, 32, self.segment_bytes);
        put_u64(&mut bytes, 40, self.first_sequence);
        put_u32(&mut bytes, 48, self.previous_checksum);
        let checksum = crc32c::crc32c(&bytes[4..]);
        put_u32(&mut bytes, 0, checksum);
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, SegmentHeaderError> {
        let bytes = bytes
            .get(..SEGMENT_HEADER_BYTES)
            .ok_or(SegmentHeaderError::Corrupted)?;
        if u32_at(bytes, 0) != crc32c::crc32c(&bytes[4..]) || u32_at(bytes, 4) != SEGMENT_MAGIC {
            return Err(SegmentHeaderError::Corrupted);
        }
        match u32_at(bytes, 8) {
            FORMAT_VERSION => Ok(Self {
                segment: u64_at(bytes, 16),
                salt: u64_at(bytes, 24),
                segment_bytes: u64_at(bytes, 32),
                first_sequence: u64_at(bytes, 40),
                previous_checksum: u32_at(bytes, 48),
            }),
            found => Err(SegmentHeaderError::UnsupportedFormat(found)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// New Raft hard states, configurations and records.
    Batch = 1,
    /// The state of every Raft group, and the oldest segment that is still needed.
    Checkpoint = 2,
    /// An empty frame, written when the WAL is idle. Its presence proves that the previous frame
    /// was durable.
    Mark = 3,
    /// Ends a segment. It is written once the next segment is durable, so recovery knows that a
    /// next segment must exist. A seal has the same sequence number as the next segment's first
    /// frame.
    Seal = 4,
    /// Copies of the records in older segments that are still needed, so that those segments can be
    /// deleted. Unlike a record in a `Batch` frame, a copy does not truncate the entries after it.
    Rewrite = 5,
}

/// The lowest and the highest index of a frame's records, which all belong to `group`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexRange {
    pub group: u32,
    pub first: u64,
    pub last: u64,
}

/// The first bytes of a frame.
///
/// ```text
/// 0        4       8      16        24         32       40            48           56      60
/// | crc32c | magic | salt | segment | sequence | synced | first index | last index | group | …
/// 60       64      68         72     73        74     80
/// | length | items | previous | kind | version | zero | …
/// | items … | records … | commit u32 | magic u32 |
/// ```
/// - `crc32c` covers bytes 4 to 80, so the length can be trusted before the body is read.
/// - `synced`: all frames up to this sequence number were durable before this frame was written. It
///   always equals `sequence - 1`.
/// - `first index`, `last index` and `group` are the `IndexRange`, or zeros if there is none.
/// - `length` is the size of the body (items and records), and `items` is the size of the items.
/// - `previous` is the commit checksum of the previous frame.
/// - `commit` is this frame's commit checksum; see `commit_checksum`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FrameHeader {
    pub salt: u64,
    pub segment: u64,
    pub sequence: u64,
    pub synced_sequence: u64,
    /// Present in a `Batch` frame whose records all belong to one group.
    pub index_range: Option<IndexRange>,
    pub body_bytes: u32,
    pub items_bytes: u32,
    pub previous_checksum: u32,
    pub kind: FrameKind,
}

impl FrameHeader {
    pub fn encode(&self) -> [u8; FRAME_HEADER_BYTES] {
        let mut bytes = [0; FRAME_HEADER_BYTES];
        put_u32(&mut bytes, 4, FRAME_MAGIC);
        put_u64(&mut bytes, 8, self.salt);
        put_u64(&mut bytes, 16, self.segment);
        put_u64(&mut bytes, 24, self.sequence);
        put_u64(&mut bytes, 32, self.synced_sequence);
        let index_range = self.index_range.unwrap_or_default();
        put_u64(&mut bytes, 40, index_range.first);
        put_u64(&mut bytes, 48, index_range.last);
        put_u32(&mut bytes, 56, index_range.group);
        put_u32(&mut bytes, 60, self.body_bytes);
        put_u32(&mut bytes, 64, self.items_bytes);
        put_u32(&mut bytes, 68, self.previous_checksum);
        bytes[72] = self.kind as u8;
        bytes[73] = FORMAT_VERSION as u8;
        let checksum = crc32c::crc32c(&bytes[4..]);
        put_u32(&mut bytes, 0, checksum);
        bytes
    }

    /// Returns `None` if `bytes` does not start with a valid frame header.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..FRAME_HEADER_BYTES)?;
        if u32_at(bytes, 4) != FRAME_MAGIC || u32_at(bytes, 0) != crc32c::crc32c(&bytes[4..]) {
            return None;
        }
        let header = Self {
            salt: u64_at(bytes, 8),
            segment: u64_at(bytes, 16),
            sequence: u64_at(bytes, 24),
            synced_sequence: u64_at(bytes, 32),
            index_range: nonzero(u64_at(bytes, 40)).map(|first| IndexRange {
                group: u32_at(bytes, 56),
                first,
                last: u64_at(bytes, 48),
            }),
            body_bytes: u32_at(bytes, 60),
            items_bytes: u32_at(bytes, 64),
            previous_checksum: u32_at(bytes, 68),
            kind: match bytes[72] {
                1 => FrameKind::Batch,
                2 => FrameKind::Checkpoint,
                3 => FrameKind::Mark,
                4 => FrameKind::Seal,
                5 => FrameKind::Rewrite,
                _ => return None,
            },
        };
        let is_valid = header.items_bytes <= header.body_bytes
            && header.body_bytes.is_multiple_of(ALIGN_BYTES as u32)
            && header.sequence.max(header.synced_sequence) <= COUNTER_MAX;
        (is_valid && u32::from(bytes[73]) == FORMAT_VERSION).then_some(header)
    }

    /// Returns the total size of the header, body and trailer.
    pub fn frame_bytes(&self) -> usize {
        FRAME_OVERHEAD_BYTES + self.body_bytes as usize
    }
}

/// Encodes the last 8 bytes of a frame.
pub fn encode_trailer(checksum: u32) -> [u8; FRAME_TRAILER_BYTES] {
    let mut bytes = [0; FRAME_TRAILER_BYTES];
    put_u32(&mut bytes, 0, checksum);
    put_u32(&mut bytes, 4, END_MAGIC);
    bytes
}

/// Computes a frame's commit checksum: the CRC32C of its header, its items, and the checksum field
/// of each record.
///
/// Each record's own checksum covers the record's bytes. It was computed or verified before the
/// record was submitted, so the payload does not have to be read again.
pub fn commit_checksum(
    header: &[u8],
    items: &[u8],
    record_checksums: impl Iterator<Item = u32>,
) -> u32 {
    let checksum = crc32c::crc32c_append(crc32c::crc32c(header), items);
    record_checksums.fold(checksum, |checksum, record_checksum| {
        crc32c::crc32c_append(checksum, &record_checksum.to_le_bytes())
    })
}

/// The body of a frame whose checksums are valid.
pub struct VerifiedFrame<'a> {
    pub checksum: u32,
    pub items: &'a [u8],
    pub records: &'a [u8],
}

/// Verifies the commit checksum and every record of the frame at the start of `bytes`. `header` is
/// its decoded header.
pub fn verify_frame<'a>(bytes: &'a [u8], header: &FrameHeader) -> Option<VerifiedFrame<'a>> {
    let [header_bytes, items, records, trailer] = split_frame(bytes, header)?;
    let mut is_valid = true;
    let checksums = record::records(records).map_while(|record| {
        is_valid = record.is_ok();
        Some(record.ok()?.checksum())
    });
    let checksum = commit_checksum(header_bytes, items, checksums);
    is_valid &= u32_at(trailer, 0) == checksum && u32_at(trailer, 4) == END_MAGIC;
    is_valid.then_some(VerifiedFrame {
        checksum,
        items,
        records,
    })
}

/// Returns the items of a corrupted frame if the commit checksum proves that they are intact. The
/// payloads of the frame's records may be damaged.
pub(super) fn verified_items<'a>(bytes: &'a [u8], header: &FrameHeader) -> Option<&'a [u8]> {
    let [header_bytes, items, records, trailer] = split_frame(bytes, header)?;
    let checksums = record::records_without_checksum_check(records)
        .map(|record| Some(record.ok()?.checksum()))
        .collect::<Option<Vec<u32>>>()?;
    let checksum = commit_checksum(header_bytes, items, checksums.into_iter());
    (u32_at(trailer, 0) == checksum).then_some(items)
}

/// Returns the header, items, records and trailer of the frame at the start of `bytes`.
fn split_frame<'a>(bytes: &'a [u8], header: &FrameHeader) -> Option<[&'a [u8]; 4]> {
    let bytes = bytes.get(..header.frame_bytes())?;
    let (covered, trailer) = bytes.split_at(bytes.len() - FRAME_TRAILER_BYTES);
    let (header_bytes, body) = covered.split_at(FRAME_HEADER_BYTES);
    let (items, records) = body.split_at(header.items_bytes as usize);
    Some([header_bytes, items, records, trailer])
}

/// `<number>.log`: a segment.
pub fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.log"))
}

/// Returns the numbers of the segment files in `names`, in ascending order.
pub fn segment_numbers(names: &[String]) -> Vec<u64> {
    let segments = names.iter().filter_map(|name| file_number(name, ".log"));
    let mut numbers: Vec<u64> = segments.collect();
    numbers.sort_unstable();
    numbers
}

/// `<number>.spare`: a preallocated file that is ready to become a segment.
pub fn spare_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.spare"))
}

/// `<number>.tmp`: a spare file that is still being preallocated.
pub fn temporary_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.tmp"))
}

/// Returns the number in a WAL file name with the given suffix, or `None` for any other name.
pub fn file_number(name: &str, suffix: &str) -> Option<u64> {
    let digits = name.strip_suffix(suffix)?;
    (digits.len() == 16)
        .then(|| u64::from_str_radix(digits, 16).ok())
        .flatten()
}
