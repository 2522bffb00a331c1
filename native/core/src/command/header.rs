//! Validates a `CommandHeader`: which fields each kind of command uses, and their bounds.
//! `proto/command.fbs` describes the commands, and what the general-purpose `number` field means
//! for each.

use super::BatchError;
use super::error::malformed;
use super::limits::{BATCH_BYTES_MAX, DELETE_RANGE_KEYS_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};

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
}

/// The bits of `CommandHeader.flags`. The commands that accept each flag are in parentheses.
pub mod flag {
    /// Return the previous entry (put, delete).
    pub const PREVIOUS: u8 = 1;
    /// Delete from the end of the range (deleteRange with a limit).
    pub const FROM_END: u8 = 2;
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
pub(super) struct Header {
    pub(super) kind: u8,
    pub(super) flags: u8,
    pub(super) sub_command_count: u16,
    pub(super) key_length: usize,
    pub(super) value_length: usize,
    pub(super) reserved: u32,
    /// Depends on `kind`: for example a TTL in ms, an increment, a limit or a revision.
    pub(super) number: i64,
}

impl Header {
    #[inline]
    pub(super) fn read(bytes: &[u8; COMMAND_HEADER_BYTES]) -> Header {
        let u32_at = |offset: usize| {
            u32::from_le_bytes([
                bytes[offset],
                bytes[offset + 1],
                bytes[offset + 2],
                bytes[offset + 3],
            ])
        };
        Header {
            kind: bytes[0],
            flags: bytes[1],
            sub_command_count: u16::from_le_bytes([bytes[2], bytes[3]]),
            key_length: u32_at(4) as usize,
            value_length: u32_at(8) as usize,
            reserved: u32_at(12),
            number: (u64::from(u32_at(16)) | u64::from(u32_at(20)) << 32) as i64,
        }
    }
}

/// The validation state within the sub-commands of a transact or Redis command.
#[derive(Default)]
pub(super) struct SubCommandState {
    pub(super) remaining: usize,
    /// Set by the first operation of a transaction: a put, append, delete or increment. All
    /// conditions must come before it.
    has_seen_operation: bool,
    is_redis: bool,
}

pub(super) fn check_lengths(header: &Header) -> Result<(), BatchError> {
    // A deleteRange's key and value are its bounds. A bound may be the successor of the longest
    // key, which is one byte longer.
    let (key_max, value_max) = match header.kind {
        kind::DELETE_RANGE => (KEY_BYTES_MAX + 1, KEY_BYTES_MAX + 1),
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
            kind::DELETE_RANGE => Err(BatchError::KeyTooLarge {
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
pub(super) fn check_command(
    header: &Header,
    sub_commands: &mut SubCommandState,
) -> Result<(), BatchError> {
    let allowed_flags = match header.kind {
        // `PREVIOUS` returns the replaced entry, and `CROSS_SHARD` allows keys in any shard.
        kind::PUT | kind::DELETE => flag::PREVIOUS | flag::CROSS_SHARD,
        kind::APPEND | kind::INCREMENT | kind::TRANSACT | kind::TOUCH => flag::CROSS_SHARD,
        // `WAIT_MODE` tells the leader how to treat keys that are already locked.
        kind::PREPARE => flag::WAIT_MODE,
        // `number` is the most keys to delete, or -1 for all. Only a limited deletion can start
        // from the end of the range.
        kind::DELETE_RANGE if header.number >= 0 => flag::FROM_END,
        // `IF_UNCHANGED` skips the command if a key of a Redis WATCH has changed. `ACL_SCOPED`
        // means that the value starts with the key prefixes that may be read and written.
        kind::REDIS => flag::RESP3 | flag::IF_UNCHANGED | flag::ACL_SCOPED | flag::CROSS_SHARD,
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
pub(super) fn check_sub_command(
    header: &Header,
    sub_commands: &mut SubCommandState,
) -> Result<(), BatchError> {
    sub_commands.remaining -= 1;
    if header.flags != 0 || header.sub_command_count != 0 {
        return malformed("a sub-command has flags or sub-commands of its own");
    }
    if sub_commands.is_redis {
        return require_key(header).and(match header.kind {
            // `USES` names another key that the Redis command accesses. `UNCHANGED` names a key of
            // an earlier Redis WATCH, and its value is the version that the key must still have.
            kind::USES => require_no_value_or_number(header),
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

/// Returns true for `REVISION_IS`, `VALUE_IS`, `EXISTS` and `ABSENT`.
pub(super) fn is_condition(kind: u8) -> bool {
    (kind::REVISION_IS..=kind::ABSENT).contains(&kind)
}
