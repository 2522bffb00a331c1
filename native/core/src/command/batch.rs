//! Parses and validates a `CommandBatch`, the write commands that one client sends to one shard
//! together. It checks first the FlatBuffers structure, and then every rule of `proto/command.fbs`,
//! which also explains the fields. A *session* numbers a client's batches, so that a retried batch
//! is applied only once.

use flatbuffers::{Follow, Verifiable, VerifierOptions};

use super::BatchError;
use super::error::malformed;
use super::limits::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BATCH_RANGES_MAX, DELETE_RANGE_KEYS_MAX,
    EVENT_BATCH_ID_BYTES, KEY_BYTES_MAX, PAGE_WALK_BYTES, SESSION_WINDOW, TRANSACTION_RANGES_MAX,
    VALUE_BYTES_MAX,
};
use crate::bytes::{u32_at, u64_at};
use crate::generated::command::eraft::command as fbs;

/// The allowance for FlatBuffers framing and scalar fields, in addition to a batch's command
/// headers and data. A batch with more overhead must have fields that this version does not know.
const OVERHEAD_BYTES_MAX: usize = 128;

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
    /// True if the batch is one transaction with an idempotency key.
    pub is_idempotent: bool,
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

    /// Returns `None` unless `is_idempotent` is set.
    #[inline]
    pub fn idempotency(&self) -> Option<Idempotency<'a>> {
        let transact = self.is_idempotent.then(|| self.commands().next())??;
        let (id, rest) = transact.value.split_at(2 * Idempotency::HASH_BYTES);
        Some(Idempotency {
            id,
            request_hash: &rest[..Idempotency::HASH_BYTES],
            table_bytes_max: u64_at(rest, Idempotency::HASH_BYTES),
            retention_ms: transact.number as u64,
        })
    }

    /// Returns the number of headers, including those of sub-commands.
    pub fn header_count(&self) -> usize {
        self.headers.len()
    }
}

/// The arguments of a transaction that has an idempotency key (see `store/apply/idempotency.rs`).
/// The limits are in the command, so that replicas with different settings cannot diverge.
#[derive(Clone, Copy, Debug)]
pub struct Idempotency<'a> {
    /// The hash of the user, followed by the hash of the idempotency key.
    pub id: &'a [u8],
    pub request_hash: &'a [u8],
    pub table_bytes_max: u64,
    pub retention_ms: u64,
}

impl Idempotency<'_> {
    pub const HASH_BYTES: usize = 16;
    const VALUE_BYTES: usize = 3 * Self::HASH_BYTES + size_of::<u64>();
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
        // `check_commands` computes these four fields.
        count: 0,
        has_implied_results: true,
        register: false,
        is_idempotent: false,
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
        kind::EVENTS if batch.headers.len() != 1 || batch.session != 0 || !batch.system => {
            malformed("an events command must be alone in a system batch without a session")
        }
        // The steps of two-phase commit.
        kind::PREPARE..=kind::FORGET if !is_alone() => malformed(
            "a two-phase commit step must be alone in a non-system batch without a session",
        ),
        _ => Ok(()),
    }
}

/// Validates all commands, and sets the fields of the batch that depend on them.
fn check_commands(batch: &mut BatchView<'_>) -> Result<(), BatchError> {
    if batch.headers.is_empty() {
        return malformed("the batch has no commands");
    }
    let mut sub_commands = SubCommandState::default();
    let mut data_bytes = 0usize;
    let mut delete_range_count = 0usize;
    let mut range_condition_count = 0usize;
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
            range_condition_count += usize::from(header.kind == kind::COUNT_IS);
            continue;
        }
        check_allowed_in_batch(&header, batch)?;
        delete_range_count += usize::from(header.kind == kind::DELETE_RANGE);
        batch.count += u32::from(header.kind != kind::EVENTS);
        batch.has_implied_results &= matches!(
            header.kind,
            kind::PUT | kind::DELETE | kind::REGISTER | kind::EVENTS
        ) && header.flags & (flag::PREVIOUS | flag::KEEP_TTL) == 0;
        batch.register |= header.kind == kind::REGISTER;
        batch.is_idempotent |= header.kind == kind::TRANSACT && header.value_length != 0;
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
    if range_condition_count > TRANSACTION_RANGES_MAX {
        return Err(BatchError::TooLarge {
            bytes: data_bytes,
            commands: range_condition_count,
        });
    }
    if range_condition_count > 0 && batch.system {
        return malformed("a range condition cannot use system keys");
    }
    if batch.register && (batch.headers.len() != 1 || batch.session != 0) {
        return malformed("a register command must be alone in a batch without a session");
    }
    if batch.is_idempotent && (batch.count != 1 || batch.session != 0) {
        return malformed("an idempotent transaction must be alone in a batch without a session");
    }
    if (batch.secret != 0) != (batch.register || batch.session != 0) {
        return malformed(
            "a batch must have a secret if and only if it uses or registers a session",
        );
    }
    Ok(())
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

