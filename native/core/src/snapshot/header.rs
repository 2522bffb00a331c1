//! The snapshot header; see docs/internals/snapshot-format.md. Any change requires a new format
//! version.
//!
//! ```text
//! 0        8         12             16                20      24             40        56   72    
//!  80     88     96         104 | magic  | version | header bytes | chunk bytes max | group |
//!  bootstrap id | cluster | id | index | term | time | revision |
//! 104             112          120           124      128        136         144
//! | next revision | conf index | conf length | bounds | downtime | unix time | conf …, start …,
//! end …, zeros up to 8 | crc32c | zero | ```
//! Little-endian. `bounds` holds, from the low bits up: the lengths of `start` and `end` (15 bits
//! each), a zero bit, and the `system` flag. The checksum covers all preceding bytes.

use std::path::Path;

use super::SnapshotError;
use super::format::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_READ_MAX, ChunkHeader, FormatError, PART_BYTES_MAX, TRAILER_BYTES,
    is_trailer, is_zero,
};
use crate::bytes::{put_u32, put_u64, u32_at, u64_at};
use crate::command::limits::KEY_BYTES_MAX;

pub use crate::record::CONF_BYTES_MAX;

pub const VERSION: u32 = 5;

/// The size of the fields before `conf`.
pub(super) const HEADER_FIXED_BYTES: usize = 144;
/// The checksum and four zero bytes that end the header.
const HEADER_SUFFIX_BYTES: usize = 8;
pub(super) const HEADER_BYTES_MIN: usize = HEADER_FIXED_BYTES + HEADER_SUFFIX_BYTES;
pub(super) const HEADER_BYTES_MAX: usize = HEADER_BYTES_MIN + CONF_BYTES_MAX + 2 * KEY_BYTES_MAX;
const HEADER_MAGIC: [u8; 8] = *b"ERAFTSNP";

/// A random id that distinguishes snapshot files, even those with the same index and term.
pub type SnapshotId = [u8; 16];

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The bootstrap id (a hash of the cluster's name and initial members) of the node that created
    /// the snapshot.
    pub bootstrap_id: [u8; 16],
    /// The cluster's random id. All zeros if it has none yet.
    pub cluster_id: [u8; 16],
    /// The Raft group that the snapshot was taken from. The snapshot's rows (RocksDB keys and
    /// values) do not contain the group id.
    pub group: u32,
    pub id: SnapshotId,
    /// The index of the last entry included.
    pub index: u64,
    pub term: u64,
    /// The log time at that entry, in milliseconds. Log time is a clock that the leader stores in
    /// each entry.
    pub time: u64,
    /// The real time that log time had missed by then, in milliseconds.
    pub downtime: u64,
    /// An upper bound of the Unix time at that entry, in milliseconds. Zero if none is known.
    pub unix_time: u64,
    /// The last revision (a per-group command counter, as in etcd) assigned up to that entry.
    pub revision: u64,
    /// The lowest revision that the next entry may use. It can exceed `revision + 1`, because
    /// revisions may have gaps.
    pub next_revision: u64,
    /// The log index of `conf`, the group's encoded Raft configuration at the snapshot. `conf` is
    /// empty if none was saved.
    pub conf_index: u64,
    pub conf: Vec<u8>,
    /// The key range `start..end`. An empty bound is unbounded.
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    /// True if the rows are system keys (cluster metadata) rather than client data.
    pub system: bool,
}

/// As in a UUID, the high four bits of this byte of an id are its version.
const ID_VERSION_OFFSET: usize = 6;
const ID_VERSION_RANDOM: u8 = 4;
/// The bytes before the version are a Unix time in milliseconds, big-endian.
const ID_VERSION_TIMED: u8 = 7;

impl Header {
    /// Returns the Unix time at which a backup was made, or `None` for a Raft snapshot.
    pub fn created_at_ms(&self) -> Option<u64> {
        let time_ms = u128::from_be_bytes(self.id) >> (128 - 8 * ID_VERSION_OFFSET);
        (self.id[ID_VERSION_OFFSET] >> 4 == ID_VERSION_TIMED).then_some(time_ms as u64)
    }

