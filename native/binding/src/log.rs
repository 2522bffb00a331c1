//! The `Engine` methods for the Raft logs. A *record* is one encoded log entry, with a header and a
//! checksum. All groups share one WAL, which numbers its submissions with *WAL sequence numbers*. A
//! *wire code* is the number of an ERAFT_* error.

use eraft_core::engine::ErrorCode;
use eraft_core::record::{self, Header};
use eraft_core::wal::HardState;
use napi::Result;
use napi::bindgen_prelude::{Float64ArraySlice, Uint8ArraySlice};
use napi_derive::napi;

use crate::convert::{
    JsResult, bad_request, input_slice, output_slice, to_js_error, to_js_number, to_u64,
};
use crate::engine::Engine;
use crate::objects::EngineDurable;

/// How many numbers `inspectRecords` (the JavaScript name of `inspect_records`) writes per record.
const FIELDS_PER_RECORD: usize = 8;

#[napi]
impl Engine {
    /// Validates the CommandBatch (a client's encoded commands) in bytes[start..end). Returns its
    /// number of commands, not counting sub-commands such as those of a transaction, or the negated
    /// wire code of the error.
    #[napi(catch_unwind)]
    pub fn verify_batch(
        &self,
        bytes: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
    ) -> Result<i32, ErrorCode> {
        let batch = input_slice(&bytes, start, end)?;
        Ok(match eraft_core::command::verify_batch(batch) {
            Ok(summary) => summary.command_count as i32,
            Err(error) => -i32::from(error.error_code()),
        })
    }

    /// Completes (*seals*) a record in place. Its payload must already be in `buffer`, ending at
    /// `payloadEnd`. Writes the header and checksum into the 56 bytes at `start`, and pads the
    /// payload with zeros to a multiple of 8. Returns the end offset of the record.
    ///
    /// `kind` is the entry's type, which is never 0. `time` is the leader's timestamp for the
    /// entry, in milliseconds. The entry's `count` commands get consecutive revisions (as in etcd)
    /// from `firstRevision` on.
    #[napi(catch_unwind)]
    #[allow(clippy::too_many_arguments)] // passing an object would be slower
    pub fn seal_record(
        &self,
        mut buffer: Uint8ArraySlice<'_>,
        start: u32,
        payload_end: u32,
        kind: u8,
        group: u32,
        index: f64,
        term: f64,
        time: f64,
        first_revision: f64,
        count: u32,
    ) -> Result<u32, ErrorCode> {
        let header = Header {
            kind,
            group,
            index: to_u64("index", index)?,
            term: to_u64("term", term)?,
            time: to_u64("time", time)?,
            first_revision: to_u64("firstRevision", first_revision)?,
            count,
        };
        let payload_bytes =
            (payload_end as usize).checked_sub(start as usize + record::RECORD_HEADER_BYTES);
        let payload_bytes = payload_bytes
            .filter(|&record_bytes| record_bytes <= record::RECORD_PAYLOAD_BYTES_MAX && kind != 0);
        let payload_bytes = payload_bytes.ok_or_else(|| {
            bad_request(format!(
                "invalid record: kind {kind}, range {start}..{payload_end}"
            ))
        })?;
        let record_bytes = record::padded_size(payload_bytes);
        let target = output_slice(&mut buffer, start)?;
        let target = target.get_mut(..record_bytes).ok_or_else(|| {
            bad_request(format!(
                "the buffer is too small for {record_bytes} bytes at offset {start}"
            ))
        })?;
        record::seal_payload(target, payload_bytes, &header);
        Ok(start + record_bytes as u32)
    }

    /// Validates the records in buffer[start..end), and writes eight numbers per record into `out`:
    /// index, term, time, firstRevision, count, bytes, kind, group. Returns the number of records,
    /// or -1 - n if the record at offset n from `start` is invalid.
    #[napi(catch_unwind)]
    pub fn inspect_records(
        &self,
        buffer: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
        mut out: Float64ArraySlice<'_>,
    ) -> Result<i64, ErrorCode> {
        let mut remaining = input_slice(&buffer, start, end)?;
        let total_bytes = remaining.len();
        // SAFETY: see `convert::output_slice`. `out` does not overlap `buffer`, because ts/storage
        // allocates it separately.
        let out = unsafe { out.as_mut() };
        let mut count = 0;
        while !remaining.is_empty() {
            let Ok(record_view) = record::parse(remaining) else {
                return Ok(-1 - (total_bytes - remaining.len()) as i64);
            };
            let header = record_view.header();
            let fields = out.get_mut(count * FIELDS_PER_RECORD..(count + 1) * FIELDS_PER_RECORD);
            let fields = fields.ok_or_else(|| {
                bad_request(format!(
                    "the output array has space for only {count} records"
                ))
            })?;
            fields.copy_from_slice(&[
                to_js_number(header.index),
                to_js_number(header.term),
                to_js_number(header.time),
                to_js_number(header.first_revision),
                f64::from(header.count),
                record_view.bytes().len() as f64,
                f64::from(header.kind),
                f64::from(header.group),
            ]);
            remaining = &remaining[record_view.bytes().len()..];
            count += 1;
        }
        Ok(count as i64)
    }