/// The values of `CommandHeader.kind`. `proto/command.fbs` describes each command in full.
pub mod kind {
    pub const PUT: u8 = 1;
    /// Appends bytes to a key's value.
    pub const APPEND: u8 = 2;
    pub const DELETE: u8 = 3;
    pub const INCREMENT: u8 = 4;
    pub const DELETE_RANGE: u8 = 5;
    /// Conditions and operations that take effect atomically. They follow as sub-commands.
    pub const TRANSACT: u8 = 6;
    /// Creates a client session, which deduplicates retries.
    pub const REGISTER: u8 = 7;
    /// Changes a key's TTL.
    pub const TOUCH: u8 = 8;
    /// Deletes a key if its TTL has run out.
    pub const EXPIRE: u8 = 9;
    /// Makes the shard record its changes for the next few minutes, so that watches can read them.
    pub const RETAIN_CHANGES: u8 = 10;
    pub const LOCK: u8 = 11;
    /// Extends the TTL of a lock.
    pub const RENEW: u8 = 12;
    pub const UNLOCK: u8 = 13;
    /// Executes the Redis commands that are encoded in the value.
    pub const REDIS: u8 = 14;
    /// Replaces the cluster's user accounts.
    pub const USERS: u8 = 15;
    // The conditions of a `TRANSACT` command.
    pub const REVISION_IS: u8 = 16;
    pub const VALUE_IS: u8 = 17;
    pub const EXISTS: u8 = 18;
    pub const ABSENT: u8 = 19;
    /// A sub-command of `REDIS`: declares a further key that the Redis commands access.
    pub const USES: u8 = 20;
    /// A sub-command of `REDIS`: a key from an earlier Redis WATCH, with the version that it must
    /// still have.
    pub const UNCHANGED: u8 = 21;
    /// A condition: the range from the key to the value has exactly `number` live keys.
    pub const COUNT_IS: u8 = 22;
    /// Appends an entry to a numbered list of keys. Increments the counter at the key, and stores
    /// the value under that key followed by the new count.
    pub const JOURNAL: u8 = 32;
    // The steps of two-phase commit for cross-shard transactions (see `store/txn/mod.rs`).
    pub const PREPARE: u8 = 33;
    /// Copies the keys that `PREPARE` has locked to the coordinator, the shard that executes the
    /// transaction.
    pub const IMPORT: u8 = 34;
    /// Ends the coordinator's use of the copied keys, and returns the writes that it made to them.
    pub const DECIDE: u8 = 35;
    /// Applies those writes on the shard that owns the keys, and unlocks the keys.
    pub const RESOLVE: u8 = 36;
    /// Deletes the coordinator's copy of the lock.
    pub const FORGET: u8 = 37;
    /// Appends to the cluster's event log. Unlike all other commands, it has no revision.
    pub const EVENTS: u8 = 45;
    /// Deletes pages that no Redis collection refers to.
    pub const RECLAIM_PAGES: u8 = 46;
}

