//! Hand-written FlatBuffers encoders for the responses of `proto/command.fbs`. Each message has a
//! fixed part, a vector of headers and a vector of bytes, written front to back.
//! `FlatBufferBuilder` is not used because it would copy everything twice. An *entry* is the result
//! for one key, not a log entry.
//!
//! Messages are appended to `out`. The diagram above each encoder shows the offsets of its fields
//! from the start of the message. An arrow marks a pointer, `zero` is padding, and `n` is the
//! length of a vector. The field `log_time` is left zero here, and is filled in when the response
//! is sent (ts/proto/response-log-time.ts).

use eraft_redis::ValueType;

use crate::bytes::{put_u32, put_u64};
use crate::command::limits::REPLY_BYTES_MAX;
use crate::store::db::value::ClientValue;

/// The encoded size of a `CommandResult`.
pub(super) const RESULT_BYTES: usize = 24;
/// The encoded size of an `EntryHeader`: value length (u32), key length and flags (u32), operand
/// (u64).
const ENTRY_BYTES: usize = 16;
const ENTRY_FLAGS_OFFSET: usize = 4;
const ENTRY_OPERAND_OFFSET: usize = 8;
/// A flag in `EntryHeader.key_length_and_flags`: the key exists.
const PRESENT: u32 = 1 << 31;
/// A flag in `EntryHeader.key_length_and_flags`: the value did not fit in the response.
const VALUE_OMITTED: u32 = 1 << 30;
/// A flag in `EntryHeader.key_length_and_flags`: an expiry time follows the value.
const HAS_TTL: u32 = 1 << 29;
/// The position of the `ValueType` in `EntryHeader.key_length_and_flags`.
const TYPE_SHIFT: u32 = 26;

/// Returns the size of an encoded expiry time. A permanent key has none.
#[inline]
pub(super) fn expiry_bytes(expires_at: Option<u64>) -> usize {
    expires_at.map_or(0, |_| size_of::<u64>())
}

#[inline]
pub(super) fn append_expiry(out: &mut Vec<u8>, expires_at: Option<u64>) {
    if let Some(expires_at) = expires_at {
        out.extend_from_slice(&expires_at.to_le_bytes());
    }
}

#[inline]
fn ttl_flag(expires_at: Option<u64>) -> u32 {
    if expires_at.is_some() { HAS_TTL } else { 0 }
}

/// The offsets of the root table and its vtable, which are the same in every message.
const TABLE_OFFSET: usize = 20;
const VTABLE_OFFSET: usize = 4;
/// The offset given for a field that the message does not have.
const FIELD_OMITTED: usize = 0;
/// The size of the length that precedes a vector's elements.
const LENGTH_BYTES: usize = 4;

/// Appends the root offset, the vtable, and a zeroed table that ends at `table_end`.
/// `field_offsets` is in the schema's field order. Returns the message's offset in `out`.
fn begin_message(out: &mut Vec<u8>, field_offsets: &[usize], table_end: usize) -> usize {
    let start = out.len();
    out.extend_from_slice(&(TABLE_OFFSET as u32).to_le_bytes());
    // A vtable starts with its own size and the table's size, two bytes each.
    out.extend_from_slice(&(4 + 2 * field_offsets.len() as u16).to_le_bytes());
    out.extend_from_slice(&((table_end - TABLE_OFFSET) as u16).to_le_bytes());
    for &field in field_offsets {
        let offset_in_table = match field {
            FIELD_OMITTED => 0,
            _ => field - TABLE_OFFSET,
        };
        out.extend_from_slice(&(offset_in_table as u16).to_le_bytes());
    }
    out.resize(start + table_end, 0);
    let distance_to_vtable = (TABLE_OFFSET - VTABLE_OFFSET) as u32;
    put_u32(out, start + TABLE_OFFSET, distance_to_vtable);
    start
}

/// Makes `field` point to `target`. Both are offsets in the message that begins at `start`.
fn put_pointer(out: &mut [u8], start: usize, field: usize, target: usize) {
    put_u32(out, start + field, (target - field) as u32);
}

/// The scalar fields of a `ResultBatch`, the response to one client's batch of commands.
#[derive(Clone, Copy)]
pub(super) struct ResultBatchHeader {
    pub(super) status: u8,
    /// `None` if no command was executed, or the revision is no longer known.
    pub(super) first_revision: Option<u64>,
    pub(super) count: u32,
    /// The sequence number of the last batch that was applied for the client's session.
    pub(super) last_sequence: Option<u64>,
}

