//! Parses and validates a `CommandBatch`, the write commands that one client sends to one shard
//! together. It checks first the FlatBuffers structure, and then every rule of `proto/command.fbs`,
//! which also explains the fields. A *session* numbers a client's batches, so that a retried batch
//! is applied only once.

use super::error::malformed;
use super::header::{
    Header, SubCommandState, check_command, check_lengths, check_sub_command, is_condition,
};
use super::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BATCH_RANGES_MAX, SESSION_WINDOW};
use super::root::verify_root;
use super::{BatchError, COMMAND_HEADER_BYTES, NUMBER_MAX, flag, kind};
use crate::generated::command::eraft::command as fbs;

/// The allowance for FlatBuffers framing and scalar fields, in addition to a batch's command
/// headers and data. A batch with more overhead must have fields that this version does not know.
const OVERHEAD_BYTES_MAX: usize = 128;

/// The facts about a validated batch that the leader needs to propose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSummary {
    /// The number of commands, excluding sub-commands (such as the conditions and operations of a
    /// transaction). Each command takes the next *revision*, the shard's write sequence number.
    pub command_count: u32,
    /// True if the batch registers a session.
    pub register: bool,
}

/// A validated batch that borrows from its encoded bytes.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    /// The session id, or zero for a batch that is not deduplicated.
    pub session: u64,
    /// The batch's number within its session.
    pub sequence: u64,
    /// The client has received the results of the session's batches up to this sequence number.
    pub acknowledged: u64,
    /// The random value that proves ownership of the batch's session, or of the session that it
    /// registers.
    pub secret: u64,
    /// The number of commands, excluding sub-commands.
    pub count: u32,
    /// True if the results can be derived from the revision of the first command, and so need not
    /// be encoded or stored. This holds for puts and deletes that do not ask for the previous
    /// value, because they return only their revision. It also holds for the command that registers
    /// a session, because the session's id is that command's revision.
    pub has_implied_results: bool,
    pub register: bool,
    /// True if the batch addresses system keys (cluster metadata) instead of client keys.
    pub system: bool,
    /// True if the batch is part of a cross-shard transaction, so that its keys may belong to other
    /// shards.
    pub cross_shard: bool,
    /// One fixed-size header per command or sub-command.
    headers: &'a [[u8; COMMAND_HEADER_BYTES]],
    data: &'a [u8],
}

impl<'a> BatchView<'a> {
    /// Iterates over the commands and their sub-commands, in order.
    pub fn commands(&self) -> Commands<'a> {
        Commands {
            headers: self.headers.iter(),
            data: self.data,
        }
    }

    /// Returns the number of headers, including those of sub-commands.
    pub fn header_count(&self) -> usize {
        self.headers.len()
    }
}

/// A command or sub-command of a validated batch, with its key and value.
#[derive(Clone, Copy, Debug)]
pub struct Command<'a> {
    pub kind: u8,
    pub flags: u8,
    /// The number of sub-commands that follow. Only transactions and Redis commands have any.
    pub sub_command_count: u16,
    pub key: &'a [u8],
    pub value: &'a [u8],
    /// An argument whose meaning depends on `kind`, such as a TTL, an increment or a limit.
    pub number: i64,
}

impl Command<'_> {
    pub fn is_condition(&self) -> bool {
        is_condition(self.kind)
    }

    /// Returns the TTL of a put, an increment, a touch (change of TTL), or a client's `kind::LOCK`
    /// command. Zero means no TTL.
    pub fn ttl_ms(&self) -> u64 {
        match self.kind {
            // `number` holds the amount, so the optional TTL is in the value.
            kind::INCREMENT => self.value.try_into().map_or(0, u64::from_le_bytes),
            _ => self.number as u64,
        }
    }
}

/// The iterator that `BatchView::commands` returns.
#[derive(Clone)]
pub struct Commands<'a> {
    headers: std::slice::Iter<'a, [u8; COMMAND_HEADER_BYTES]>,
    data: &'a [u8],
}

impl<'a> Iterator for Commands<'a> {
    type Item = Command<'a>;

    #[inline]
    fn next(&mut self) -> Option<Command<'a>> {
        let header = Header::read(self.headers.next()?);
        let (key, rest) = self.data.split_at(header.key_length);
        let (value, rest) = rest.split_at(header.value_length);
        self.data = rest;
        Some(Command {
            kind: header.kind,
            flags: header.flags,
            sub_command_count: header.sub_command_count,
            key,
            value,
            number: header.number,
        })
    }
}

/// Validates a batch with `parse_batch`, and returns only what the leader needs to propose it.
pub fn verify_batch(bytes: &[u8]) -> Result<BatchSummary, BatchError> {
    let batch = parse_batch(bytes)?;
    Ok(BatchSummary {
        command_count: batch.count,
        register: batch.register,
    })
}