    /// Queues hard states (four numbers each: group, term, vote, commit), followed by the sealed
    /// records in buffer[start..end), as one WAL submission. The data is copied. Returns the WAL
    /// sequence number, which `poll` reports once the submission is durable. Call `startWrite` to
    /// start the write; a WAL thread that is already busy may pick the submission up earlier.
    ///
    /// Throws ERAFT_OVERLOADED (only if there are records; nothing is queued), ERAFT_FAILED,
    /// ERAFT_CLOSED, ERAFT_BAD_REQUEST.
    #[napi(catch_unwind)]
    pub fn submit(
        &self,
        buffer: Uint8ArraySlice<'_>,
        start: u32,
        end: u32,
        hard_states: Float64ArraySlice<'_>,
        hard_state_count: u32,
    ) -> Result<f64, ErrorCode> {
        let states = hard_states
            .get(..hard_state_count as usize * 4)
            .ok_or_else(|| {
                bad_request("hardStates is shorter than hardStateCount requires".to_owned())
            })?;
        let states = states
            .chunks_exact(4)
            .map(parse_hard_state)
            .collect::<JsResult<Vec<_>>>()?;
        self.handle
            .submit(input_slice(&buffer, start, end)?, states)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Wakes the WAL thread to write the queued submissions. Does not wait.
    #[napi(catch_unwind)]
    pub fn start_write(&self) -> Result<(), ErrorCode> {
        self.handle.start_wal_write().map_err(to_js_error)
    }

    /// Queues the group's configuration as of `index`. Returns the WAL sequence number.
    #[napi(catch_unwind)]
    pub fn save_conf(
        &self,
        group: u32,
        index: f64,
        conf: Uint8ArraySlice<'_>,
    ) -> Result<f64, ErrorCode> {
        self.handle
            .save_conf(group, to_u64("index", index)?, &conf)
            .map(to_js_number)
            .map_err(to_js_error)
    }

    /// Copies the records at the log indexes `from` to `to` (inclusive) from the WAL's in-memory
    /// cache into `out` at `outStart`: whole records up to `maxBytes`, but at least one. Returns
    /// the number of bytes written, 0 if the records are not cached, or -n if `out` is too small
    /// and n bytes are needed.
    #[napi(catch_unwind)]
    pub fn read_tail(
        &self,
        group: u32,
        from: f64,
        to: f64,
        max_bytes: u32,
        mut out: Uint8ArraySlice<'_>,
        out_start: u32,
    ) -> Result<i64, ErrorCode> {
        let (from, to) = (to_u64("from", from)?, to_u64("to", to)?);
        self.handle
            .read_tail(
                group,
                from,
                to,
                max_bytes as usize,
                output_slice(&mut out, out_start)?,
            )
            .map_err(to_js_error)
    }

    /// Like `readTail`, but reads from disk and verifies checksums. The records arrive through
    /// `takeResponses` with `tag`, a request id that the caller chooses.
    #[napi(catch_unwind)]
    pub fn read_from_disk(
        &self,
        group: u32,
        from: f64,
        to: f64,
        max_bytes: u32,
        tag: u32,
    ) -> Result<(), ErrorCode> {
        let (from, to) = (to_u64("from", from)?, to_u64("to", to)?);
        self.handle
            .fetch_records(group, from, to, max_bytes as usize, tag)
            .map_err(to_js_error)
    }

    /// Allows log compaction up to `index`. Compaction keeps the entries whose effects RocksDB has
    /// not flushed to disk.
    #[napi(catch_unwind)]
    pub fn allow_compaction(&self, group: u32, index: f64) -> Result<(), ErrorCode> {
        self.handle
            .allow_compaction(group, to_u64("index", index)?)
            .map_err(to_js_error)
    }

    /// Returns the state of the group's log, counting only the writes that have been synced to
    /// disk. Allocates a JavaScript object.
    #[napi(catch_unwind)]
    pub fn durable(&self, group: u32) -> Result<EngineDurable, ErrorCode> {
        self.handle
            .durable_log(group)
            .map(EngineDurable::from)
            .map_err(to_js_error)
    }

    /// Durably marks the group's damaged log as repaired: its peers have resent everything that
    /// this replica may have acknowledged. Blocks until the mark is on disk.
    #[napi(catch_unwind)]
    pub fn set_repaired(&self, group: u32) -> Result<(), ErrorCode> {
        self.handle.set_repaired(group).map_err(to_js_error)
    }

    /// Returns the index just before the first entry that the log still holds.
    #[napi(catch_unwind)]
    pub fn compacted(&self, group: u32) -> Result<f64, ErrorCode> {
        self.handle
            .compacted_index(group)
            .map(to_js_number)
            .map_err(to_js_error)
    }
}

fn parse_hard_state(fields: &[f64]) -> JsResult<(u32, HardState)> {
    let to_u32 = |name: &str, value: f64| {
        let value = to_u64(name, value)?;
        u32::try_from(value).map_err(|_| bad_request(format!("{name} is {value}, above 2^32 - 1")))
    };
    let state = HardState {
        term: to_u64("term", fields[1])?,
        vote: to_u64("vote", fields[2])?,
        commit: to_u64("commit", fields[3])?,
    };
    Ok((to_u32("group", fields[0])?, state))
}
