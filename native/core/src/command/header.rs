//! Decodes and validates one command. A `CommandHeader` is a tagged union, whose `kind` determines
//! which flags, operand and value it has (see `proto/command.fbs`). Only this file reads those.

use std::mem::take;
use std::ops::RangeInclusive;

use super::BatchError;
use super::action::{
    Action, Command, Condition, Idempotency, LockStep, Operation, RangeDeletion, RedisRequest,
    Returns, TxnStep,
};
use super::error::malformed;
use super::limits::{
    BATCH_BYTES_MAX, DELETE_RANGE_KEYS_MAX, EVENT_BATCH_ID_BYTES, KEY_BYTES_MAX, PAGE_WALK_BYTES,
    REDIS_BATCH_BYTES_MAX, VALUE_BYTES_MAX,
};
use crate::bytes::{nonzero, u32_at, u64_at};
use crate::generated::command_kinds::Kind;

/// The bits of `CommandHeader.flags`.
pub mod flag {
    pub const PREVIOUS: u32 = 1 << 0;
    pub const FROM_END: u32 = 1 << 1;
    pub const RESP3: u32 = 1 << 2;
    pub const IF_UNCHANGED: u32 = 1 << 3;
    pub const ACL_SCOPED: u32 = 1 << 4;
    pub const CROSS_SHARD: u32 = 1 << 5;
    pub const KEEP_TTL: u32 = 1 << 6;
    pub const RETURN_RESULT: u32 = 1 << 7;
    pub const HAS_PREDECESSOR: u32 = 1 << 8;
    pub const PREAMBLE: u32 = 1 << 9;
    pub const LIMITED: u32 = 1 << 10;
    pub const RESTRICTED: u32 = 1 << 11;
    pub const REFUSED: u32 = 1 << 12;
    pub const NO_GROWTH: u32 = 1 << 13;
}

/// The size of an encoded `CommandHeader`.
pub const COMMAND_HEADER_BYTES: usize = 24;

/// The largest integer that JavaScript represents exactly (`Number.MAX_SAFE_INTEGER`).
pub const NUMBER_MAX: i64 = (1 << 53) - 1;

pub(super) struct Header {
    kind: u8,
    reserved: u8,
    sub_command_count: u16,
    key_length: usize,
    value_length: usize,
    flags: u32,
    operand: i64,
}

impl Header {
    #[inline]
    pub fn read(bytes: &[u8; COMMAND_HEADER_BYTES]) -> Header {
        Header {
            kind: bytes[0],
            reserved: bytes[1],
            sub_command_count: u16::from_le_bytes([bytes[2], bytes[3]]),
            key_length: u32_at(bytes, 4) as usize,
            value_length: u32_at(bytes, 8) as usize,
            flags: u32_at(bytes, 12),
            operand: u64_at(bytes, 16) as i64,
        }
    }

    pub fn data_bytes(&self) -> usize {
        self.key_length + self.value_length
    }

    pub fn is_redis(&self) -> bool {
        self.kind == Kind::Redis as u8
    }

    pub fn is_cross_shard(&self) -> bool {
        self.flags & flag::CROSS_SHARD != 0
    }

    /// Decodes the command, and removes its key and value from the front of `data`.
    #[inline]
    pub fn decode<'a>(&self, data: &mut &'a [u8]) -> Result<Command<'a>, BatchError> {
        let Some(kind) = Kind::from_number(self.kind) else {
            return malformed("unknown command kind");
        };
        self.check_lengths(kind)?;
        let Some(bytes) = data.split_off(..self.data_bytes()) else {
            return malformed("the key and value lengths do not add up to the data length");
        };
        let (key, value) = bytes.split_at(self.key_length);
        let mut fields = Fields {
            key,
            value,
            flags: self.flags,
            operand: self.operand,
            sub_command_count: self.sub_command_count,
        };
        let command = Command {
            key: fields.take_key(kind)?,
            sub_command_count: self.sub_command_count,
            is_refused: kind.may_add_data() && fields.flag(flag::REFUSED),
            action: fields.take_action(kind)?,
        };
        if self.reserved != 0 || !fields.is_empty() {
            return malformed("a field or flag is set that this kind of command does not use");
        }
        Ok(command)
    }

    #[inline]
    fn check_lengths(&self, kind: Kind) -> Result<(), BatchError> {
        let (key_max, value_max) = match kind {
            // A bound may be the successor of the longest key, which is one byte longer.
            Kind::DeleteRange => (KEY_BYTES_MAX + 1, KEY_BYTES_MAX + 1),
            Kind::CountIs => (KEY_BYTES_MAX, KEY_BYTES_MAX),
            // The key of the item is the command's key followed by a u64.
            Kind::Journal => (KEY_BYTES_MAX - size_of::<u64>(), VALUE_BYTES_MAX),
            // These values hold several keys and values.
            Kind::Redis => (KEY_BYTES_MAX, REDIS_BATCH_BYTES_MAX),
            _ if kind.is_txn_step() => (KEY_BYTES_MAX, BATCH_BYTES_MAX),
            _ => (KEY_BYTES_MAX, VALUE_BYTES_MAX),
        };
        match (self.key_length, self.value_length) {
            (bytes, _) if bytes > key_max => Err(BatchError::KeyTooLarge { bytes }),
            (_, bytes) if bytes <= value_max => Ok(()),
            (_, bytes) if kind.is_range() => Err(BatchError::KeyTooLarge { bytes }),
            (_, bytes) => Err(BatchError::ValueTooLarge {
                bytes,
                max: value_max,
            }),
        }
    }
}