/// Appends a `ResultBatch`. `results` holds encoded `CommandResult`s. If it is empty, both vectors
/// are omitted and the message has 56 bytes.
///
/// ```text
/// 0    4      20          24             32            40    44       48    52     56   60         64
/// root vtable vtable→   | first_revision last_sequence count results→ data→ status zero | n, results … | n, data …
/// ```
pub(super) fn write_result_batch(
    out: &mut Vec<u8>,
    header: ResultBatchHeader,
    results: &[u8],
    data: &[u8],
) {
    const FIRST_REVISION: usize = 24;
    const LAST_SEQUENCE: usize = 32;
    const COUNT: usize = 40;
    const RESULTS: usize = 44;
    const DATA: usize = 48;
    const STATUS: usize = 52;
    const TABLE_END: usize = 56;
    const FIRST_RESULT: usize = 64;
    let (results_field, data_field) = if results.is_empty() {
        (FIELD_OMITTED, FIELD_OMITTED)
    } else {
        (RESULTS, DATA)
    };
    let fields = [
        STATUS,
        FIRST_REVISION,
        COUNT,
        LAST_SEQUENCE,
        results_field,
        data_field,
    ];
    let start = begin_message(out, &fields, TABLE_END);
    for (field, number) in [
        (FIRST_REVISION, header.first_revision),
        (LAST_SEQUENCE, header.last_sequence),
    ] {
        put_u64(out, start + field, number.unwrap_or(0));
    }
    put_u32(out, start + COUNT, header.count);
    out[start + STATUS] = header.status;
    if results.is_empty() {
        return;
    }
    put_pointer(out, start, RESULTS, FIRST_RESULT - LENGTH_BYTES);
    put_pointer(out, start, DATA, FIRST_RESULT + results.len());
    out.extend_from_slice(&[0; 4]); // padding
    out.extend_from_slice(&((results.len() / RESULT_BYTES) as u32).to_le_bytes());
    out.extend_from_slice(results);
    out.extend_from_slice(&(data.len() as u32).to_le_bytes());
    out.extend_from_slice(data);
}

/// Writes a `ReadResult` of `count` entries, one after the other, into `out`.
///
/// ```text
/// 0    4      20          24       32       36    40         48   52 56
/// root vtable vtable→   | revision entries→ data→ log_time | zero n, entries … | n, data …
/// ```
pub(super) struct ReadResultWriter<'o> {
    out: &'o mut Vec<u8>,
    start: usize,
    next_entry_offset: usize,
    data_offset: usize,
}

const READ_ENTRIES_OFFSET: usize = 56;

/// An entry that is already in the `ReadResult`.
#[derive(Clone, Copy)]
pub(super) struct WrittenEntry {
    revision: u64,
    expires_at: Option<u64>,
    value_type: ValueType,
    length: usize,
    /// The offset of the value in `out`, or `None` if the value was omitted.
    value_offset: Option<usize>,
}

