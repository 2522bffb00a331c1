//! Builds client requests, and the records that hold them.

use eraft_core::command::{ScanSource, Split, flag, kind, push_batch};
use eraft_core::generated::command::eraft::command as wire;
use eraft_core::record::{self, Header, KIND_COMMANDS, RecordView};
use eraft_core::store::AppliedPosition;
use flatbuffers::FlatBufferBuilder;

// Lets a test import the reply types together with the request builders.
pub use super::replies::*;

/// The log record with index n has the timestamp `START_TIME + n`, in milliseconds.
pub const START_TIME: u64 = 1_000;
/// The Raft group that tests use by default.
pub const GROUP: u32 = 1;
/// A session's password. The client picks it when it opens the session, and sends it in each batch.
pub const SECRET: u64 = 0x0807_0605_0403_0201;
/// The start or end of a key range that is open on that side.
pub const UNBOUNDED: &[u8] = b"";

/// A builder for any command, for the cases that `Batch` has no method for.
#[derive(Clone, Copy, Default)]
pub struct Command<'a> {
    kind: u8,
    flags: u32,
    sub_commands: u16,
    key: &'a [u8],
    value: &'a [u8],
    operand: i64,
}

impl<'a> Command<'a> {
    /// `kind` is the command's type, such as `kind::PUT`.
    pub fn new(kind: u8) -> Self {
        Command {
            kind,
            ..Command::default()
        }
    }

    pub fn flags(self, flags: u32) -> Self {
        Command { flags, ..self }
    }

    /// Makes the next `sub_commands` commands part of this one, such as the body of a transaction.
    pub fn sub_commands(self, sub_commands: u16) -> Self {
        Command {
            sub_commands,
            ..self
        }
    }

    pub fn key(self, key: &'a [u8]) -> Self {
        Command { key, ..self }
    }

    pub fn value(self, value: &'a [u8]) -> Self {
        Command { value, ..self }
    }

    /// Sets the numeric argument, such as the amount of an increment or a put's TTL in ms.
    pub fn operand(self, operand: i64) -> Self {
        Command { operand, ..self }
    }
}