    /// Stores the result of `created_at_ms` in the id.
    pub fn with_created_at_ms(mut self, time_ms: Option<u64>) -> Header {
        if let Some(time_ms) = time_ms {
            self.id[..ID_VERSION_OFFSET]
                .copy_from_slice(&time_ms.to_be_bytes()[8 - ID_VERSION_OFFSET..]);
        }
        let version = time_ms.map_or(ID_VERSION_RANDOM, |_| ID_VERSION_TIMED);
        self.id[ID_VERSION_OFFSET] = (version << 4) | (self.id[ID_VERSION_OFFSET] & 0x0f);
        self
    }

    pub(super) fn encoded_len(&self) -> usize {
        let variable_bytes = self.conf.len() + self.start.len() + self.end.len();
        HEADER_BYTES_MIN + variable_bytes.next_multiple_of(8)
    }

    /// Panics if `conf` is longer than `CONF_BYTES_MAX`, or a range bound is longer than
    /// `KEY_BYTES_MAX`.
    pub fn encode(&self) -> Vec<u8> {
        assert!(
            self.conf.len() <= CONF_BYTES_MAX,
            "conf is too large: {} bytes",
            self.conf.len()
        );
        assert!(self.start.len().max(self.end.len()) <= KEY_BYTES_MAX);
        let bytes = self.encoded_len();
        let mut out = vec![0; bytes];
        out[0..8].copy_from_slice(&HEADER_MAGIC);
        put_u32(&mut out, 8, VERSION);
        put_u32(&mut out, 12, bytes as u32);
        put_u32(&mut out, 16, CHUNK_BYTES_MAX as u32);
        put_u32(&mut out, 20, self.group);
        out[24..40].copy_from_slice(&self.bootstrap_id);
        out[40..56].copy_from_slice(&self.cluster_id);
        out[56..72].copy_from_slice(&self.id);
        let numbers = [
            self.index,
            self.term,
            self.time,
            self.revision,
            self.next_revision,
            self.conf_index,
        ];
        for (position, number) in numbers.into_iter().enumerate() {
            put_u64(&mut out, 72 + position * 8, number);
        }
        put_u32(&mut out, 120, self.conf.len() as u32);
        // Packs two lengths and a flag; see the layout at the top of this file.
        let bounds = self.start.len() | self.end.len() << 15 | usize::from(self.system) << 31;
        put_u32(&mut out, 124, bounds as u32);
        put_u64(&mut out, 128, self.downtime);
        put_u64(&mut out, 136, self.unix_time);
        let mut at = HEADER_FIXED_BYTES;
        for field in [&self.conf, &self.start, &self.end] {
            out[at..at + field.len()].copy_from_slice(field);
            at += field.len();
        }
        let checksum = crc32c::crc32c(&out[..bytes - HEADER_SUFFIX_BYTES]);
        put_u32(&mut out, bytes - HEADER_SUFFIX_BYTES, checksum);
        out
    }