/// The parts of a command that have not been decoded yet. Each kind takes those that it uses, and
/// the command is malformed if any are left.
struct Fields<'a> {
    key: &'a [u8],
    value: &'a [u8],
    flags: u32,
    operand: i64,
    sub_command_count: u16,
}

impl<'a> Fields<'a> {
    fn is_empty(&self) -> bool {
        self.key.is_empty()
            && self.value.is_empty()
            && (self.flags, self.operand, self.sub_command_count) == (0, 0, 0)
    }

    #[inline]
    fn take_key(&mut self, kind: Kind) -> Result<&'a [u8], BatchError> {
        match kind.has_key() {
            true if kind.requires_key() && self.key.is_empty() => Err(BatchError::KeyEmpty),
            true => Ok(take(&mut self.key)),
            false => Ok(&[]),
        }
    }

    #[inline]
    fn take_action(&mut self, kind: Kind) -> Result<Action<'a>, BatchError> {
        use Kind::*;
        if kind.may_cross_shards() {
            self.flag(flag::CROSS_SHARD); // a property of the whole batch
        }
        Ok(match kind {
            Put | Append | Delete | Increment => {
                Action::Operation(self.operation(kind)?, self.returns(kind))
            }
            DeleteRange => Action::DeleteRange(self.range_deletion()?),
            Transact if take(&mut self.sub_command_count) == 0 => {
                return malformed("a transaction has no sub-commands");
            }
            Transact => Action::Transact {
                idempotency: self.idempotency()?,
            },
            RevisionIs => Action::Condition(Condition::RevisionIs(self.optional()?)),
            ValueIs => Action::Condition(Condition::ValueIs(self.value())),
            Exists => Action::Condition(Condition::Exists),
            Absent => Action::Condition(Condition::Absent),
            CountIs => Action::Condition(Condition::CountIs {
                end: self.value(),
                count: self.at_least(0)?,
            }),
            Register => Action::Register {
                owner: self.optional()?,
            },
            Touch => Action::Touch {
                ttl_ms: self.optional()?,
            },
            Expire => Action::Expire,
            RetainChanges => Action::RetainChanges,
            Lock | Renew | Unlock => Action::Lock(*self.prefix()?, self.lock_step(kind)?),
            Redis => Action::Redis(self.redis_request()?),
            Uses => Action::Uses {
                page_hint: self.array::<PAGE_WALK_BYTES>().as_flattened(),
                seed: self.optional()?,
            },
            Unchanged => Action::Unchanged {
                version: self.value(),
            },
            Users => Action::Users {
                accounts: self.value(),
                expected_revision: self.optional()?,
            },
            BackupRecord => Action::BackupRecord {
                record: self.value(),
                expected_revision: self.optional()?,
            },
            Journal => Action::Journal { item: self.value() },
            Prepare | Import | Decide | Resolve | Forget | Fetch => {
                Action::TxnStep(self.txn_step(kind)?)
            }
            Events => Action::Events {
                batch_id: self.prefix::<EVENT_BATCH_ID_BYTES>()?,
                lines: self.value(),
            },
            ReclaimPages => Action::ReclaimPages {
                page_numbers: self.array(),
            },
            Wound | RequestPrepare => return malformed("this step never enters a log"),
        })
    }

    #[inline]
    fn operation(&mut self, kind: Kind) -> Result<Operation<'a>, BatchError> {
        Ok(match kind {
            Kind::Put => Operation::Put {
                value: self.value(),
                ttl_ms: self.optional()?,
                keeps_ttl: self.flag(flag::KEEP_TTL),
            },
            Kind::Append => Operation::Append {
                suffix: self.value(),
            },
            Kind::Delete => Operation::Delete,
            _ => Operation::Increment {
                by: self.operand(-NUMBER_MAX..=NUMBER_MAX)?,
                bounds: self.bounds_in_value()?,
                ttl_ms: self.ttl_in_value()?,
            },
        })
    }

    /// Takes the bounds of an increment, if the value is longer than a TTL.
    fn bounds_in_value(&mut self) -> Result<Option<&'a [u8; 16]>, BatchError> {
        let has_bounds = self.value.len() > size_of::<u64>();
        has_bounds.then(|| self.prefix()).transpose()
    }

    /// Takes a value that is either empty or a TTL.
    fn ttl_in_value(&mut self) -> Result<Option<u64>, BatchError> {
        if self.value.is_empty() {
            return Ok(None);
        }
        self.number_in_value(1).map(Some)
    }

    #[inline]
    fn returns(&mut self, kind: Kind) -> Returns {
        match kind {
            Kind::Put | Kind::Delete if self.flag(flag::PREVIOUS) => Returns::Previous,
            _ if kind != Kind::Put && self.flag(flag::RETURN_RESULT) => Returns::Result,
            _ => Returns::Default,
        }
    }

    fn range_deletion(&mut self) -> Result<RangeDeletion<'a>, BatchError> {
        let limit = match self.flag(flag::LIMITED) {
            true => Some(self.operand(0..=DELETE_RANGE_KEYS_MAX as i64)? as usize),
            false => None,
        };
        let from_end = limit.is_some() && self.flag(flag::FROM_END);
        let end = self.value();
        Ok(RangeDeletion {
            end,
            limit,
            from_end,
        })
    }

    fn idempotency(&mut self) -> Result<Option<Idempotency<'a>>, BatchError> {
        if self.value.is_empty() {
            return Ok(None);
        }
        Ok(Some(Idempotency {
            id: self.prefix()?,
            request_hash: self.prefix()?,
            table_bytes_max: self.number_in_value(0)?,
            retention_ms: self.at_least(1)?,
        }))
    }

    fn lock_step(&mut self, kind: Kind) -> Result<LockStep<'a>, BatchError> {
        Ok(match kind {
            Kind::Lock => LockStep::Acquire {
                value: self.value(),
                ttl_ms: self.at_least(1)?,
            },
            Kind::Renew => LockStep::Renew {
                ttl_ms: self.at_least(1)?,
            },
            _ => LockStep::Release,
        })
    }

    fn redis_request(&mut self) -> Result<RedisRequest<'a>, BatchError> {
        self.sub_command_count = 0; // any number is valid
        let has_acl_scopes = self.flag(flag::ACL_SCOPED);
        Ok(RedisRequest {
            items: self.value(),
            has_acl_scopes,
            is_restricted: self.flag(flag::RESTRICTED) || has_acl_scopes,
            has_preamble: self.flag(flag::PREAMBLE),
            received_at_us: self.optional()?,
            has_predecessor: self.flag(flag::HAS_PREDECESSOR),
            may_add_data: !self.flag(flag::NO_GROWTH),
            resp3: self.flag(flag::RESP3),
            if_unchanged: self.flag(flag::IF_UNCHANGED),
        })
    }

    fn txn_step(&mut self, kind: Kind) -> Result<TxnStep<'a>, BatchError> {
        const U32: RangeInclusive<i64> = 0..=u32::MAX as i64;
        Ok(match kind {
            Kind::Prepare => TxnStep::Prepare {
                coordinator: self.operand(U32)? as u32,
                requests: self.value(),
            },
            Kind::Fetch => TxnStep::Fetch {
                lock_id: *self.prefix()?,
                walks: self.value(),
            },
            Kind::Import => TxnStep::Import {
                read_set: self.value(),
                requested_in_term: self.at_least(0)?,
            },
            Kind::Decide => TxnStep::Decide {
                lock_id: *self.prefix()?,
                chunk_index: self.operand(U32)? as u32,
            },
            Kind::Resolve => {
                self.at_least(0)?; // the highest revision, which only the leader needs
                TxnStep::Resolve {
                    chunk: self.value(),
                }
            }
            _ => TxnStep::Forget {
                lock_id: *self.prefix()?,
            },
        })
    }

    #[inline]
    fn flag(&mut self, bit: u32) -> bool {
        let is_set = self.flags & bit != 0;
        self.flags &= !bit;
        is_set
    }

    #[inline]
    fn operand(&mut self, range: RangeInclusive<i64>) -> Result<i64, BatchError> {
        match take(&mut self.operand) {
            operand if range.contains(&operand) => Ok(operand),
            _ => malformed("the operand is out of range for this kind of command"),
        }
    }

    #[inline]
    fn at_least(&mut self, min: i64) -> Result<u64, BatchError> {
        Ok(self.operand(min..=NUMBER_MAX)? as u64)
    }

    /// Takes an operand that is positive if it is present.
    #[inline]
    fn optional(&mut self) -> Result<Option<u64>, BatchError> {
        Ok(nonzero(self.at_least(0)?))
    }

    /// Takes the rest of the value.
    #[inline]
    fn value(&mut self) -> &'a [u8] {
        take(&mut self.value)
    }

    /// Takes the next `N` bytes of the value.
    fn prefix<const N: usize>(&mut self) -> Result<&'a [u8; N], BatchError> {
        let Some((prefix, rest)) = self.value.split_first_chunk() else {
            return malformed("the value is too short for this kind of command");
        };
        self.value = rest;
        Ok(prefix)
    }

    /// Takes a u64 from the value, with the same range as `at_least`.
    fn number_in_value(&mut self, min: i64) -> Result<u64, BatchError> {
        match i64::from_le_bytes(*self.prefix()?) {
            number if (min..=NUMBER_MAX).contains(&number) => Ok(number as u64),
            _ => malformed("a number in the value is out of range for this kind of command"),
        }
    }

    /// Takes as many elements of `N` bytes as the value has.
    fn array<const N: usize>(&mut self) -> &'a [[u8; N]] {
        let elements;
        (elements, self.value) = self.value.as_chunks();
        elements
    }
}