/// The bits of `CommandHeader.flags`. The commands that accept each flag are in parentheses.
pub mod flag {
    /// Return the previous entry (put, delete).
    pub const PREVIOUS: u8 = 1;
    /// Keep the key's expiry time, if it has one (put, also inside a transaction).
    pub const KEEP_TTL: u8 = 64;
    /// Return the operation's result (append, delete and increment inside a transaction).
    pub const RETURN_RESULT: u8 = 2;
    /// Delete from the end of the range (deleteRange with a limit).
    pub const FROM_END: u8 = 2;
    /// Earlier requests of the same run were in flight when this one was sent (redis).
    pub const HAS_PREDECESSOR: u8 = 1;
    /// The value has a preamble, with a run id and the sources of scripts (redis).
    pub const PREAMBLE: u8 = 2;
    /// Reply in RESP3 (redis).
    pub const RESP3: u8 = 4;
    /// Do nothing if a key from an earlier Redis WATCH has changed (redis).
    pub const IF_UNCHANGED: u8 = 8;
    /// The value begins with the ACL scopes: the key prefixes that may be read, and those that may
    /// be written (redis).
    pub const ACL_SCOPED: u8 = 16;
    /// The keys may belong to other shards. Either all commands of a batch have this flag, or none.
    pub const CROSS_SHARD: u8 = 32;
    /// A mask of two flags that only the leader reads (prepare). Flag 1: if the keys are locked,
    /// wait for them. Flag 2: this prepare adds keys to a granted lock, so it does not queue.
    /// They reuse the bits of `PREVIOUS` and `FROM_END`, which prepare does not accept.
    pub const WAIT_MODE: u8 = 1 | 2;
}

/// The size of an encoded `CommandHeader`.
pub const COMMAND_HEADER_BYTES: usize = 24;

/// The size of the id that a client chooses for one attempt to acquire a lock.
pub const LOCK_REQUEST_ID_BYTES: usize = 16;

/// The largest integer that JavaScript represents exactly (`Number.MAX_SAFE_INTEGER`).
pub const NUMBER_MAX: i64 = (1 << 53) - 1;

/// The fields of a `CommandHeader`; the layout is that of `proto/command.fbs`.
struct Header {
    kind: u8,
    flags: u8,
    sub_command_count: u16,
    key_length: usize,
    value_length: usize,
    reserved: u32,
    /// Depends on `kind`: for example a TTL in ms, an increment, a limit or a revision.
    number: i64,
}

impl Header {
    #[inline]
    fn read(bytes: &[u8; COMMAND_HEADER_BYTES]) -> Header {
        Header {
            kind: bytes[0],
            flags: bytes[1],
            sub_command_count: u16::from_le_bytes([bytes[2], bytes[3]]),
            key_length: u32_at(bytes, 4) as usize,
            value_length: u32_at(bytes, 8) as usize,
            reserved: u32_at(bytes, 12),
            number: u64_at(bytes, 16) as i64,
        }
    }
}

/// The validation state within the sub-commands of a transact or Redis command.
#[derive(Default)]
struct SubCommandState {
    remaining: usize,
    /// Set by the first operation of a transaction: a put, append, delete or increment. All
    /// conditions must come before it.
    has_seen_operation: bool,
    is_redis: bool,
}

fn check_lengths(header: &Header) -> Result<(), BatchError> {
    // A deleteRange's key and value are its bounds. A bound may be the successor of the longest
    // key, which is one byte longer.
    let (key_max, value_max) = match header.kind {
        kind::DELETE_RANGE => (KEY_BYTES_MAX + 1, KEY_BYTES_MAX + 1),
        kind::COUNT_IS => (KEY_BYTES_MAX, KEY_BYTES_MAX),
        // A journal command adds an item to a client's numbered list. It increments the counter at
        // its key. The item's key is that key followed by the new count, a u64.
        kind::JOURNAL => (KEY_BYTES_MAX - size_of::<u64>(), VALUE_BYTES_MAX),
        // The values of Redis commands and of the two-phase commit steps hold several keys and
        // values. The steps are prepare, import, decide, resolve and forget (see
        // `store/txn/mod.rs`).
        kind::REDIS | kind::PREPARE..=kind::FORGET => (KEY_BYTES_MAX, BATCH_BYTES_MAX),
        _ => (KEY_BYTES_MAX, VALUE_BYTES_MAX),
    };
    if header.key_length > key_max {
        return Err(BatchError::KeyTooLarge {
            bytes: header.key_length,
        });
    }
    if header.value_length > value_max {
        return match header.kind {
            kind::DELETE_RANGE | kind::COUNT_IS => Err(BatchError::KeyTooLarge {
                bytes: header.value_length,
            }),
            _ => Err(BatchError::ValueTooLarge {
                bytes: header.value_length,
            }),
        };
    }
    Ok(())
}