/// A builder for a batch. It does not validate, so it can build batches that the store rejects.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The session id, or 0 for none.
    pub session: u64,
    pub sequence: u64,
    /// The last sequence number whose reply the client has received.
    pub acknowledged: u64,
    pub secret: u64,
    /// Addresses the cluster's own metadata keys, which are separate from the clients' keys.
    pub is_for_cluster_metadata: bool,
    /// One header per command. `data` holds their keys and values in the same order.
    pub headers: Vec<wire::CommandHeader>,
    pub data: Vec<u8>,
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Builds a batch by calling `add` for each item.
    pub fn each<T>(
        items: impl IntoIterator<Item = T>,
        add: impl FnMut(Batch, T) -> Batch,
    ) -> Batch {
        items.into_iter().fold(Batch::new(), add)
    }

    pub fn open_session() -> Batch {
        Batch::open_session_of(0)
    }

    /// The owner 0 means none.
    pub fn open_session_of(owner: i64) -> Batch {
        Batch::new()
            .command(Command::new(kind::REGISTER).operand(owner))
            .with_secret(SECRET)
    }

    /// Starts an empty batch in a session that `open_session` has opened. The id 0 means none.
    pub fn in_session(session_id: u64) -> Batch {
        Batch {
            session: session_id,
            secret: if session_id == 0 { 0 } else { SECRET },
            ..Batch::default()
        }
    }

    /// Sets the number of this batch within its session. The first batch has number 1.
    pub fn sequence(self, sequence: u64) -> Batch {
        Batch { sequence, ..self }
    }

    /// Tells the store that the client has received the replies up to this sequence number.
    pub fn acknowledging(self, acknowledged: u64) -> Batch {
        Batch {
            acknowledged,
            ..self
        }
    }

    pub fn for_cluster_metadata(self) -> Batch {
        Batch {
            is_for_cluster_metadata: true,
            ..self
        }
    }

    pub fn with_secret(self, secret: u64) -> Batch {
        Batch { secret, ..self }
    }

    pub fn command(mut self, command: Command) -> Batch {
        let mut header = wire::CommandHeader::default();
        header.set_kind(command.kind);
        header.set_flags(command.flags);
        // The wire format calls the sub-commands `parts`.
        header.set_parts(command.sub_commands);
        header.set_key_length(command.key.len() as u32);
        header.set_value_length(command.value.len() as u32);
        header.set_operand(command.operand);
        self.headers.push(header);
        self.data.extend_from_slice(command.key);
        self.data.extend_from_slice(command.value);
        self
    }

    pub fn put(self, key: &[u8], value: &[u8]) -> Batch {
        self.command(Command::new(kind::PUT).key(key).value(value))
    }

    pub fn put_returning_previous(self, key: &[u8], value: &[u8]) -> Batch {
        self.put(key, value)
            .add_flags_to_last_command(flag::PREVIOUS)
    }

    pub fn append_to_value(self, key: &[u8], suffix: &[u8]) -> Batch {
        self.command(Command::new(kind::APPEND).key(key).value(suffix))
    }

    pub fn delete(self, key: &[u8]) -> Batch {
        self.command(Command::new(kind::DELETE).key(key))
    }

    pub fn delete_returning_previous(self, key: &[u8]) -> Batch {
        self.delete(key).add_flags_to_last_command(flag::PREVIOUS)
    }

    pub fn increment(self, key: &[u8], by: i64) -> Batch {
        self.command(Command::new(kind::INCREMENT).key(key).operand(by))
    }

    /// Deletes the keys in `[first, end)`.
    pub fn delete_range(self, first: &[u8], end: &[u8]) -> Batch {
        // This command carries the end of its range in the value field.
        let command = Command::new(kind::DELETE_RANGE).key(first).value(end);
        self.command(command)
    }

    pub fn delete_all(self) -> Batch {
        self.delete_range(UNBOUNDED, UNBOUNDED)
    }

    /// Makes the preceding range deletion stop after `keys` keys.
    pub fn limit(mut self, keys: i64) -> Batch {
        self.headers.last_mut().unwrap().set_operand(keys);
        self.add_flags_to_last_command(flag::LIMITED)
    }

    /// Makes the preceding range deletion start at the end of its range.
    pub fn highest_first(self) -> Batch {
        self.add_flags_to_last_command(flag::FROM_END)
    }

    fn add_flags_to_last_command(mut self, flags: u32) -> Batch {
        let header = self.headers.last_mut().unwrap();
        header.set_flags(header.flags() | flags);
        self
    }

    /// Adds a transaction: `if_...` conditions, then the writes that run if all of them hold.
    pub fn transaction(self, build: impl FnOnce(Batch) -> Batch) -> Batch {
        let body = build(Batch::new());
        let start = Command::new(kind::TRANSACT).sub_commands(body.headers.len() as u16);
        self.command(start).extend(body)
    }

    /// Adds all commands of `other`.
    pub fn extend(mut self, other: Batch) -> Batch {
        self.headers.extend(other.headers);
        self.data.extend(other.data);
        self
    }

    /// Adds the condition that `key` was last written at `revision`. An absent key has revision 0.
    pub fn if_revision_is(self, key: &[u8], revision: u64) -> Batch {
        self.command(
            Command::new(kind::REVISION_IS)
                .key(key)
                .operand(revision as i64),
        )
    }

    pub fn if_value_is(self, key: &[u8], value: &[u8]) -> Batch {
        self.command(Command::new(kind::VALUE_IS).key(key).value(value))
    }

    pub fn if_exists(self, key: &[u8]) -> Batch {
        self.command(Command::new(kind::EXISTS).key(key))
    }

    pub fn if_absent(self, key: &[u8]) -> Batch {
        self.command(Command::new(kind::ABSENT).key(key))
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let data = builder.create_vector(&self.data);
        let commands = builder.create_vector(&self.headers);
        let arguments = wire::CommandBatchArgs {
            session: self.session,
            sequence: self.sequence,
            acknowledged: self.acknowledged,
            secret: self.secret,
            system: self.is_for_cluster_metadata,
            commands: Some(commands),
            data: Some(data),
        };
        let batch = wire::CommandBatch::create(&mut builder, &arguments);
        builder.finish(batch, None);
        builder.finished_data().to_vec()
    }

    /// Returns the number of commands, without sub-commands. So a transaction counts as one.
    pub fn command_count(&self) -> u32 {
        let mut position = 0;
        let mut count = 0;
        while position < self.headers.len() {
            let sub_command_count = usize::from(self.headers[position].parts());
            position += 1 + sub_command_count;
            count += 1;
        }
        count
    }
}

/// Builds consecutive log records for one group. It does not keep them.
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
    pub fn starting_after(group: u32, position: AppliedPosition) -> LogBuilder {
        LogBuilder {
            group,
            index: position.index,
            term: position.term,
            next_revision: position.revision + 1,
        }
    }

    /// `kind` is the record's type, such as `record::KIND_SPLIT`.
    pub fn record_without_commands(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        self.raw_record(kind, payload, /* command_count */ 0)
    }

    pub fn record_of_unknown_kind(&mut self) -> Vec<u8> {
        const UNKNOWN_KIND: u8 = 99;
        self.record_without_commands(UNKNOWN_KIND, b"")
    }

    /// Builds the next record from `batches`.
    pub fn record(&mut self, batches: &[Batch]) -> Vec<u8> {
        let count = batches.iter().map(Batch::command_count).sum();
        self.raw_record(KIND_COMMANDS, &encode_payload(batches), count)
    }

    /// Builds the next record from an arbitrary kind and payload. Its header claims `command_count`
    /// commands, whatever the payload holds.
    pub fn raw_record(&mut self, kind: u8, payload: &[u8], command_count: u32) -> Vec<u8> {
        self.index += 1;
        let header = Header {
            kind,
            group: self.group,
            index: self.index,
            term: self.term,
            time: START_TIME + self.index,
            first_revision: self.next_revision,
            count: command_count,
        };
        self.next_revision += u64::from(command_count);
        record::build(payload, &header)
    }
}