impl<'o> ReadResultWriter<'o> {
    pub(super) fn new(out: &'o mut Vec<u8>, revision: u64, count: usize) -> ReadResultWriter<'o> {
        const REVISION: usize = 24;
        const ENTRIES: usize = 32;
        const DATA: usize = 36;
        const LOG_TIME: usize = 40;
        const TABLE_END: usize = 48;
        const ENTRY_COUNT: usize = READ_ENTRIES_OFFSET - LENGTH_BYTES;
        let start = begin_message(out, &[REVISION, ENTRIES, DATA, LOG_TIME], TABLE_END);
        let data_offset = start + READ_ENTRIES_OFFSET + count * ENTRY_BYTES;
        put_u64(out, start + REVISION, revision);
        put_pointer(out, start, ENTRIES, ENTRY_COUNT);
        put_pointer(out, start, DATA, data_offset - start);
        out.resize(data_offset + LENGTH_BYTES, 0);
        put_u32(out, start + ENTRY_COUNT, count as u32);
        ReadResultWriter {
            out,
            start,
            next_entry_offset: start + READ_ENTRIES_OFFSET,
            data_offset,
        }
    }

    /// Adds an entry for a key that does not exist.
    pub(super) fn push_absent(&mut self, absence_token: Option<u64>) {
        let operand = absence_token.unwrap_or(0);
        put_u64(
            self.out,
            self.next_entry_offset + ENTRY_OPERAND_OFFSET,
            operand,
        );
        self.next_entry_offset += ENTRY_BYTES;
    }

    /// Adds an entry for an existing key.
    pub(super) fn push_present(&mut self, stored: ClientValue<'_>) -> WrittenEntry {
        let (value, expires_at) = (stored.bytes, stored.expires_at);
        let fits = self.fits(value.len() + expiry_bytes(expires_at));
        let written = WrittenEntry {
            revision: stored.revision,
            expires_at,
            value_type: stored.value_type,
            length: value.len(),
            value_offset: fits.then_some(self.out.len()),
        };
        if fits {
            self.out.extend_from_slice(value);
            append_expiry(self.out, expires_at);
        }
        self.write_entry_header(&written);
        written
    }

    /// Adds another copy of an earlier entry.
    pub(super) fn push_duplicate(&mut self, written: WrittenEntry) {
        let bytes = written.length + expiry_bytes(written.expires_at);
        let offset = written.value_offset.filter(|_| self.fits(bytes));
        if let Some(offset) = offset {
            self.out.extend_from_within(offset..offset + bytes);
        }
        self.write_entry_header(&WrittenEntry {
            value_offset: offset,
            ..written
        });
    }

    /// Adds an entry for a key that was skipped because the request had read too much.
    pub(super) fn push_unread(&mut self) {
        put_u32(
            self.out,
            self.next_entry_offset + ENTRY_FLAGS_OFFSET,
            VALUE_OMITTED,
        );
        self.next_entry_offset += ENTRY_BYTES;
    }

    fn fits(&self, bytes: usize) -> bool {
        self.out.len() - self.start + bytes <= REPLY_BYTES_MAX
    }

    fn write_entry_header(&mut self, written: &WrittenEntry) {
        let flags = (written.value_type as u32) << TYPE_SHIFT
            | match written.value_offset {
                Some(_) => ttl_flag(written.expires_at),
                None => VALUE_OMITTED,
            };
        put_u32(self.out, self.next_entry_offset, written.length as u32);
        put_u32(
            self.out,
            self.next_entry_offset + ENTRY_FLAGS_OFFSET,
            PRESENT | flags,
        );
        put_u64(
            self.out,
            self.next_entry_offset + ENTRY_OPERAND_OFFSET,
            written.revision,
        );
        self.next_entry_offset += ENTRY_BYTES;
    }

    pub(super) fn finish(self) {
        let bytes = self.out.len() - self.data_offset - LENGTH_BYTES;
        put_u32(self.out, self.data_offset, bytes as u32);
    }
}

/// Appends a `ReadResult` without entries. `write` appends the contents of its field `redis`.
pub(super) fn write_redis_result<T>(
    out: &mut Vec<u8>,
    revision: u64,
    write: impl FnOnce(&mut Vec<u8>) -> T,
) -> T {
    const REVISION: usize = 24;
    const LOG_TIME: usize = 32;
    const REDIS: usize = 40;
    const TABLE_END: usize = 44;
    let fields = [REVISION, FIELD_OMITTED, FIELD_OMITTED, LOG_TIME, REDIS];
    let start = begin_message(out, &fields, TABLE_END);
    put_u64(out, start + REVISION, revision);
    put_pointer(out, start, REDIS, TABLE_END);
    append_u32(out, 0);
    let result = write(out);
    let length = out.len() - start - TABLE_END - LENGTH_BYTES;
    put_u32(out, start + TABLE_END, length as u32);
    result
}

/// Collects the entries of one `ScanPage`.
#[derive(Default)]
pub(super) struct ScanPageWriter {
    entries: Vec<u8>,
    data: Vec<u8>,
}

/// The scalar fields of a `ScanPage`.
#[derive(Clone, Copy)]
pub(super) struct ScanPageHeader {
    pub(super) revision: u64,
    pub(super) has_more: bool,
    pub(super) snapshot_id: Option<u64>,
}

const PAGE_ENTRIES_OFFSET: usize = 64;

impl ScanPageWriter {
    pub(super) fn count(&self) -> usize {
        self.entries.len() / ENTRY_BYTES
    }

    /// Returns the size that the page would have with one more entry, whose key, value and expiry
    /// time total `bytes`.
    pub(super) fn bytes_with_entry(&self, bytes: usize) -> usize {
        let entries_end = PAGE_ENTRIES_OFFSET + self.entries.len() + ENTRY_BYTES;
        entries_end + LENGTH_BYTES + self.data.len() + bytes
    }

    pub(super) fn push(&mut self, key: &[u8], stored: ClientValue<'_>) {
        let (value, expires_at) = (stored.bytes, stored.expires_at);
        let flags = PRESENT | ttl_flag(expires_at) | (stored.value_type as u32) << TYPE_SHIFT;
        append_u32(&mut self.entries, value.len());
        append_u32(&mut self.entries, key.len() | flags as usize);
        self.entries.extend(stored.revision.to_le_bytes());
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        append_expiry(&mut self.data, expires_at);
    }