/// Validates a top-level command, and initializes `sub_commands` for the sub-commands that follow
/// it.
fn check_command(header: &Header, sub_commands: &mut SubCommandState) -> Result<(), BatchError> {
    let allowed_flags = match header.kind {
        // `PREVIOUS` returns the replaced entry, and `CROSS_SHARD` allows keys in any shard.
        kind::PUT => flag::PREVIOUS | flag::CROSS_SHARD | flag::KEEP_TTL,
        kind::DELETE => flag::PREVIOUS | flag::CROSS_SHARD,
        kind::APPEND | kind::INCREMENT | kind::TRANSACT | kind::TOUCH => flag::CROSS_SHARD,
        // `WAIT_MODE` tells the leader how to treat keys that are already locked.
        kind::PREPARE => flag::WAIT_MODE,
        // `number` is the most keys to delete, or -1 for all. Only a limited deletion can start
        // from the end of the range.
        kind::DELETE_RANGE if header.number >= 0 => flag::FROM_END,
        // `IF_UNCHANGED` skips the command if a key of a Redis WATCH has changed. `ACL_SCOPED`
        // means that the value starts with the key prefixes that may be read and written.
        kind::REDIS => {
            flag::HAS_PREDECESSOR
                | flag::PREAMBLE
                | flag::RESP3
                | flag::IF_UNCHANGED
                | flag::ACL_SCOPED
                | flag::CROSS_SHARD
        }
        _ => 0,
    };
    if header.flags & !allowed_flags != 0 {
        return malformed("a flag is not valid for this kind of command");
    }
    // A Redis command may have any number of sub-commands. Any other command has some if and only
    // if it is a transact.
    if (header.sub_command_count != 0) != (header.kind == kind::TRANSACT)
        && header.kind != kind::REDIS
    {
        return malformed("the sub-command count is not valid for this kind of command");
    }
    *sub_commands = SubCommandState {
        remaining: header.sub_command_count as usize,
        has_seen_operation: false,
        is_redis: header.kind == kind::REDIS,
    };
    match header.kind {
        kind::TRANSACT if header.value_length == Idempotency::VALUE_BYTES => {
            require_unset(header.key_length == 0).and(require_ttl(header, /* min_ms */ 1))
        }
        // `REGISTER` opens a client session.
        kind::TRANSACT | kind::REGISTER => require_no_arguments(header),
        // `number` is a Unix time in ms.
        kind::REDIS if !(0..=NUMBER_MAX).contains(&header.number) => {
            malformed("the timestamp of a Redis command is out of range")
        }
        kind::REDIS => require_key(header),
        kind::DELETE_RANGE
            if header.number < -1 || header.number > DELETE_RANGE_KEYS_MAX as i64 =>
        {
            malformed("the limit of a deleteRange command is out of range")
        }
        kind::DELETE_RANGE => Ok(()),
        kind::PUT..=kind::INCREMENT => check_operation(header),
        kind::JOURNAL if header.number != 0 => {
            malformed("the number of a journal command must be 0")
        }
        kind::JOURNAL => require_key(header),
        // `TOUCH` changes a key's TTL. Zero means no expiry.
        kind::TOUCH => {
            require_key(header)?;
            require_ttl(header, /* min_ms */ 0)?;
            require_no_value(header)
        }
        // `USERS` replaces the user table, provided that its revision equals `number`.
        kind::USERS if header.key_length != 0 || header.number < 0 => {
            malformed("a users command has a key or a negative revision")
        }
        kind::USERS => Ok(()),
        kind::EVENTS if header.key_length != EVENT_BATCH_ID_BYTES || header.number != 0 => {
            malformed("an events command has a number or an invalid batch id")
        }
        kind::EVENTS => Ok(()),
        kind::RECLAIM_PAGES if !header.value_length.is_multiple_of(8) || header.number != 0 => {
            malformed("a reclaimPages command has a number or an incomplete page number")
        }
        kind::RECLAIM_PAGES => require_key(header),
        // `EXPIRE` deletes a key if it has expired. Without a key, it only advances the replicated
        // clock.
        kind::EXPIRE => require_no_value_or_number(header),
        // `RETAIN_CHANGES` makes the key's shard record its changes for watches.
        kind::RETAIN_CHANGES => require_key(header).and(require_no_value_or_number(header)),
        // Lock, renew and unlock.
        kind::LOCK..=kind::UNLOCK => check_lock(header),
        // The two-phase commit steps: first their `number` field, then their key.
        kind::PREPARE..=kind::FORGET if !(0..=NUMBER_MAX).contains(&header.number) => {
            malformed("the number of a two-phase commit step is out of range")
        }
        kind::PREPARE | kind::RESOLVE => require_key(header),
        kind::IMPORT | kind::DECIDE | kind::FORGET if header.key_length == 0 => Ok(()),
        _ => malformed("unknown command kind"),
    }
}

