//! What a command returns, and its encoding as a `CommandResult` (see `proto/command.fbs`). As in
//! the client API, an *entry* here is a key's revision and value.

use crate::generated::command::eraft::command::CommandResult;
use crate::store::StoreError;
use crate::store::db::value::StoredValue;

// The bits of `CommandResult.flags`.
const VALUE_OMITTED: u8 = 1;
const VALUE_TYPE_SHIFT: u8 = 1;
const WATCHED_KEY_CHANGED: u8 = 1 << 4;
const FLUSHED: u8 = 1 << 5;

/// The values of `CommandResult.tag`.
#[derive(Clone, Copy)]
enum Tag {
    Done = 0,
    NoMatch = 1,
    Length = 2,
    Counter = 3,
    Deleted = 4,
    FencingToken = 5,
    Previous = 6,
    ChangeLogEnd = 7,
    Committed = 8,
    FailedCondition = 9,
    ConditionsFailed = 10,
    Rejected = 11,
    ConditionRejected = 12,
    OperationRejected = 13,
    RedisReplies = 14,
    RedisRolledBack = 15,
    RedisPostponed = 16,
    RedisScriptMissing = 17,
    RedisIncomplete = 18,
    ReadSet = 19,
    WriteSetChunk = 20,
    Resolved = 21,
}

/// Why a command changed nothing. The numbers are part of the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::store) enum Rejection {
    NotANumber = 0,
    /// The command exceeds a limit by itself, such as the maximum value size.
    OverLimit = 1,
    /// The command may succeed in a later record. The usual cause is that this record has used up
    /// its cost budget.
    RetryLater = 2,
    /// The command needs a string, but its key holds a collection.
    WrongType = 3,
    /// The leader has refused the command, because too few disks have room for it.
    DiskFull = 11,
    // The reasons below concern the steps of two-phase commit.
    MalformedPayload = 4,
    KeyLocked = 5,
    TooManyLocks = 6,
    /// The lock is unknown, already imported or decided, or belongs to another coordinator.
    WrongLock = 7,
    /// The lock was requested under an earlier leader.
    StaleTerm = 8,
    /// This group has not reached a revision that the step carries.
    RevisionBehind = 9,
    ChunkOutOfOrder = 10,
}

pub(in crate::store) enum CommandError {
    /// The result of the command, which is the same on every replica.
    Rejected(Rejection),
    /// A fault of this replica, which must never become a result.
    Store(StoreError),
}

impl From<Rejection> for CommandError {
    fn from(rejection: Rejection) -> CommandError {
        CommandError::Rejected(rejection)
    }
}

impl From<StoreError> for CommandError {
    fn from(error: StoreError) -> CommandError {
        CommandError::Store(error)
    }
}

pub(in crate::store) type Executed<T = Outcome<'static>> = Result<T, CommandError>;

#[derive(Clone, Copy)]
pub(in crate::store) struct Entry<'v> {
    pub stored: StoredValue<'v>,
    pub ttl_ms: Option<u64>,
}

/// How a Redis request ended. Only with `Replies` has it changed anything.
pub(in crate::store) enum RedisOutcome {
    /// `replies` is an encoded list. `has_flushed` reports FLUSHDB or FLUSHALL, for the event log.
    Replies {
        replies: Vec<u8>,
        has_watched_key_changed: bool,
        has_flushed: bool,
    },
    RolledBack {
        error: String,
    },
    /// The request may succeed in a later record.
    Postponed,
    /// The request must be sent again with the sources of its scripts.
    ScriptMissing,
    /// The request must be sent again with the keys and pages in `report` (see `discovery.rs`).
    Incomplete {
        report: Vec<u8>,
    },
}

impl RedisOutcome {
    /// Returns the bytes that accompany the result, unless this kind of outcome has none.
    pub fn value(&self) -> Option<&[u8]> {
        self.fields().1
    }

    /// Returns the tag and the value.
    fn fields(&self) -> (Tag, Option<&[u8]>) {
        match self {
            RedisOutcome::Replies { replies, .. } => (Tag::RedisReplies, Some(replies)),
            RedisOutcome::RolledBack { error } => (Tag::RedisRolledBack, Some(error.as_bytes())),
            RedisOutcome::Postponed => (Tag::RedisPostponed, None),
            RedisOutcome::ScriptMissing => (Tag::RedisScriptMissing, None),
            RedisOutcome::Incomplete { report } => (Tag::RedisIncomplete, Some(report)),
        }
    }

    fn flags(&self) -> u8 {
        match *self {
            RedisOutcome::Replies {
                has_watched_key_changed,
                has_flushed,
                ..
            } => {
                (u8::from(has_watched_key_changed) * WATCHED_KEY_CHANGED)
                    | (u8::from(has_flushed) * FLUSHED)
            }
            _ => 0,
        }
    }
}