    /// Decodes and verifies a whole header. Also returns the maximum uncompressed chunk size and
    /// the header's checksum.
    pub(super) fn decode(bytes: &[u8], file: &Path) -> Result<(Header, usize, u32), SnapshotError> {
        // `offset` is the position of the bad field in the layout above, or 0 for the whole header.
        let damaged = |(offset, reason): FormatError| SnapshotError::Damaged {
            file: file.to_path_buf(),
            offset: offset as u64,
            reason,
        };
        let length = header_length(bytes).map_err(damaged)?;
        if length != bytes.len() {
            return Err(damaged((12, "the header length does not match")));
        }
        let checksum_offset = length - HEADER_SUFFIX_BYTES;
        let checksum = u32_at(bytes, checksum_offset);
        if crc32c::crc32c(&bytes[..checksum_offset]) != checksum {
            return Err(damaged((0, "header checksum mismatch")));
        }
        let found = u32_at(bytes, 8);
        if found != VERSION {
            return Err(SnapshotError::Version {
                file: file.to_path_buf(),
                found,
                supported: VERSION,
            });
        }
        let chunk_bytes_max = u32_at(bytes, 16) as usize;
        let bounds = u32_at(bytes, 124);
        let lengths = [u32_at(bytes, 120), bounds & 0x7fff, bounds >> 15 & 0x7fff];
        let mut remaining = &bytes[HEADER_FIXED_BYTES..checksum_offset];
        let mut fields = lengths.map(|length| {
            let field = remaining.split_off(..length as usize);
            field.map(<[u8]>::to_vec)
        });
        let [Some(conf), Some(start), Some(end_key)] = fields.each_mut().map(Option::take) else {
            return Err(damaged((0, "the header is malformed")));
        };
        // The padding and the four bytes after the checksum must be zero.
        let zeros = [remaining, &bytes[checksum_offset + 4..]];
        // `CHUNK_BYTES_READ_MAX` is the largest chunk size that a reader accepts, which bounds its
        // allocations.
        if remaining.len() >= 8
            || chunk_bytes_max > CHUNK_BYTES_READ_MAX
            || bounds >> 30 & 1 != 0
            || start.len().max(end_key.len()) > KEY_BYTES_MAX
            || !zeros.iter().all(|field| is_zero(field))
        {
            return Err(damaged((0, "the header is malformed")));
        }
        let header = Header {
            bootstrap_id: bytes[24..40].try_into().expect("16 bytes"),
            cluster_id: bytes[40..56].try_into().expect("16 bytes"),
            group: u32_at(bytes, 20),
            id: bytes[56..72].try_into().expect("16 bytes"),
            index: u64_at(bytes, 72),
            term: u64_at(bytes, 80),
            time: u64_at(bytes, 88),
            downtime: u64_at(bytes, 128),
            unix_time: u64_at(bytes, 136),
            revision: u64_at(bytes, 96),
            next_revision: u64_at(bytes, 104),
            conf_index: u64_at(bytes, 112),
            conf,
            start,
            end: end_key,
            system: bounds >> 31 != 0,
        };
        // The fields must be consistent, and each number must still be a safe JavaScript integer
        // after an increment.
        let is_valid = header.index > 0
            && header.index < INTEGER_MAX
            && header.term < INTEGER_MAX
            && header.time.max(header.downtime).max(header.unix_time) < INTEGER_MAX
            && header.revision < header.next_revision
            && header.next_revision < INTEGER_MAX
            && header.conf_index <= header.index
            && (header.end.is_empty() || header.start < header.end);
        if !is_valid {
            return Err(damaged((72, "the header contains invalid values")));
        }
        Ok((header, chunk_bytes_max, checksum))
    }
}

/// The largest safe integer in JavaScript.
const INTEGER_MAX: u64 = (1 << 53) - 1;

/// Returns the length of the header that starts with `bytes`, which must have at least
/// `HEADER_BYTES_MIN` bytes. Checks the length's range, but not the checksum. An error is a byte
/// offset and a description.
pub(super) fn header_length(bytes: &[u8]) -> Result<usize, FormatError> {
    if bytes.len() < HEADER_BYTES_MIN {
        return Err((bytes.len(), "the header is truncated"));
    }
    if bytes[0..8] != HEADER_MAGIC {
        return Err((0, "wrong magic number; not a snapshot"));
    }
    let length = u32_at(bytes, 12) as usize;
    if !(HEADER_BYTES_MIN..=HEADER_BYTES_MAX).contains(&length) || !length.is_multiple_of(8) {
        return Err((12, "the header length is invalid"));
    }
    Ok(length)
}

const _: () = assert!(HEADER_BYTES_MAX <= PART_BYTES_MAX && PART_BYTES_MAX < u32::MAX as usize);

/// Returns the length of the part that starts with `prefix`, or `None` if no part starts there.
/// `is_first` says that the part is the snapshot header. The length is at most `PART_BYTES_MAX`;
/// checksums are not verified. `prefix` must have at least `header::HEADER_BYTES_MIN` bytes, or all
/// remaining bytes of the file.
pub fn part_bytes(prefix: &[u8], is_first: bool) -> Option<usize> {
    if is_first {
        return header_length(prefix).ok();
    }
    if is_trailer(prefix) {
        return Some(TRAILER_BYTES);
    }
    let header = ChunkHeader::decode(prefix, CHUNK_BYTES_READ_MAX).ok()?;
    Some(header.part_bytes())
}
