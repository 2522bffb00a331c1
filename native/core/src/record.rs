//! The encoding of records. The same bytes are stored on the leader's disk, sent over the network,
//! stored on the follower's disk and applied to the state machine.
//!
//! `seal_payload` fills in the header and checksum of a record. `parse` and `records` verify bytes
//! from a disk or a peer, and return views without copying. The leader computes the checksum once,
//! and it is verified on every receipt and every disk read.
//!
//! The `command` module interprets payloads, and the `wal` module stores records.
//!
//! May import: `bytes`.

use crate::bytes::{is_zero, put_u32, put_u64, u32_at, u64_at};

pub const RECORD_HEADER_BYTES: usize = 56;
/// Records start and end at multiples of this.
pub const RECORD_ALIGN: usize = 8;
/// The maximum payload size. Must equal `LIMITS.entryBytesMax` in `ts/base/limits.ts`.
pub const RECORD_PAYLOAD_BYTES_MAX: usize = 10 * 1024 * 1024;
/// The maximum size of a record, including its header.
pub const RECORD_BYTES_MAX: usize = padded_size(RECORD_PAYLOAD_BYTES_MAX);
/// The version of the layout that `seal_payload` documents.
pub const RECORD_VERSION: u8 = 1;

/// An entry without commands. A leader appends one at the start of its term, and whenever the
/// bounds of the Unix time that it carries have to be renewed (see `store/expiry/clock.rs`).
pub const KIND_NOOP: u8 = 1;
/// Batches of client commands.
pub const KIND_COMMANDS: u8 = 2;
/// A new Raft configuration: the payload is a `ConfState`, the FlatBuffers table that lists the
/// group's members.
pub const KIND_CONF: u8 = 3;
/// A shard split. See `command::Split`.
pub const KIND_SPLIT: u8 = 4;
/// The maximum size of an encoded `ConfState`.
pub const CONF_BYTES_MAX: usize = 64 * 1024;

const _: () = assert!(RECORD_HEADER_BYTES.is_multiple_of(RECORD_ALIGN));
const _: () = assert!(RECORD_BYTES_MAX < u32::MAX as usize);

/// An entry's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// One of the `KIND_` constants; never 0.
    pub kind: u8,
    /// The id of the Raft group.
    pub group: u32,
    pub index: u64,
    pub term: u64,
    /// Log time in milliseconds.
    pub time: u64,
    /// The revision of the entry's first command.
    pub first_revision: u64,
    /// The number of commands.
    pub count: u32,
}

impl Header {
    /// Returns the first revision that the next record may use.
    pub fn next_revision(&self) -> u64 {
        self.first_revision.saturating_add(u64::from(self.count))
    }
}

/// The reason why a record cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("the record is truncated after {bytes} bytes")]
    Truncated { bytes: usize },
    #[error(
        "the record's payload length is {bytes} bytes; the limit is {RECORD_PAYLOAD_BYTES_MAX}"
    )]
    TooLarge { bytes: usize },
    #[error(
        "the record's checksum does not match: stored {found:#010x}, computed {computed:#010x}"
    )]
    Checksum { found: u32, computed: u32 },
    #[error("the record has version {found}; this eraft reads version {RECORD_VERSION}")]
    Version { found: u8 },
    #[error("the record has kind 0, or a non-zero reserved field or padding")]
    Reserved,
}

/// Returns the size of a record with the given payload size, including the header and padding.
pub const fn padded_size(payload_bytes: usize) -> usize {
    (RECORD_HEADER_BYTES + payload_bytes).next_multiple_of(RECORD_ALIGN)
}

/// Fills in the header, padding and checksum of `record`. The payload must already be at offset
/// `RECORD_HEADER_BYTES`.
///
/// ```text
/// 0        4        8         9      10      12      16      24     32     40
/// | crc32c | length | version | kind | flags | group | index | term | time | …
/// 40               48      52     56
/// | first revision | count | zero | payload … | zero … |
/// ```
/// Integers are little-endian. `length` is the size of the payload only. `crc32c` covers all
/// following bytes, including the padding. `kind` is never 0, so the zeros of a preallocated file
/// never parse as a record.
///
/// Panics if `record.len()` is not `padded_size(payload_bytes)`, if the payload is too large, or if
/// `kind` is 0.
pub fn seal_payload(record: &mut [u8], payload_bytes: usize, header: &Header) {
    assert!(
        payload_bytes <= RECORD_PAYLOAD_BYTES_MAX,
        "the payload of {payload_bytes} bytes exceeds RECORD_PAYLOAD_BYTES_MAX"
    );
    assert_eq!(
        record.len(),
        padded_size(payload_bytes),
        "the buffer must have the padded size of the record"
    );
    assert!(header.kind != 0, "a record's kind must not be 0");
    put_u32(record, 4, payload_bytes as u32);
    record[8] = RECORD_VERSION;
    record[9] = header.kind;
    record[10..12].fill(0);
    put_u32(record, 12, header.group);
    put_u64(record, 16, header.index);
    put_u64(record, 24, header.term);
    put_u64(record, 32, header.time);
    put_u64(record, 40, header.first_revision);
    put_u32(record, 48, header.count);
    record[52..56].fill(0);
    record[RECORD_HEADER_BYTES + payload_bytes..].fill(0);
    let checksum = crc32c::crc32c(&record[4..]);
    put_u32(record, 0, checksum);
}

