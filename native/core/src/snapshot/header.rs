//! The snapshot header; see docs/internals/snapshot-format.md. Any change requires a new format
//! version.

use std::path::Path;

use super::SnapshotError;
use super::format::{
    CHUNK_BYTES_MAX, CHUNK_BYTES_READ_MAX, ChunkHeader, FormatError, PART_BYTES_MAX, SnapshotKey,
    TRAILER_BYTES, is_trailer,
};
use crate::bytes::{is_zero, nonzero, put_u32, put_u64, u32_at, u64_at};
use crate::command::NUMBER_MAX;
use crate::command::limits::KEY_BYTES_MAX;

pub use crate::record::CONF_BYTES_MAX;

pub const VERSION: u32 = 9;

/// The size of the fields before `conf`.
const HEADER_FIXED_BYTES: usize = 176;
/// The checksum and four zero bytes that end the header.
pub(super) const HEADER_SUFFIX_BYTES: usize = 8;
/// What the headers of all format versions have: the magic number, the version, the length and the
/// suffix.
pub const HEADER_BYTES_MIN: usize = 16 + HEADER_SUFFIX_BYTES;
const HEADER_BYTES_MAX: usize =
    HEADER_FIXED_BYTES + CONF_BYTES_MAX + 2 * KEY_BYTES_MAX + HEADER_SUFFIX_BYTES;
const HEADER_MAGIC: [u8; 8] = *b"ERAFTSNP";

const KIND_RAFT: u8 = 1;
const KIND_FULL_BACKUP: u8 = 2;
const KIND_INCREMENTAL_BACKUP: u8 = 3;

/// The offsets of the fields that follow the magic number.
mod at {
    pub const VERSION: usize = 8;
    pub const HEADER_LENGTH: usize = 12;
    pub const CHUNK_LIMIT: usize = 16;
    pub const GROUP: usize = 20;
    pub const BOOTSTRAP_ID: usize = 24;
    pub const CLUSTER_ID: usize = 40;
    pub const ID: usize = 56;
    pub const INDEX: usize = 72;
    pub const TERM: usize = 80;
    pub const TIME: usize = 88;
    pub const REVISION: usize = 96;
    pub const NEXT_REVISION: usize = 104;
    pub const CONF_INDEX: usize = 112;
    pub const DOWNTIME: usize = 120;
    pub const UNIX_TIME: usize = 128;
    pub const CREATED_AT: usize = 136;
    pub const KIND: usize = 144;
    pub const SYSTEM: usize = 145;
    pub const RESERVED: usize = 146;
    pub const CONF_LENGTH: usize = 148;
    pub const START_LENGTH: usize = 152;
    pub const END_LENGTH: usize = 156;
    pub const ORIGIN_NODE: usize = 160;
    pub const ORIGIN_INCARNATION: usize = 168;
}

/// An id that distinguishes snapshots, even those with the same index and term.
pub type SnapshotId = [u8; 16];

/// The node that made a backup file, and its incarnation at that time. A copy of the cluster has
/// the same ids, but other incarnations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Origin {
    pub node: u64,
    pub incarnation: u64,
}

impl Origin {
    pub const BYTES: usize = 16;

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

/// A verified header, with the values that are needed to verify the parts after it.
pub struct DecodedHeader {
    pub header: Header,
    /// The maximum uncompressed size of a chunk.
    pub chunk_bytes_max: usize,
    pub checksum: u32,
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
        put_u32(&mut out, at::VERSION, VERSION);
        put_u32(&mut out, at::CHUNK_LIMIT, CHUNK_BYTES_MAX as u32);
        put_u32(&mut out, at::GROUP, self.group);
        out[at::BOOTSTRAP_ID..at::CLUSTER_ID].copy_from_slice(&self.bootstrap_id);
        out[at::CLUSTER_ID..at::ID].copy_from_slice(&self.cluster_id.unwrap_or_default());
        out[at::ID..at::INDEX].copy_from_slice(&self.id);
        put_u64(&mut out, at::INDEX, self.index);
        put_u64(&mut out, at::TERM, self.term);
        put_u64(&mut out, at::TIME, self.time);
        put_u64(&mut out, at::REVISION, self.revision);
        put_u64(&mut out, at::NEXT_REVISION, self.next_revision);
        put_u64(&mut out, at::CONF_INDEX, conf_index);
        put_u64(&mut out, at::DOWNTIME, self.downtime);
        put_u64(&mut out, at::UNIX_TIME, self.unix_time.unwrap_or_default());
        put_u64(
            &mut out,
            at::CREATED_AT,
            self.created_at_ms().unwrap_or_default(),
        );
        out[at::KIND] = match self.kind {
            SnapshotKind::Raft => KIND_RAFT,
            SnapshotKind::FullBackup { .. } => KIND_FULL_BACKUP,
            SnapshotKind::IncrementalBackup { .. } => KIND_INCREMENTAL_BACKUP,
        };
        out[at::SYSTEM] = self.system.into();
        if let Some(origin) = self.origin() {
            put_u64(&mut out, at::ORIGIN_NODE, origin.node);
            put_u64(&mut out, at::ORIGIN_INCARNATION, origin.incarnation);
        }
        for (offset, field) in [
            (at::CONF_LENGTH, &conf),
            (at::START_LENGTH, &self.start),
            (at::END_LENGTH, &self.end),
        ] {
            put_u32(&mut out, offset, field.len() as u32);
            out.extend_from_slice(field);
        }
        let checksum_offset = out.len().next_multiple_of(8);
        out.resize(checksum_offset + HEADER_SUFFIX_BYTES, 0);
        put_u32(
            &mut out,
            at::HEADER_LENGTH,
            (checksum_offset + HEADER_SUFFIX_BYTES) as u32,
        );
        let checksum = crc32c::crc32c(&out[..checksum_offset]);
        put_u32(&mut out, checksum_offset, checksum);
        out
    }