fn check_lock(header: &Header) -> Result<(), BatchError> {
    require_key(header)?;
    // The value starts with the id of the lock request. Only `LOCK` may append more bytes, which
    // are stored as the key's value.
    let has_value_to_store =
        header.kind == kind::LOCK && header.value_length > LOCK_REQUEST_ID_BYTES;
    if header.value_length != LOCK_REQUEST_ID_BYTES && !has_value_to_store {
        return malformed("the value of a lock command is not a 16-byte request id");
    }
    match header.kind {
        kind::UNLOCK if header.number != 0 => {
            malformed("the number of an unlock command must be 0")
        }
        kind::UNLOCK => Ok(()),
        _ => require_ttl(header, /* min_ms */ 1),
    }
}

fn require_ttl(header: &Header, min_ms: i64) -> Result<(), BatchError> {
    match (min_ms..=NUMBER_MAX).contains(&header.number) {
        true => Ok(()),
        false => malformed("the TTL is out of range"),
    }
}

/// Validates a sub-command of a transact or Redis command.
fn check_sub_command(
    header: &Header,
    sub_commands: &mut SubCommandState,
) -> Result<(), BatchError> {
    sub_commands.remaining -= 1;
    let allowed_flags = match header.kind {
        kind::PUT => flag::KEEP_TTL,
        kind::APPEND | kind::DELETE | kind::INCREMENT => flag::RETURN_RESULT,
        _ => 0,
    };
    if header.flags & !allowed_flags != 0 || header.sub_command_count != 0 {
        return malformed("a sub-command has invalid flags, or sub-commands of its own");
    }
    if sub_commands.is_redis {
        return require_key(header).and(match header.kind {
            // `USES` names another key that the Redis command accesses. `UNCHANGED` names a key of
            // an earlier Redis WATCH, and its value is the version that the key must still have.
            // The value of `USES` is a page hint, and its number a seed.
            kind::USES if header.value_length.is_multiple_of(PAGE_WALK_BYTES) => Ok(()),
            kind::UNCHANGED if header.number == 0 => Ok(()),
            _ => malformed("invalid sub-command in a Redis command"),
        });
    }
    if is_condition(header.kind) {
        if sub_commands.has_seen_operation {
            return malformed("a condition follows an operation");
        }
        return check_condition(header);
    }
    sub_commands.has_seen_operation = true;
    check_operation(header)
}

fn check_condition(header: &Header) -> Result<(), BatchError> {
    if header.kind == kind::COUNT_IS {
        return match header.number {
            0..=NUMBER_MAX => Ok(()),
            _ => malformed("the count of a condition is out of range"),
        };
    }
    require_key(header)?;
    match header.kind {
        kind::REVISION_IS if !(0..=NUMBER_MAX).contains(&header.number) => {
            malformed("the revision of a condition is out of range")
        }
        kind::REVISION_IS => require_no_value(header),
        kind::VALUE_IS if header.number != 0 => {
            malformed("the number of a valueIs condition must be 0")
        }
        kind::VALUE_IS => Ok(()),
        _ => require_no_value_or_number(header),
    }
}

