//! Builds command batches, reads and scans, encoded as a client encodes them, and the log records
//! that hold the batches. `replies.rs` decodes the responses.

use eraft_core::command::{flag, kind, push_batch};
use eraft_core::generated::command::eraft::command as fbs;
use eraft_core::record::{self, Header, KIND_COMMANDS, RecordView};
use flatbuffers::FlatBufferBuilder;

pub use super::replies::*;

/// Each log record carries a timestamp, its *log time*. Record n has `START_TIME + n`, in ms.
pub const START_TIME: u64 = 1_000;
/// The Raft group that tests use by default.
pub const GROUP: u32 = 1;
/// The default session secret: a value that a client picks when it registers a session and repeats
/// in every batch, so that other clients cannot use the session.
pub const SECRET: u64 = 0x0807_0605_0403_0201;

/// A builder for a `CommandBatch`. It does not validate, so it can build batches that the store
/// rejects.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The session that deduplicates retried batches, or 0 for none.
    pub session: u64,
    /// The number of this batch within its session, from 1.
    pub sequence: u64,
    /// The store may discard its saved results up to this sequence number.
    pub acknowledged: u64,
    pub secret: u64,
    /// Whether the batch addresses cluster metadata instead of client keys.
    pub system: bool,
    /// One header per command. `data` holds their keys and values in the same order.
    pub headers: Vec<fbs::CommandHeader>,
    pub data: Vec<u8>,
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    pub fn in_session(session: u64, sequence: u64, acknowledged: u64) -> Batch {
        Batch {
            session,
            sequence,
            acknowledged,
            secret: if session == 0 { 0 } else { SECRET },
            ..Batch::default()
        }
    }

    /// Returns a batch that creates a session.
    pub fn register() -> Batch {
        Batch::new()
            .command(kind::REGISTER, 0, 0, b"", b"", 0)
            .with_secret(SECRET)
    }

    pub fn with_secret(mut self, secret: u64) -> Batch {
        self.secret = secret;
        self
    }

    /// Adds a command. `parts` is the number of following commands that belong to it, as in a
    /// transaction. The meaning of `number` depends on `kind`: for example, an increment's amount
    /// or a put's TTL in ms.
    pub fn command(
        mut self,
        kind: u8,
        flags: u8,
        parts: u16,
        key: &[u8],
        value: &[u8],
        number: i64,
    ) -> Batch {
        let header = fbs::CommandHeader::new(
            kind,
            flags,
            parts,
            key.len() as u32,
            value.len() as u32,
            /* reserved */ 0,
            number,
        );
        self.headers.push(header);
        self.data.extend_from_slice(key);
        self.data.extend_from_slice(value);
        self
    }

    pub fn put(self, key: &[u8], value: &[u8]) -> Batch {
        self.command(kind::PUT, 0, 0, key, value, 0)
    }

    /// Adds a put that returns the key's previous entry.
    pub fn put_previous(self, key: &[u8], value: &[u8]) -> Batch {
        self.command(kind::PUT, flag::PREVIOUS, 0, key, value, 0)
    }

    pub fn append(self, key: &[u8], suffix: &[u8]) -> Batch {
        self.command(kind::APPEND, 0, 0, key, suffix, 0)
    }

    pub fn delete(self, key: &[u8]) -> Batch {
        self.command(kind::DELETE, 0, 0, key, b"", 0)
    }

    /// Adds a delete that returns the key's previous entry.
    pub fn delete_previous(self, key: &[u8]) -> Batch {
        self.command(kind::DELETE, flag::PREVIOUS, 0, key, b"", 0)
    }

    pub fn increment(self, key: &[u8], by: i64) -> Batch {
        self.command(kind::INCREMENT, 0, 0, key, b"", by)
    }

    /// Adds a command that deletes up to `limit` keys in `[first, end)`, or all if `limit` is -1.
    /// With `from_end`, it deletes the highest keys first.
    pub fn delete_range(self, first: &[u8], end: &[u8], limit: i64, from_end: bool) -> Batch {
        let flags = if from_end { flag::FROM_END } else { 0 };
        self.command(kind::DELETE_RANGE, flags, 0, first, end, limit)
    }

    /// Starts a transaction. The next `parts` commands are its conditions and operations.
    pub fn transact(self, parts: u16) -> Batch {
        self.command(kind::TRANSACT, 0, parts, b"", b"", 0)
    }

    /// Adds the condition that `key` was last written at `revision`, or is absent if that is 0.
    pub fn revision_is(self, key: &[u8], revision: u64) -> Batch {
        self.command(kind::REVISION_IS, 0, 0, key, b"", revision as i64)
    }

    pub fn value_is(self, key: &[u8], value: &[u8]) -> Batch {
        self.command(kind::VALUE_IS, 0, 0, key, value, 0)
    }

    pub fn exists(self, key: &[u8]) -> Batch {
        self.command(kind::EXISTS, 0, 0, key, b"", 0)
    }

    pub fn absent(self, key: &[u8]) -> Batch {
        self.command(kind::ABSENT, 0, 0, key, b"", 0)
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let data = builder.create_vector(&self.data);
        let commands = builder.create_vector(&self.headers);
        let arguments = fbs::CommandBatchArgs {
            session: self.session,
            sequence: self.sequence,
            acknowledged: self.acknowledged,
            secret: self.secret,
            system: self.system,
            commands: Some(commands),
            data: Some(data),
        };
        let batch = fbs::CommandBatch::create(&mut builder, &arguments);
        builder.finish(batch, None);
        builder.finished_data().to_vec()
    }

    /// Returns the number of commands, counting a transaction as one. Each command uses one
    /// *revision*, the next value of the group's command counter.
    pub fn command_count(&self) -> u32 {
        let mut remaining_parts = 0;
        let mut count = 0;
        for header in &self.headers {
            if remaining_parts > 0 {
                remaining_parts -= 1;
                continue;
            }
            remaining_parts = header.parts();
            count += 1;
        }
        count
    }
}