    /// Decodes and verifies a whole header.
    pub fn decode(bytes: &[u8], file: &Path) -> Result<DecodedHeader, SnapshotError> {
        let damaged = |error| SnapshotError::damaged(file, 0, error);
        let length = header_length(bytes).map_err(damaged)?;
        if length != bytes.len() {
            return Err(damaged((
                at::HEADER_LENGTH,
                "the header length does not match",
            )));
        }
        let (body, suffix) = bytes.split_at(length - HEADER_SUFFIX_BYTES);
        let checksum = crc32c::crc32c(body);
        if u32_at(suffix, 0) != checksum || !is_zero(&suffix[4..]) {
            return Err(damaged((0, "header checksum mismatch")));
        }
        let found = u32_at(bytes, at::VERSION);
        if found != VERSION {
            return Err(SnapshotError::Version {
                file: file.to_path_buf(),
                found,
                supported: VERSION,
            });
        }
        let header =
            Header::decode_fields(body).ok_or_else(|| damaged((0, "the header is malformed")))?;
        let chunk_bytes_max = u32_at(bytes, at::CHUNK_LIMIT) as usize;
        if !header.is_consistent() || chunk_bytes_max > CHUNK_BYTES_READ_MAX {
            return Err(damaged((
                at::CHUNK_LIMIT,
                "the header contains invalid values",
            )));
        }
        Ok(DecodedHeader {
            header,
            chunk_bytes_max,
            checksum,
        })
    }

    /// Decodes the bytes before the checksum.
    fn decode_fields(bytes: &[u8]) -> Option<Header> {
        let mut rest = bytes.get(HEADER_FIXED_BYTES..)?;
        let mut take = |offset| rest.split_off(..u32_at(bytes, offset) as usize);
        let (conf, start, end) = (
            take(at::CONF_LENGTH)?,
            take(at::START_LENGTH)?,
            take(at::END_LENGTH)?,
        );
        let conf_index = u64_at(bytes, at::CONF_INDEX);
        let origin = Origin::decode(&bytes[at::ORIGIN_NODE..][..Origin::BYTES]);
        let is_valid = rest.len() < 8
            && is_zero(rest)
            && bytes[at::SYSTEM] <= 1
            && is_zero(&bytes[at::RESERVED..at::CONF_LENGTH])
            && (conf_index == 0 || !conf.is_empty());
        is_valid.then_some(Header {
            kind: match (bytes[at::KIND], u64_at(bytes, at::CREATED_AT), origin) {
                (KIND_RAFT, 0, None) => SnapshotKind::Raft,
                (KIND_FULL_BACKUP, created_at_ms, _) => SnapshotKind::FullBackup {
                    created_at_ms,
                    origin,
                },
                (KIND_INCREMENTAL_BACKUP, created_at_ms, None) => {
                    SnapshotKind::IncrementalBackup { created_at_ms }
                }
                _ => return None,
            },
            bootstrap_id: *bytes[at::BOOTSTRAP_ID..].first_chunk()?,
            cluster_id: nonzero(*bytes[at::CLUSTER_ID..].first_chunk()?),
            group: u32_at(bytes, at::GROUP),
            id: *bytes[at::ID..].first_chunk()?,
            index: u64_at(bytes, at::INDEX),
            term: u64_at(bytes, at::TERM),
            time: u64_at(bytes, at::TIME),
            downtime: u64_at(bytes, at::DOWNTIME),
            unix_time: nonzero(u64_at(bytes, at::UNIX_TIME)),
            revision: u64_at(bytes, at::REVISION),
            next_revision: u64_at(bytes, at::NEXT_REVISION),
            conf: (!conf.is_empty()).then(|| (conf_index, conf.to_vec())),
            start: start.to_vec(),
            end: end.to_vec(),
            system: bytes[at::SYSTEM] == 1,
        })
    }

    /// The fields must agree, and each number must still be a safe JavaScript integer after an
    /// increment.
    fn is_consistent(&self) -> bool {
        let integer_max = NUMBER_MAX as u64;
        let is_valid_conf =
            |(index, conf): &(u64, Vec<u8>)| *index <= self.index && conf.len() <= CONF_BYTES_MAX;
        self.index > 0
            && self.index.max(self.term).max(self.next_revision) < integer_max
            && self.time.max(self.downtime) < integer_max
            && self.unix_time.max(self.created_at_ms()) < Some(integer_max)
            && self.revision < self.next_revision
            && self.conf.as_ref().is_none_or(is_valid_conf)
            && self.start.len().max(self.end.len()) <= KEY_BYTES_MAX
            && (self.end.is_empty() || self.start < self.end)
    }
}

/// Returns the length of the header that starts with `bytes`, which must have at least
/// `HEADER_BYTES_MIN` bytes. Checks the length's range, but not the checksum.
pub(super) fn header_length(bytes: &[u8]) -> Result<usize, FormatError> {
    if bytes.len() < HEADER_BYTES_MIN {
        return Err((bytes.len(), "the header is truncated"));
    }
    if bytes[0..8] != HEADER_MAGIC {
        return Err((0, "wrong magic number; not a snapshot"));
    }
    let length = u32_at(bytes, at::HEADER_LENGTH) as usize;
    if !(HEADER_BYTES_MIN..=HEADER_BYTES_MAX).contains(&length) || !length.is_multiple_of(8) {
        return Err((at::HEADER_LENGTH, "the header length is invalid"));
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