/// Validates a put, append, delete or increment, whether top-level or within a transaction.
fn check_operation(header: &Header) -> Result<(), BatchError> {
    if !(kind::PUT..=kind::INCREMENT).contains(&header.kind) {
        return malformed("unknown operation kind");
    }
    require_key(header)?;
    match header.kind {
        kind::PUT => require_ttl(header, /* min_ms */ 0),
        kind::APPEND if header.number != 0 => {
            malformed("the number of an append operation must be 0")
        }
        kind::APPEND => Ok(()),
        kind::DELETE => require_no_value_or_number(header),
        kind::INCREMENT if header.number.unsigned_abs() > NUMBER_MAX as u64 => {
            malformed("the increment is outside ±(2^53 - 1)")
        }
        _ if header.value_length == size_of::<u64>() => Ok(()), // an increment with a TTL
        _ => require_no_value(header),
    }
}

fn require_key(header: &Header) -> Result<(), BatchError> {
    if header.key_length == 0 {
        Err(BatchError::KeyEmpty)
    } else {
        Ok(())
    }
}

fn require_no_value(header: &Header) -> Result<(), BatchError> {
    require_unset(header.value_length == 0)
}

fn require_no_value_or_number(header: &Header) -> Result<(), BatchError> {
    require_unset(header.value_length == 0 && header.number == 0)
}

fn require_no_arguments(header: &Header) -> Result<(), BatchError> {
    require_unset(header.key_length == 0 && header.value_length == 0 && header.number == 0)
}

fn require_unset(are_unset: bool) -> Result<(), BatchError> {
    if !are_unset {
        return malformed("a key, value or number is set that this kind of command does not use");
    }
    Ok(())
}

/// Returns true for `REVISION_IS`, `VALUE_IS`, `EXISTS`, `ABSENT` and `COUNT_IS`.
fn is_condition(kind: u8) -> bool {
    matches!(kind, kind::REVISION_IS..=kind::ABSENT | kind::COUNT_IS)
}

/// The size of the length and zero fields before each batch.
const BATCH_PREFIX_BYTES: usize = 8;
const BATCH_ALIGN: usize = 8;

/// The payload is not a sequence of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the payload of a commands record has invalid batch framing at byte {offset}")]
pub struct PayloadError {
    pub offset: usize,
}

/// Appends one batch, with its prefix and padding, to a payload.
pub fn push_batch(payload: &mut Vec<u8>, batch: &[u8]) {
    payload.extend_from_slice(&(batch.len() as u32).to_le_bytes());
    payload.extend_from_slice(&[0; 4]);
    payload.extend_from_slice(batch);
    payload.resize(payload.len().next_multiple_of(BATCH_ALIGN), 0);
}

/// Iterates over the batches in the payload of a commands record, and stops after the first error.
/// They are the batches that the leader collected in one event-loop iteration.
///
/// ```text
/// 0        4      8
/// | length | zero | CommandBatch … | zero padding to 8 | next batch …
/// ```
pub fn batches(payload: &[u8]) -> impl Iterator<Item = Result<&[u8], PayloadError>> {
    let mut rest = payload;
    std::iter::from_fn(move || {
        let offset = payload.len() - rest.len();
        (!rest.is_empty()).then(|| {
            let batch;
            (batch, rest) =
                split_batch(std::mem::take(&mut rest)).ok_or(PayloadError { offset })?;
            Ok(batch)
        })
    })
}

fn split_batch(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (prefix, rest) = bytes.split_at_checked(BATCH_PREFIX_BYTES)?;
    let length = u32_at(prefix, 0) as usize;
    let (padded, rest) = rest.split_at_checked(length.checked_next_multiple_of(BATCH_ALIGN)?)?;
    let (batch, padding) = padded.split_at(length);
    (u32_at(prefix, 4) == 0 && padding.iter().all(|&byte| byte == 0)).then_some((batch, rest))
}
