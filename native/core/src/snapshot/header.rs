//! The snapshot header; see docs/internals/snapshot-format.md. Any change requires a new format
//! version.

use std::path::Path;

use super::SnapshotError;
use super::format::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_READ_MAX, ChunkHeader, FormatError, PART_BYTES_MAX, SnapshotKey,
    TRAILER_BYTES, is_trailer,
};
use crate::bytes::{is_zero, nonzero, put_u32, put_u64, u32_at, u64_at};
use crate::command::limits::KEY_BYTES_MAX;

pub use crate::record::CONF_BYTES_MAX;

pub const VERSION: u32 = 9;

/// The size of the fields before `conf`.
pub(super) const HEADER_FIXED_BYTES: usize = 176;
/// The checksum and four zero bytes that end the header.
const HEADER_SUFFIX_BYTES: usize = 8;
/// What the headers of all format versions have: the magic number, the version, the length and the
/// suffix.
pub const HEADER_BYTES_MIN: usize = 16 + HEADER_SUFFIX_BYTES;
const HEADER_BYTES_MAX: usize =
    HEADER_FIXED_BYTES + CONF_BYTES_MAX + 2 * KEY_BYTES_MAX + HEADER_SUFFIX_BYTES;
const HEADER_MAGIC: [u8; 8] = *b"ERAFTSNP";
/// The largest safe integer in JavaScript.
const INTEGER_MAX: u64 = (1 << 53) - 1;

/// A random id that distinguishes snapshots, even those with the same index and term.
pub type SnapshotId = [u8; 16];

/// The node that made a backup file, and its incarnation at that time. A copy of the cluster has
/// the same ids, but other incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub node: u64,
    pub incarnation: u64,
}

impl Origin {
    /// Decodes `| node u64 | incarnation u64 |`, which is all zeros if there is no origin.
    pub fn decode(bytes: &[u8]) -> Option<Origin> {
        let (node, incarnation) = (u64_at(bytes, 0), u64_at(bytes, 8));
        (!is_zero(bytes)).then_some(Origin { node, incarnation })
    }
}

/// What a snapshot is for. `created_at_ms` is the Unix time at which the backup was made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SnapshotKind {
    #[default]
    Raft,
    FullBackup {
        created_at_ms: u64,
        origin: Option<Origin>,
    },
    /// The rows are the changes since an earlier backup.
    IncrementalBackup { created_at_ms: u64 },
}

/// The metadata of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Header {
    pub kind: SnapshotKind,
    /// The bootstrap id of the node that created the snapshot.
    pub bootstrap_id: [u8; 16],
    /// The cluster's random id. `None` if it has none yet.
    pub cluster_id: Option<[u8; 16]>,
    /// The Raft group that the snapshot was taken from. The snapshot's rows do not contain the
    /// group id.
    pub group: u32,
    pub id: SnapshotId,
    /// The index of the last entry included.
    pub index: u64,
    pub term: u64,
    /// The log time at that entry, in milliseconds.
    pub time: u64,
    /// The downtime by then, in milliseconds.
    pub downtime: u64,
    /// An upper bound of the Unix time at that entry, in milliseconds, if one is known.
    pub unix_time: Option<u64>,
    /// The last revision assigned up to that entry.
    pub revision: u64,
    /// The lowest revision that the next entry may use. It can exceed `revision + 1`, because
    /// revisions may have gaps.
    pub next_revision: u64,
    /// The log index and the encoding of the group's Raft configuration, if one was saved.
    pub conf: Option<(u64, Vec<u8>)>,
    /// The key range `start..end`. An empty bound is unbounded.
    pub start: Vec<u8>,
    pub end: Vec<u8>,
    /// True if the rows are system keys rather than client data.
    pub system: bool,
}

impl Header {
    pub fn key(&self) -> SnapshotKey {
        (self.group, self.index, self.term)
    }

    /// Returns the Unix time at which a backup was made, or `None` for a Raft snapshot.
    pub fn created_at_ms(&self) -> Option<u64> {
        match self.kind {
            SnapshotKind::Raft => None,
            SnapshotKind::FullBackup { created_at_ms, .. }
            | SnapshotKind::IncrementalBackup { created_at_ms } => Some(created_at_ms),
        }
    }

    pub fn origin(&self) -> Option<Origin> {
        match self.kind {
            SnapshotKind::FullBackup { origin, .. } => origin,
            _ => None,
        }
    }

    pub fn is_incremental(&self) -> bool {
        matches!(self.kind, SnapshotKind::IncrementalBackup { .. })
    }