/// Validates a batch, and returns a view of it. Does not allocate. `bytes` is one `CommandBatch`,
/// without trailing padding.
pub fn parse_batch(bytes: &[u8]) -> Result<BatchView<'_>, BatchError> {
    let table = verify_root::<fbs::CommandBatch>(bytes, BATCH_BYTES_MAX, "not a CommandBatch")?;
    let headers = table.commands().map_or(&[][..], |vector| vector.bytes());
    let data = table.data().map_or(&[][..], |vector| vector.bytes());
    let (headers, rest) = headers.as_chunks::<COMMAND_HEADER_BYTES>();
    if !rest.is_empty()
        || bytes.len() - headers.len() * COMMAND_HEADER_BYTES > data.len() + OVERHEAD_BYTES_MAX
    {
        return malformed("the batch contains extra bytes besides its headers and data");
    }
    if headers.len() > BATCH_COMMANDS_MAX {
        return Err(BatchError::TooLarge {
            bytes: bytes.len(),
            commands: headers.len(),
        });
    }
    let mut batch = BatchView {
        session: table.session(),
        sequence: table.sequence(),
        acknowledged: table.acknowledged(),
        secret: table.secret(),
        // `check_commands` computes these three fields.
        count: 0,
        has_implied_results: true,
        register: false,
        system: table.system(),
        cross_shard: headers
            .first()
            .is_some_and(|first| Header::read(first).flags & flag::CROSS_SHARD != 0),
        headers,
        data,
    };
    check_session(&batch)?;
    check_commands(&mut batch)?;
    Ok(batch)
}

fn check_session(batch: &BatchView<'_>) -> Result<(), BatchError> {
    if batch.session == 0 {
        if batch.sequence != 0 || batch.acknowledged != 0 {
            return malformed("a batch without a session has a sequence number");
        }
        return Ok(());
    }
    if batch.session.max(batch.sequence) > NUMBER_MAX as u64 {
        return malformed("the session id or sequence number exceeds 2^53 - 1");
    }
    if batch.acknowledged >= batch.sequence {
        return malformed("the batch acknowledges its own or a later sequence number");
    }
    if batch.sequence - batch.acknowledged > SESSION_WINDOW as u64 {
        return malformed("the session has too many unacknowledged batches");
    }
    Ok(())
}

/// Checks that a command is compatible with the batch's flags and its other commands.
fn check_allowed_in_batch(header: &Header, batch: &BatchView<'_>) -> Result<(), BatchError> {
    // True if this is the only command, and the batch uses neither a session nor system keys.
    let is_alone = || batch.headers.len() == 1 && batch.session == 0 && !batch.system;
    match header.kind {
        _ if batch.cross_shard != (header.flags & flag::CROSS_SHARD != 0)
            || (batch.cross_shard && batch.system) =>
        {
            malformed("cross-shard commands cannot be mixed with other commands or use system keys")
        }
        // This command replaces the cluster's user accounts.
        kind::USERS if !batch.system => malformed("the users command requires a system batch"),
        // The steps of two-phase commit.
        kind::PREPARE..=kind::FORGET if !is_alone() => malformed(
            "a two-phase commit step must be alone in a non-system batch without a session",
        ),
        _ => Ok(()),
    }
}

/// Validates all commands, and sets the batch's `count`, `has_implied_results` and `register`.
fn check_commands(batch: &mut BatchView<'_>) -> Result<(), BatchError> {
    if batch.headers.is_empty() {
        return malformed("the batch has no commands");
    }
    let mut sub_commands = SubCommandState::default();
    let mut data_bytes = 0usize;
    let mut delete_range_count = 0usize;
    for header_bytes in batch.headers {
        let header = Header::read(header_bytes);
        check_lengths(&header)?;
        // The sum cannot overflow: the number of commands and each length are bounded.
        data_bytes += header.key_length + header.value_length;
        if header.reserved != 0 {
            return malformed("a reserved field is not 0");
        }
        if sub_commands.remaining > 0 {
            check_sub_command(&header, &mut sub_commands)?;
            continue;
        }
        check_allowed_in_batch(&header, batch)?;
        delete_range_count += usize::from(header.kind == kind::DELETE_RANGE);
        batch.count += 1;
        batch.has_implied_results &=
            matches!(header.kind, kind::PUT | kind::DELETE | kind::REGISTER)
                && header.flags & flag::PREVIOUS == 0;
        batch.register |= header.kind == kind::REGISTER;
        check_command(&header, &mut sub_commands)?;
    }
    if sub_commands.remaining > 0 {
        return malformed("a transaction has fewer sub-commands than its header declares");
    }
    if data_bytes != batch.data.len() {
        return malformed("the key and value lengths do not add up to the data length");
    }
    // The number of deleteRange commands has its own limit. The error reports only their count.
    if delete_range_count > BATCH_RANGES_MAX {
        return Err(BatchError::TooLarge {
            bytes: data_bytes,
            commands: delete_range_count,
        });
    }
    if batch.register && (batch.headers.len() != 1 || batch.session != 0) {
        return malformed("a register command must be alone in a batch without a session");
    }
    if (batch.secret != 0) != (batch.register || batch.session != 0) {
        return malformed(
            "a batch must have a secret if and only if it uses or registers a session",
        );
    }
    Ok(())
}