/// Builds consecutive log records for one group.
#[derive(Clone, Copy)]
pub struct LogBuilder {
    pub group: u32,
    /// The index of the last record built.
    pub index: u64,
    pub term: u64,
    /// The revision of the next record's first command.
    pub next_revision: u64,
}

impl Default for LogBuilder {
    fn default() -> LogBuilder {
        LogBuilder {
            group: GROUP,
            index: 0,
            term: 1,
            next_revision: 1,
        }
    }
}

impl LogBuilder {
    /// Builds the next record from `batches`.
    pub fn record(&mut self, batches: &[Batch]) -> Vec<u8> {
        let mut payload = Vec::new();
        for batch in batches {
            push_batch(&mut payload, &batch.encode());
        }
        let count = batches.iter().map(Batch::command_count).sum();
        self.raw_record(KIND_COMMANDS, &payload, count)
    }

    /// Builds the next record from an arbitrary kind and payload. It uses `count` revisions.
    pub fn raw_record(&mut self, kind: u8, payload: &[u8], count: u32) -> Vec<u8> {
        self.index += 1;
        let header = Header {
            kind,
            group: self.group,
            index: self.index,
            term: self.term,
            time: START_TIME + self.index,
            first_revision: self.next_revision,
            count,
        };
        self.next_revision += u64::from(count);
        record::build(payload, &header)
    }
}

/// Iterates over the records in `bytes`. Panics if one is invalid.
pub fn parse_records(bytes: &[u8]) -> impl Iterator<Item = RecordView<'_>> {
    record::records(bytes).map(|record| record.expect("a valid record"))
}

pub fn encode_read_batch(keys: &[&[u8]], omit_values: bool) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    let data = builder.create_vector(&keys.concat());
    let lengths: Vec<u32> = keys.iter().map(|key| key.len() as u32).collect();
    let key_lengths = builder.create_vector(&lengths);
    let arguments = fbs::ReadBatchArgs {
        // Bit 0 asks for revisions only.
        flags: u8::from(omit_values),
        key_lengths: Some(key_lengths),
        data: Some(data),
        ..Default::default()
    };
    let batch = fbs::ReadBatch::create(&mut builder, &arguments);
    builder.finish(batch, None);
    builder.finished_data().to_vec()
}

/// A builder for a scan request. By default it scans all client keys in ascending order. With
/// `system`, it scans cluster metadata instead.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    /// The range is `[first, end)`. An empty `end` means no upper bound.
    pub first: Vec<u8>,
    pub end: Vec<u8>,
    pub reverse: bool,
    pub keys_only: bool,
    pub limit: u32,
    pub page_bytes: u32,
    /// 0 reads the current state, 1 opens a read snapshot, and any other value is the id of an open
    /// one.
    pub snapshot: u64,
    pub system: bool,
}

impl Default for ScanRequest {
    fn default() -> ScanRequest {
        ScanRequest {
            first: Vec::new(),
            end: Vec::new(),
            reverse: false,
            keys_only: false,
            limit: 1000,
            page_bytes: 1 << 20,
            snapshot: 0,
            system: false,
        }
    }
}

impl ScanRequest {
    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let first = builder.create_vector(&self.first);
        let end = builder.create_vector(&self.end);
        let arguments = fbs::ScanRequestArgs {
            first: Some(first),
            end: Some(end),
            reverse: self.reverse,
            keys_only: self.keys_only,
            limit: self.limit,
            page_bytes: self.page_bytes,
            snapshot: self.snapshot,
            system: self.system,
            ..Default::default()
        };
        let request = fbs::ScanRequest::create(&mut builder, &arguments);
        builder.finish(request, None);
        builder.finished_data().to_vec()
    }
}