    /// Panics if `conf` is longer than `CONF_BYTES_MAX`, or a range bound is longer than
    /// `KEY_BYTES_MAX`.
    pub fn encode(&self) -> Vec<u8> {
        let (conf_index, conf) = self.conf.clone().unwrap_or_default();
        assert!(conf.len() <= CONF_BYTES_MAX);
        assert!(self.start.len().max(self.end.len()) <= KEY_BYTES_MAX);
        let mut out = vec![0; HEADER_FIXED_BYTES];
        out[0..8].copy_from_slice(&HEADER_MAGIC);
        put_u32(&mut out, 8, VERSION);
        put_u32(&mut out, 16, CHUNK_BYTES_MAX as u32);
        put_u32(&mut out, 20, self.group);
        out[24..40].copy_from_slice(&self.bootstrap_id);
        out[40..56].copy_from_slice(&self.cluster_id.unwrap_or_default());
        out[56..72].copy_from_slice(&self.id);
        put_u64(&mut out, 72, self.index);
        put_u64(&mut out, 80, self.term);
        put_u64(&mut out, 88, self.time);
        put_u64(&mut out, 96, self.revision);
        put_u64(&mut out, 104, self.next_revision);
        put_u64(&mut out, 112, conf_index);
        put_u64(&mut out, 120, self.downtime);
        put_u64(&mut out, 128, self.unix_time.unwrap_or_default());
        put_u64(&mut out, 136, self.created_at_ms().unwrap_or_default());
        out[144] = match self.kind {
            SnapshotKind::Raft => 1,
            SnapshotKind::FullBackup { .. } => 2,
            SnapshotKind::IncrementalBackup { .. } => 3,
        };
        out[145] = self.system.into();
        if let Some(origin) = self.origin() {
            put_u64(&mut out, 160, origin.node);
            put_u64(&mut out, 168, origin.incarnation);
        }
        for (offset, field) in [(148, &conf), (152, &self.start), (156, &self.end)] {
            put_u32(&mut out, offset, field.len() as u32);
            out.extend_from_slice(field);
        }
        let checksum_offset = out.len().next_multiple_of(8);
        out.resize(checksum_offset + HEADER_SUFFIX_BYTES, 0);
        put_u32(&mut out, 12, (checksum_offset + HEADER_SUFFIX_BYTES) as u32);
        let checksum = crc32c::crc32c(&out[..checksum_offset]);
        put_u32(&mut out, checksum_offset, checksum);
        out
    }

    /// Decodes and verifies a whole header. Also returns the maximum uncompressed chunk size and
    /// the header's checksum.
    pub fn decode(bytes: &[u8], file: &Path) -> Result<(Header, usize, u32), SnapshotError> {
        let damaged = |error| SnapshotError::damaged(file, 0, error);
        let length = header_length(bytes).map_err(damaged)?;
        if length != bytes.len() {
            return Err(damaged((12, "the header length does not match")));
        }
        let (body, suffix) = bytes.split_at(length - HEADER_SUFFIX_BYTES);
        let checksum = crc32c::crc32c(body);
        if u32_at(suffix, 0) != checksum || !is_zero(&suffix[4..]) {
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
        let header =
            Header::decode_fields(body).ok_or_else(|| damaged((0, "the header is malformed")))?;
        let chunk_bytes_max = u32_at(bytes, 16) as usize;
        if !header.is_consistent() || chunk_bytes_max > CHUNK_BYTES_READ_MAX {
            return Err(damaged((16, "the header contains invalid values")));
        }
        Ok((header, chunk_bytes_max, checksum))
    }

    /// Decodes the bytes before the checksum.
    fn decode_fields(bytes: &[u8]) -> Option<Header> {
        let mut rest = bytes.get(HEADER_FIXED_BYTES..)?;
        let mut take = |offset| rest.split_off(..u32_at(bytes, offset) as usize);
        let (conf, start, end) = (take(148)?, take(152)?, take(156)?);
        let conf_index = u64_at(bytes, 112);
        let origin = Origin::decode(&bytes[160..176]);
        let is_valid = rest.len() < 8
            && is_zero(rest)
            && bytes[145] <= 1
            && is_zero(&bytes[146..148])
            && (conf_index == 0 || !conf.is_empty());
        is_valid.then_some(Header {
            kind: match (bytes[144], u64_at(bytes, 136), origin) {
                (1, 0, None) => SnapshotKind::Raft,
                (2, created_at_ms, _) => SnapshotKind::FullBackup {
                    created_at_ms,
                    origin,
                },
                (3, created_at_ms, None) => SnapshotKind::IncrementalBackup { created_at_ms },
                _ => return None,
            },
            bootstrap_id: *bytes[24..].first_chunk()?,
            cluster_id: nonzero(*bytes[40..].first_chunk()?),
            group: u32_at(bytes, 20),
            id: *bytes[56..].first_chunk()?,
            index: u64_at(bytes, 72),
            term: u64_at(bytes, 80),
            time: u64_at(bytes, 88),
            downtime: u64_at(bytes, 120),
            unix_time: nonzero(u64_at(bytes, 128)),
            revision: u64_at(bytes, 96),
            next_revision: u64_at(bytes, 104),
            conf: (!conf.is_empty()).then(|| (conf_index, conf.to_vec())),
            start: start.to_vec(),
            end: end.to_vec(),
            system: bytes[145] == 1,
        })
    }

    /// The fields must agree, and each number must still be a safe JavaScript integer after an
    /// increment.
    fn is_consistent(&self) -> bool {
        let is_valid_conf =
            |(index, conf): &(u64, Vec<u8>)| *index <= self.index && conf.len() <= CONF_BYTES_MAX;
        self.index > 0
            && self.index.max(self.term).max(self.next_revision) < INTEGER_MAX
            && self.time.max(self.downtime) < INTEGER_MAX
            && self.unix_time.max(self.created_at_ms()) < Some(INTEGER_MAX)
            && self.revision < self.next_revision
            && self.conf.as_ref().is_none_or(is_valid_conf)
            && self.start.len().max(self.end.len()) <= KEY_BYTES_MAX
            && (self.end.is_empty() || self.start < self.end)
    }
}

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
/// checksums are not verified. `prefix` must have at least `CHUNK_HEADER_BYTES` bytes, or all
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