    /// Appends the `ScanPage`.
    ///
    /// ```text
    /// 0    4      20          24       32       40       44    48       56   57   60 64
    /// root vtable vtable→   | revision snapshot entries→ data→ log_time more zero n, entries … | n, data …
    /// ```
    pub(super) fn finish(&self, out: &mut Vec<u8>, header: ScanPageHeader) {
        const REVISION: usize = 24;
        const SNAPSHOT: usize = 32;
        const ENTRIES: usize = 40;
        const DATA: usize = 44;
        const LOG_TIME: usize = 48;
        const MORE: usize = 56;
        const TABLE_END: usize = 60;
        let fields = [REVISION, MORE, SNAPSHOT, ENTRIES, DATA, LOG_TIME];
        let start = begin_message(out, &fields, TABLE_END);
        put_u64(out, start + REVISION, header.revision);
        put_u64(out, start + SNAPSHOT, header.snapshot_id.unwrap_or(0));
        put_pointer(out, start, ENTRIES, PAGE_ENTRIES_OFFSET - LENGTH_BYTES);
        put_pointer(out, start, DATA, PAGE_ENTRIES_OFFSET + self.entries.len());
        out[start + MORE] = u8::from(header.has_more);
        append_u32(out, self.count());
        out.extend_from_slice(&self.entries);
        append_u32(out, self.data.len());
        out.extend_from_slice(&self.data);
    }
}

fn append_u32(out: &mut Vec<u8>, value: usize) {
    out.extend_from_slice(&(value as u32).to_le_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generated::command::eraft::command as fbs;

    fn stored(revision: u64, bytes: &[u8]) -> ClientValue<'_> {
        ClientValue {
            revision,
            expires_at: None,
            value_type: ValueType::String,
            bytes,
        }
    }

    #[test]
    fn result_batch_round_trips_through_flatbuffers() {
        for (results, data) in [(&[][..], &[][..]), (&[7; 48][..], &b"abc"[..])] {
            let mut out = Vec::new();
            let header = ResultBatchHeader {
                status: 3,
                first_revision: Some(1 << 52),
                count: 9,
                last_sequence: Some(77),
            };
            write_result_batch(&mut out, header, results, data);
            let read = flatbuffers::root::<fbs::ResultBatch>(&out).unwrap();
            assert_eq!((read.status(), read.first_revision()), (3, 1 << 52));
            assert_eq!((read.count(), read.last_sequence()), (9, 77));
            assert_eq!(
                read.results().map_or(0, |found| found.len()),
                results.len() / RESULT_BYTES
            );
            assert_eq!(
                read.results().map_or(&[][..], |found| found.bytes()),
                results
            );
            assert_eq!(read.data().map_or(&[][..], |found| found.bytes()), data);
        }
    }

    #[test]
    fn read_result_round_trips_through_flatbuffers() {
        let mut out = Vec::new();
        let mut writer = ReadResultWriter::new(&mut out, 5, 3);
        writer.push_present(stored(3, b"xyz"));
        writer.push_absent(None);
        writer.push_present(stored(4, b""));
        writer.finish();
        let read = flatbuffers::root::<fbs::ReadResult>(&out).unwrap();
        let entries: Vec<_> = read
            .entries()
            .unwrap()
            .iter()
            .map(|e| (e.value_length(), e.key_length_and_flags(), e.operand()))
            .collect();
        assert_eq!(read.revision(), 5);
        assert_eq!(entries, [(3, PRESENT, 3), (0, 0, 0), (0, PRESENT, 4)]);
        assert_eq!(read.data().unwrap().bytes(), b"xyz");
    }

    #[test]
    fn an_omitted_value_keeps_its_type() {
        let (mut out, too_large) = (Vec::new(), vec![0; REPLY_BYTES_MAX]);
        let mut writer = ReadResultWriter::new(&mut out, 5, 1);
        writer.push_present(ClientValue {
            value_type: ValueType::Hash,
            expires_at: Some(7),
            ..stored(3, &too_large)
        });
        writer.finish();
        let read = flatbuffers::root::<fbs::ReadResult>(&out).unwrap();
        let flags = read.entries().unwrap().get(0).key_length_and_flags();
        assert_eq!(
            flags,
            PRESENT | VALUE_OMITTED | (ValueType::Hash as u32) << TYPE_SHIFT
        );
    }

    #[test]
    fn scan_page_round_trips_through_flatbuffers() {
        let mut page = ScanPageWriter::default();
        page.push(b"key", stored(8, b"value"));
        let mut out = Vec::new();
        let expected_bytes = page.bytes_with_entry(6);
        page.push(b"k", stored(9, b"12345"));
        page.finish(
            &mut out,
            ScanPageHeader {
                revision: 10,
                has_more: true,
                snapshot_id: Some(1 << 50),
            },
        );
        assert_eq!(out.len(), expected_bytes);
        let read = flatbuffers::root::<fbs::ScanPage>(&out).unwrap();
        assert_eq!(
            (read.revision(), read.more(), read.snapshot_id()),
            (10, true, 1 << 50)
        );
        assert_eq!(
            read.entries().unwrap().get(0).key_length_and_flags(),
            PRESENT | 3
        );
        assert_eq!(read.data().unwrap().bytes(), b"keyvaluek12345");
    }
}
