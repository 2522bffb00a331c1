//! Parses and validates a `CommandBatch`. It checks first the FlatBuffers structure, then each
//! command (see `header.rs`), and then the rules of `proto/command.fbs` that concern several
//! commands.

use flatbuffers::{Follow, Verifiable, VerifierOptions};

use super::BatchError;
use super::action::{Action, Command, Condition, Idempotency, Returns};
use super::error::malformed;
use super::header::{COMMAND_HEADER_BYTES, Header, NUMBER_MAX};
use super::limits::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BATCH_RANGES_MAX, REDIS_BATCH_BYTES_MAX, SESSION_WINDOW,
    TRANSACTION_RANGES_MAX,
};
use crate::generated::command::eraft::command as fbs;

/// The allowance for FlatBuffers framing and scalar fields, in addition to a batch's command
/// headers and data. A batch with more overhead must have fields that this version does not know.
const OVERHEAD_BYTES_MAX: usize = 128;

/// The place of a batch in its client session.
#[derive(Clone, Copy, Debug)]
pub struct SessionHeader {
    pub id: u64,
    pub sequence: u64,
    /// The client has received the results of the session's batches up to this sequence number.
    pub acknowledged: u64,
    /// The random value that proves ownership of the session.
    pub secret: u64,
}

/// The arguments of a register command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NewSession {
    pub secret: u64,
    pub owner: Option<u64>,
}

/// A validated batch that borrows from its encoded bytes.
#[derive(Clone, Copy, Debug)]
pub struct BatchView<'a> {
    pub session: Option<SessionHeader>,
    /// The session that the batch registers, if it does.
    pub new_session: Option<NewSession>,
    /// The number of commands that take a revision. Sub-commands, events and backup records do not.
    pub count: u32,
    pub delete_range_count: usize,
    pub range_condition_count: usize,
    /// True if the results can be derived from the revision of the first command, and so need not
    /// be encoded or stored. This holds for puts and deletes that do not ask for the previous
    /// value, because they return only their revision. It also holds for the command that registers
    /// a session, because the session's id is that command's revision.
    pub has_implied_results: bool,
    /// True if the batch addresses system keys instead of client keys.
    pub system: bool,
    /// True if the batch is part of a cross-shard transaction, so that its keys may belong to other
    /// shards.
    pub cross_shard: bool,
    /// True if the batch is a step of the two-phase commit.
    pub is_txn_step: bool,
    /// Set if the batch is one transaction with an idempotency key.
    pub idempotency: Option<Idempotency<'a>>,
    commands: Commands<'a>,
}

impl<'a> BatchView<'a> {
    /// Iterates over the commands and their sub-commands, in order.
    pub fn commands(&self) -> Commands<'a> {
        self.commands
    }

    /// Iterates over the commands, each with its sub-commands.
    #[inline]
    pub fn top_level_commands(&self) -> impl Iterator<Item = (Command<'a>, Commands<'a>)> {
        let mut rest = self.commands;
        std::iter::from_fn(move || {
            let command = rest.next()?;
            Some((command, rest.split_off(command.sub_command_count.into())))
        })
    }

    /// Returns the number of headers, including those of sub-commands.
    pub fn header_count(&self) -> usize {
        self.commands.headers.len()
    }
}

/// An iterator over encoded commands.
#[derive(Clone, Copy, Debug)]
pub struct Commands<'a> {
    headers: &'a [[u8; COMMAND_HEADER_BYTES]],
    data: &'a [u8],
}

impl<'a> Commands<'a> {
    #[inline]
    fn next_header(&mut self) -> Option<Header> {
        self.headers.split_off_first().map(Header::read)
    }

    /// Removes and returns the next `count` commands.
    #[inline]
    fn split_off(&mut self, count: usize) -> Commands<'a> {
        let (headers, data);
        (headers, self.headers) = self.headers.split_at(count);
        let lengths = headers.iter().map(|bytes| Header::read(bytes).data_bytes());
        (data, self.data) = self.data.split_at(lengths.sum());
        Commands { headers, data }
    }
}

impl<'a> Iterator for Commands<'a> {
    type Item = Command<'a>;

    #[inline]
    fn next(&mut self) -> Option<Command<'a>> {
        let command = self.next_header()?.decode(&mut self.data);
        Some(command.expect("parse_batch has validated the commands"))
    }
}