/// Returns the payload of a record that holds `batches`.
pub fn encode_payload(batches: &[Batch]) -> Vec<u8> {
    let mut payload = Vec::new();
    let budgets = eraft_core::command::CostBudgets {
        unrestricted_mib: 64,
        restricted_mib: 16,
    };
    for batch in batches {
        push_batch(&mut payload, &batch.encode(), budgets);
    }
    payload
}

/// The Raft configuration of a group that a split creates. The store treats it as opaque bytes.
pub const CHILD_CONFIGURATION: &[u8] = b"members";

/// Returns a shard split that moves the keys from `key` upwards to the group `child`.
pub fn split_at(key: &[u8], child: u32) -> Split {
    Split {
        group: child,
        key: key.to_vec(),
        conf: CHILD_CONFIGURATION.to_vec(),
    }
}

/// Iterates over the records in `bytes`. Panics if one is invalid.
pub fn parse_records(bytes: &[u8]) -> impl Iterator<Item = RecordView<'_>> {
    record::records(bytes).map(|record| record.expect("a valid record"))
}

pub fn encode_read_request(keys: &[&[u8]]) -> Vec<u8> {
    encode_read_with_flags(keys, /* flags */ 0)
}

pub fn encode_read_without_values(keys: &[&[u8]]) -> Vec<u8> {
    const OMIT_VALUES: u8 = 1;
    encode_read_with_flags(keys, OMIT_VALUES)
}

fn encode_read_with_flags(keys: &[&[u8]], flags: u8) -> Vec<u8> {
    let mut builder = FlatBufferBuilder::new();
    let data = builder.create_vector(&keys.concat());
    let lengths: Vec<u32> = keys.iter().map(|key| key.len() as u32).collect();
    let key_lengths = builder.create_vector(&lengths);
    let arguments = wire::ReadBatchArgs {
        flags,
        key_lengths: Some(key_lengths),
        data: Some(data),
        ..Default::default()
    };
    let batch = wire::ReadBatch::create(&mut builder, &arguments);
    builder.finish(batch, None);
    builder.finished_data().to_vec()
}

/// A builder for a scan request. By default it scans all client keys in ascending order.
#[derive(Clone, Debug)]
pub struct ScanRequest {
    /// The range is `[first, end)`. An empty `end` means no upper bound.
    pub first: Vec<u8>,
    pub end: Vec<u8>,
    pub reverse: bool,
    pub keys_only: bool,
    /// The maximum number of keys in one page.
    pub limit: u32,
    /// The maximum size of one page.
    pub page_bytes: u32,
    pub source: ScanSource,
    pub is_for_cluster_metadata: bool,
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
            source: ScanSource::Current,
            is_for_cluster_metadata: false,
        }
    }
}

impl ScanRequest {
    pub fn all_keys() -> ScanRequest {
        ScanRequest::default()
    }

    pub fn limit(self, limit: u32) -> ScanRequest {
        ScanRequest { limit, ..self }
    }

    pub fn pinning_snapshot(self) -> ScanRequest {
        let source = ScanSource::NewSnapshot;
        ScanRequest { source, ..self }
    }

    pub fn in_snapshot(self, id: u64) -> ScanRequest {
        let source = ScanSource::Snapshot { id };
        ScanRequest { source, ..self }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut builder = FlatBufferBuilder::new();
        let first = builder.create_vector(&self.first);
        let end = builder.create_vector(&self.end);
        let arguments = wire::ScanRequestArgs {
            first: Some(first),
            end: Some(end),
            reverse: self.reverse,
            keys_only: self.keys_only,
            limit: self.limit,
            page_bytes: self.page_bytes,
            open_snapshot: self.source == ScanSource::NewSnapshot,
            snapshot_id: match self.source {
                ScanSource::Snapshot { id } => id,
                _ => 0,
            },
            system: self.is_for_cluster_metadata,
            ..Default::default()
        };
        let request = wire::ScanRequest::create(&mut builder, &arguments);
        builder.finish(request, None);
        builder.finished_data().to_vec()
    }
}