pub(in crate::store) enum Outcome<'v> {
    Done,
    /// Nothing was changed, because the key is absent (touch), the request does not hold the lock
    /// (renew, unlock), or the revision differs (users).
    NoMatch,
    /// The length of the value after an append.
    Length(usize),
    Counter(i64),
    Deleted {
        key_count: usize,
    },
    FencingToken(u64),
    /// What a put or delete has replaced.
    Previous(Option<Entry<'v>>),
    /// `shard` is `| cluster id | end key |`.
    ChangeLogEnd {
        position: u64,
        group: u32,
        shard: Vec<u8>,
    },
    /// `operation_results` is the output of `Outcome::encode_as_operation_result`.
    Committed {
        operation_results: Vec<u8>,
    },
    /// Precedes the `ConditionsFailed` of its transaction.
    FailedCondition {
        index: u16,
        current: Option<Entry<'v>>,
    },
    ConditionsFailed,
    Rejected(Rejection),
    ConditionRejected(Rejection),
    OperationRejected {
        reason: Rejection,
        index: usize,
    },
    /// The node that received the request charges `cost` to its user.
    Redis {
        outcome: RedisOutcome,
        cost: usize,
    },
    /// `bytes` holds a read set, followed by `fetch_length` bytes for the value of a fetch step.
    ReadSet {
        bytes: Vec<u8>,
        key_count: usize,
        fetch_length: usize,
    },
    WriteSetChunk {
        bytes: Vec<u8>,
        highest_revision: Option<u64>,
    },
    Resolved {
        shard_end: Vec<u8>,
    },
}

impl Outcome<'_> {
    /// Returns true if the command has changed nothing, and its sender will repeat it.
    pub fn is_postponed(&self) -> bool {
        match self {
            Outcome::Rejected(reason)
            | Outcome::ConditionRejected(reason)
            | Outcome::OperationRejected { reason, .. } => *reason == Rejection::RetryLater,
            Outcome::Redis { outcome, .. } => !matches!(
                outcome,
                RedisOutcome::Replies { .. } | RedisOutcome::RolledBack { .. }
            ),
            _ => false,
        }
    }

    /// Returns the bytes that accompany the `CommandResult`.
    pub fn value(&self) -> &[u8] {
        self.fields().2
    }

    pub fn encode(&self, is_value_omitted: bool) -> CommandResult {
        let (tag, operands, value) = self.fields();
        let (condition_index, flags) = match self {
            Outcome::Previous(entry) => (0, type_flags(entry)),
            Outcome::FailedCondition { index, current } => (*index, type_flags(current)),
            Outcome::Redis { outcome, .. } => (0, outcome.flags()),
            _ => (0, 0),
        };
        let flags = flags | if is_value_omitted { VALUE_OMITTED } else { 0 };
        let value_length = value.len() as u32;
        let operands = operands.map(u64::cast_signed);
        CommandResult::new(tag as u8, flags, condition_index, value_length, &operands)
    }

    /// Appends `| tag u8 | first operand i64 |`.
    pub fn encode_as_operation_result(&self, out: &mut Vec<u8>) {
        let (tag, [operand, _], _) = self.fields();
        out.push(tag as u8);
        out.extend_from_slice(&operand.to_le_bytes());
    }

    /// Returns the tag, the operands and the value.
    fn fields(&self) -> (Tag, [u64; 2], &[u8]) {
        use Outcome::*;
        match self {
            Done => (Tag::Done, [0, 0], &[]),
            NoMatch => (Tag::NoMatch, [0, 0], &[]),
            Length(length) => (Tag::Length, [*length as u64, 0], &[]),
            Counter(value) => (Tag::Counter, [value.cast_unsigned(), 0], &[]),
            Deleted { key_count } => (Tag::Deleted, [*key_count as u64, 0], &[]),
            FencingToken(token) => (Tag::FencingToken, [*token, 0], &[]),
            Previous(entry) => entry_fields(Tag::Previous, entry),
            ChangeLogEnd {
                position,
                group,
                shard,
            } => (Tag::ChangeLogEnd, [*position, (*group).into()], shard),
            Committed { operation_results } => (Tag::Committed, [0, 0], operation_results),
            FailedCondition { current, .. } => entry_fields(Tag::FailedCondition, current),
            ConditionsFailed => (Tag::ConditionsFailed, [0, 0], &[]),
            Rejected(reason) => (Tag::Rejected, [*reason as u64, 0], &[]),
            ConditionRejected(reason) => (Tag::ConditionRejected, [*reason as u64, 0], &[]),
            OperationRejected { reason, index } => {
                (Tag::OperationRejected, [*reason as u64, *index as u64], &[])
            }
            Redis { outcome, cost } => {
                let (tag, value) = outcome.fields();
                (tag, [*cost as u64, 0], value.unwrap_or_default())
            }
            ReadSet {
                bytes,
                key_count,
                fetch_length,
            } => (
                Tag::ReadSet,
                [*key_count as u64, *fetch_length as u64],
                bytes,
            ),
            WriteSetChunk {
                bytes,
                highest_revision,
            } => (
                Tag::WriteSetChunk,
                [highest_revision.unwrap_or(0), 0],
                bytes,
            ),
            Resolved { shard_end } => (Tag::Resolved, [0, 0], shard_end),
        }
    }
}

fn entry_fields<'v>(tag: Tag, entry: &Option<Entry<'v>>) -> (Tag, [u64; 2], &'v [u8]) {
    entry.map_or((tag, [0, 0], &[]), |Entry { stored, ttl_ms }| {
        let operands = [stored.revision, ttl_ms.unwrap_or(0)];
        (tag, operands, stored.visible_bytes())
    })
}

fn type_flags(entry: &Option<Entry<'_>>) -> u8 {
    entry.map_or(0, |entry| entry.stored.value_type as u8) << VALUE_TYPE_SHIFT
}