/// Builds a sealed record with a copy of `payload`.
pub fn build(payload: &[u8], header: &Header) -> Vec<u8> {
    let mut record = vec![0; padded_size(payload.len())];
    record[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + payload.len()].copy_from_slice(payload);
    seal_payload(&mut record, payload.len(), header);
    record
}

/// One whole record, borrowed.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    bytes: &'a [u8],
    payload_bytes: usize,
}

impl<'a> RecordView<'a> {
    pub fn header(&self) -> Header {
        Header {
            kind: self.bytes[9],
            group: u32_at(self.bytes, 12),
            index: u64_at(self.bytes, 16),
            term: u64_at(self.bytes, 24),
            time: u64_at(self.bytes, 32),
            first_revision: u64_at(self.bytes, 40),
            count: u32_at(self.bytes, 48),
        }
    }

    /// Returns the payload, without padding.
    pub fn payload(&self) -> &'a [u8] {
        &self.bytes[RECORD_HEADER_BYTES..RECORD_HEADER_BYTES + self.payload_bytes]
    }

    /// Returns the whole record, including the header and padding.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// Returns the checksum that is stored in the header.
    pub fn checksum(&self) -> u32 {
        u32_at(self.bytes, 0)
    }
}

/// A record, or the reason why the bytes are not one.
pub type Parsed<'a> = Result<RecordView<'a>, RecordError>;

/// Parses the record at the start of `bytes` and verifies its checksum. Ignores any bytes after the
/// record.
pub fn parse(bytes: &[u8]) -> Parsed<'_> {
    let view = split_first_record(bytes)?;
    let computed = crc32c::crc32c(&view.bytes[4..]);
    if computed != view.checksum() {
        return Err(RecordError::Checksum {
            found: view.checksum(),
            computed,
        });
    }
    check_version_and_reserved(view)
}

/// Like `parse`, but skips the checksum. Use it only for bytes that this process has already sealed
/// or verified.
pub fn parse_trusted(bytes: &[u8]) -> Parsed<'_> {
    check_version_and_reserved(split_first_record(bytes)?)
}

/// Iterates over the records in `bytes`, verifying each with `parse`. Stops after the first error.
pub fn records(bytes: &[u8]) -> impl Iterator<Item = Parsed<'_>> {
    iterate(bytes, parse)
}

/// Like `records`, but skips the checksums. Use it only for bytes that this process has already
/// sealed or verified.
pub fn records_without_checksum_check(bytes: &[u8]) -> impl Iterator<Item = Parsed<'_>> {
    iterate(bytes, parse_trusted)
}

fn iterate(mut bytes: &[u8], parse: fn(&[u8]) -> Parsed<'_>) -> impl Iterator<Item = Parsed<'_>> {
    std::iter::from_fn(move || {
        let parsed = (!bytes.is_empty()).then(|| parse(bytes))?;
        bytes = parsed.map_or(&[], |view| &bytes[view.bytes.len()..]);
        Some(parsed)
    })
}

/// Finds the end of the first record. Validates only its length.
fn split_first_record(bytes: &[u8]) -> Parsed<'_> {
    if bytes.len() < RECORD_HEADER_BYTES {
        return Err(RecordError::Truncated { bytes: bytes.len() });
    }
    let payload_bytes = u32_at(bytes, 4) as usize;
    if payload_bytes > RECORD_PAYLOAD_BYTES_MAX {
        return Err(RecordError::TooLarge {
            bytes: payload_bytes,
        });
    }
    match bytes.get(..padded_size(payload_bytes)) {
        Some(bytes) => Ok(RecordView {
            bytes,
            payload_bytes,
        }),
        None => Err(RecordError::Truncated { bytes: bytes.len() }),
    }
}

/// Checks the version, the kind and the reserved bytes. `parse` calls it after verifying the
/// checksum, so that a flipped bit is reported as corruption and not as a newer format.
fn check_version_and_reserved(view: RecordView<'_>) -> Parsed<'_> {
    let bytes = view.bytes;
    if bytes[8] != RECORD_VERSION {
        return Err(RecordError::Version { found: bytes[8] });
    }
    let padding = &bytes[RECORD_HEADER_BYTES + view.payload_bytes..];
    let reserved_fields = [&bytes[10..12], &bytes[52..56], padding];
    if bytes[9] == 0 || !reserved_fields.into_iter().all(is_zero) {
        return Err(RecordError::Reserved);
    }
    Ok(view)
}