/// Validates a batch, and returns a view of it. Does not allocate. `bytes` is one `CommandBatch`,
/// without trailing padding.
pub fn parse_batch(bytes: &[u8]) -> Result<BatchView<'_>, BatchError> {
    let table =
        verify_root::<fbs::CommandBatch>(bytes, REDIS_BATCH_BYTES_MAX, "not a CommandBatch")?;
    let headers = table.commands().map_or(&[][..], |vector| vector.bytes());
    let data = table.data().map_or(&[][..], |vector| vector.bytes());
    let (headers, rest) = headers.as_chunks::<COMMAND_HEADER_BYTES>();
    if !rest.is_empty()
        || bytes.len() - headers.len() * COMMAND_HEADER_BYTES > data.len() + OVERHEAD_BYTES_MAX
    {
        return malformed("the batch contains extra bytes besides its headers and data");
    }
    let too_large = BatchError::TooLarge {
        bytes: bytes.len(),
        commands: headers.len(),
    };
    if headers.len() > BATCH_COMMANDS_MAX {
        return Err(too_large);
    }
    let Some(first) = headers.first() else {
        return malformed("the batch has no commands");
    };
    let mut batch = BatchView {
        session: parse_session(&table)?,
        system: table.system(),
        cross_shard: Header::read(first).is_cross_shard(),
        commands: Commands { headers, data },
        // `check_commands` computes the remaining fields.
        count: 0,
        delete_range_count: 0,
        range_condition_count: 0,
        is_txn_step: false,
        has_implied_results: true,
        new_session: None,
        idempotency: None,
    };
    check_commands(&mut batch, table.secret())?;
    if bytes.len() > BATCH_BYTES_MAX && !(batch.count == 1 && Header::read(first).is_redis()) {
        return Err(too_large);
    }
    if (table.secret() != 0) != (batch.new_session.is_some() || batch.session.is_some()) {
        return malformed(
            "a batch must have a secret if and only if it uses or registers a session",
        );
    }
    Ok(batch)
}

fn parse_session(table: &fbs::CommandBatch<'_>) -> Result<Option<SessionHeader>, BatchError> {
    let session = SessionHeader {
        id: table.session(),
        sequence: table.sequence(),
        acknowledged: table.acknowledged(),
        secret: table.secret(),
    };
    if session.id == 0 {
        if session.sequence != 0 || session.acknowledged != 0 {
            return malformed("a batch without a session has a sequence number");
        }
        return Ok(None);
    }
    if session.id.max(session.sequence) > NUMBER_MAX as u64 {
        return malformed("the session id or sequence number exceeds 2^53 - 1");
    }
    if session.acknowledged >= session.sequence {
        return malformed("the batch acknowledges its own or a later sequence number");
    }
    if session.sequence - session.acknowledged > SESSION_WINDOW as u64 {
        return malformed("the session has too many unacknowledged batches");
    }
    Ok(Some(session))
}

/// Validates all commands, and sets the fields of the batch that depend on them.
fn check_commands(batch: &mut BatchView<'_>, secret: u64) -> Result<(), BatchError> {
    let mut rest = batch.commands;
    while let Some(header) = rest.next_header() {
        let command = header.decode(&mut rest.data)?;
        if header.is_cross_shard() != batch.cross_shard || (batch.cross_shard && batch.system) {
            return malformed(
                "cross-shard commands cannot be mixed with other commands or use system keys",
            );
        }
        check_allowed_in_batch(&command, batch)?;
        batch.range_condition_count += check_sub_commands(&command, &mut rest)?;
        match command.action {
            Action::DeleteRange(_) => batch.delete_range_count += 1,
            Action::TxnStep(_) => batch.is_txn_step = true,
            Action::Register { owner } => batch.new_session = Some(NewSession { secret, owner }),
            Action::Transact { idempotency } => batch.idempotency = idempotency,
            _ => {}
        }
        let has_revision = !matches!(
            command.action,
            Action::Events { .. } | Action::BackupRecord { .. }
        );
        batch.count += u32::from(has_revision);
        batch.has_implied_results &= match command.action {
            Action::Operation(operation, returns) => {
                operation.is_blind() && returns == Returns::Default && !command.is_refused
            }
            action => matches!(action, Action::Register { .. }) || !has_revision,
        };
    }
    if !rest.data.is_empty() {
        return malformed("the key and value lengths do not add up to the data length");
    }
    if batch.range_condition_count > 0 && batch.system {
        return malformed("a range condition cannot use system keys");
    }
    // Each kind of range has its own limit. The error reports only the count of that kind.
    let check_count = |commands, max| match commands > max {
        true => Err(BatchError::TooLarge {
            bytes: batch.commands.data.len(),
            commands,
        }),
        false => Ok(()),
    };
    check_count(batch.delete_range_count, BATCH_RANGES_MAX)?;
    check_count(batch.range_condition_count, TRANSACTION_RANGES_MAX)
}

/// Checks that a top-level command is compatible with the batch's fields and its other commands.
fn check_allowed_in_batch(command: &Command<'_>, batch: &BatchView<'_>) -> Result<(), BatchError> {
    let is_alone = batch.header_count() == 1 + usize::from(command.sub_command_count)
        && batch.session.is_none();
    match command.action {
        Action::Condition(_)
        | Action::Uses { .. }
        | Action::Unchanged { .. }
        | Action::Operation(_, Returns::Result) => malformed("a sub-command has no parent"),
        Action::Users { .. } if !batch.system => {
            malformed("the users command requires a system batch")
        }
        Action::Events { .. } | Action::BackupRecord { .. } if !is_alone || !batch.system => {
            malformed("this command must be alone in a system batch without a session")
        }
        Action::TxnStep(_) if !is_alone || batch.system => malformed(
            "a two-phase commit step must be alone in a non-system batch without a session",
        ),
        Action::Register { .. } if !is_alone => {
            malformed("a register command must be alone in a batch without a session")
        }
        Action::Transact { idempotency } if idempotency.is_some() && !is_alone => {
            malformed("an idempotent transaction must be alone in a batch without a session")
        }
        _ => Ok(()),
    }
}

/// Validates the sub-commands of `parent`, and removes them from `rest`. Returns the number of
/// range conditions among them.
#[inline]
fn check_sub_commands(parent: &Command<'_>, rest: &mut Commands<'_>) -> Result<usize, BatchError> {
    let is_redis = matches!(parent.action, Action::Redis(_));
    let mut has_seen_operation = false;
    let mut range_condition_count = 0;
    for _ in 0..parent.sub_command_count {
        let Some(header) = rest.next_header() else {
            return malformed("a command has fewer sub-commands than its header declares");
        };
        let command = header.decode(&mut rest.data)?;
        match command.action {
            _ if command.is_refused => return malformed("a sub-command is marked as refused"),
            _ if header.is_cross_shard() => return malformed("a sub-command is cross-shard"),
            Action::Uses { .. } | Action::Unchanged { .. } if is_redis => {}
            Action::Condition(_) if has_seen_operation => {
                return malformed("a condition follows an operation");
            }
            Action::Condition(condition) if !is_redis => {
                range_condition_count += usize::from(matches!(condition, Condition::CountIs { .. }))
            }
            Action::Operation(_, Returns::Default | Returns::Result) if !is_redis => {
                has_seen_operation = true
            }
            _ => return malformed("a sub-command is not valid for its parent"),
        }
    }
    Ok(range_condition_count)
}

/// Slack for the verifier's size limit. The verifier counts some bytes of a table twice.
const APPARENT_BYTES_EXTRA: usize = 128;

/// Runs the FlatBuffers verifier on `bytes`, and returns the root table. If verification fails, the
/// error carries `error_message`.
pub(super) fn verify_root<'a, T: Follow<'a> + Verifiable + 'a>(
    bytes: &'a [u8],
    bytes_max: usize,
    error_message: &'static str,
) -> Result<T::Inner, BatchError> {
    if bytes.len() > bytes_max {
        return Err(BatchError::TooLarge {
            bytes: bytes.len(),
            // Unknown, because the request has not been parsed.
            commands: 0,
        });
    }
    let options = VerifierOptions {
        max_depth: 1,
        max_tables: 1,
        max_apparent_size: bytes.len() + APPARENT_BYTES_EXTRA,
        ignore_missing_null_terminator: false,
    };
    flatbuffers::root_with_opts::<T>(&options, bytes).map_err(|_| BatchError::Malformed {
        reason: error_message,
    })
}
