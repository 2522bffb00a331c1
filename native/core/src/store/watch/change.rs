//! One change of a change log, and its encoding, in which it is stored and sent to watchers:
//!
//! ```text
//! | ChangeHeader (proto/command.fbs) | key | value | with HAS_TTL: expiry time u64 |
//! ```

use eraft_redis::ValueType;

use super::cause;
use crate::bytes::nonzero;
use crate::generated::command::eraft::command::ChangeHeader;
use crate::store::encode::{append_expiry, expiry_bytes};
use crate::store::expiry::clock::{Expiry, ExpiryClock};
use crate::store::redis::page_buffer::PageEdit;

pub(in crate::store) const CHANGE_HEADER_BYTES: usize = size_of::<ChangeHeader>();

/// A flag in `ChangeHeader.kind_and_flags`: an expiry time follows the value.
const HAS_TTL: u8 = 1 << 7;
/// Bits 4 to 6 of `ChangeHeader.kind_and_flags` are the `ValueType`.
const TYPE_SHIFT: u8 = 4;

// The tags of `ChangeKind`, in the bits below `TYPE_SHIFT`.
const PUT: u8 = 1;
const DELETE: u8 = 2;
const SPLIT: u8 = 3;
const TOUCH: u8 = 4;
const LOCK_AVAILABLE: u8 = 5;
const MESSAGE: u8 = 6;
const PAGE_SPLICE: u8 = 7;
const PAGE_REPLACE: u8 = 8;
/// The tags with which a lock's put and touch are stored, because their expiry is a log time.
/// Watchers receive them as an ordinary put and touch.
const LOCK_PUT: u8 = 9;
const LOCK_TOUCH: u8 = 10;

/// What happened. Each variant is a kind of `ChangeHeader`, with its operand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum ChangeKind {
    Put {
        revision: u64,
    },
    Delete {
        revision: u64,
    },
    /// The keys from the change's key upwards have moved to a new group.
    Split {
        child_group: u32,
    },
    /// Only the key's TTL changed.
    Touch {
        revision: u64,
    },
    /// A request is first in the wait queue of a distributed lock (`apply/locks.rs`). It may take
    /// the lock if there is no holder.
    LockAvailable {
        holder_token: Option<u64>,
    },
    /// A Redis pub/sub message.
    Message {
        revision: u64,
    },
    /// The value replaces this range of a collection's page. Only incremental backups read page
    /// changes.
    PageSplice {
        start: u32,
        end: u32,
    },
    PageReplace,
}

impl ChangeKind {
    pub fn tag_and_operand(self) -> (u8, u64) {
        match self {
            ChangeKind::Put { revision } => (PUT, revision),
            ChangeKind::Delete { revision } => (DELETE, revision),
            ChangeKind::Split { child_group } => (SPLIT, child_group.into()),
            ChangeKind::Touch { revision } => (TOUCH, revision),
            ChangeKind::LockAvailable { holder_token } => {
                (LOCK_AVAILABLE, holder_token.unwrap_or(0))
            }
            ChangeKind::Message { revision } => (MESSAGE, revision),
            ChangeKind::PageSplice { start, end } => {
                (PAGE_SPLICE, u64::from(start) | u64::from(end) << 32)
            }
            ChangeKind::PageReplace => (PAGE_REPLACE, 0),
        }
    }

    fn decode(tag: u8, operand: u64) -> Option<ChangeKind> {
        let (low, high) = (operand as u32, (operand >> 32) as u32);
        Some(match tag {
            PUT | LOCK_PUT => ChangeKind::Put { revision: operand },
            DELETE => ChangeKind::Delete { revision: operand },
            SPLIT => ChangeKind::Split { child_group: low },
            TOUCH | LOCK_TOUCH => ChangeKind::Touch { revision: operand },
            LOCK_AVAILABLE => ChangeKind::LockAvailable {
                holder_token: nonzero(operand),
            },
            MESSAGE => ChangeKind::Message { revision: operand },
            PAGE_SPLICE => ChangeKind::PageSplice {
                start: low,
                end: high,
            },
            PAGE_REPLACE => ChangeKind::PageReplace,
            _ => return None,
        })
    }

    pub fn revision(self) -> Option<u64> {
        match self {
            ChangeKind::Put { revision }
            | ChangeKind::Delete { revision }
            | ChangeKind::Touch { revision }
            | ChangeKind::Message { revision } => Some(revision),
            _ => None,
        }
    }
}

#[derive(Clone, Copy)]
pub(in crate::store) struct Change<'c> {
    pub kind: ChangeKind,
    pub cause: u8,
    pub key: &'c [u8],
    pub value_type: ValueType,
    pub value: &'c [u8],
    /// `Never`, except in a put or touch of a key with a TTL.
    pub expiry: Expiry,
}

fn header_of(encoded: &[u8]) -> ChangeHeader {
    ChangeHeader(*encoded.first_chunk().expect("the caller has read a header"))
}

impl<'c> Change<'c> {
    /// Returns a change that has no cause, value type or expiry time.
    pub fn new(kind: ChangeKind, key: &'c [u8], value: &'c [u8]) -> Change<'c> {
        Change {
            kind,
            cause: cause::ORDINARY_WRITE,
            key,
            value_type: ValueType::String,
            value,
            expiry: Expiry::Never,
        }
    }

    /// Returns the length of the change whose header begins `bytes`, if it belongs at `position`.
    pub fn length_at(bytes: &[u8], position: u64) -> Option<usize> {
        let header = header_of(bytes);
        let expiry_length = usize::from(header.kind_and_flags() & HAS_TTL != 0) * size_of::<u64>();
        let length = usize::from(header.key_length()) + header.value_length() as usize;
        (header.position() == position).then_some(CHANGE_HEADER_BYTES + length + expiry_length)
    }

    /// `encoded` must have the length that `length_at` returned. Returns `None` for an unknown
    /// kind.
    pub fn from_encoded(encoded: &[u8]) -> Option<Change<'_>> {
        let header = header_of(encoded);
        let (key, rest) = encoded[CHANGE_HEADER_BYTES..].split_at(header.key_length().into());
        let (value, expiry) = rest.split_at(header.value_length() as usize);
        let bits = header.kind_and_flags() & !HAS_TTL;
        let tag = bits & ((1 << TYPE_SHIFT) - 1);
        let time = expiry.try_into().ok().map(u64::from_le_bytes);
        Some(Change {
            kind: ChangeKind::decode(tag, header.operand())?,
            value_type: ValueType::from_u8(bits >> TYPE_SHIFT)?,
            cause: header.cause(),
            key,
            value,
            expiry: match tag {
                LOCK_PUT | LOCK_TOUCH => Expiry::Lock(time?),
                _ => Expiry::from_ttl_time(time),
            },
        })
    }

    pub fn from_page_edit(edit: PageEdit<'_>) -> Change<'_> {
        let kind = edit.range.map_or(ChangeKind::PageReplace, |range| {
            let (start, end) = (range.start as u32, range.end as u32);
            ChangeKind::PageSplice { start, end }
        });
        Change::new(kind, edit.page_key, edit.bytes)
    }

    pub fn to_page_edit(self) -> Option<PageEdit<'c>> {
        let range = match self.kind {
            ChangeKind::PageSplice { start, end } => Some(start as usize..end as usize),
            ChangeKind::PageReplace => None,
            _ => return None,
        };
        Some(PageEdit {
            page_key: self.key,
            range,
            bytes: self.value,
        })
    }

    pub fn encoded_len(&self) -> usize {
        CHANGE_HEADER_BYTES + self.key.len() + self.value.len() + expiry_bytes(self.expiry.time())
    }

    /// Appends the change as it is stored.
    pub fn encode(&self, position: u64, out: &mut Vec<u8>) {
        let tag = match (self.kind, self.expiry) {
            (ChangeKind::Put { .. }, Expiry::Lock(_)) => LOCK_PUT,
            (ChangeKind::Touch { .. }, Expiry::Lock(_)) => LOCK_TOUCH,
            (kind, _) => kind.tag_and_operand().0,
        };
        self.encode_as(tag, self.expiry.time(), position, out);
    }

    /// Appends the change as a read reports it, with its expiry in log time.
    pub fn encode_for_client(&self, clock: ExpiryClock, position: u64, out: &mut Vec<u8>) {
        let expires_at = match self.kind {
            ChangeKind::Touch { .. } => None, // stored only for incremental backups
            _ => clock.to_log_time(self.expiry),
        };
        self.encode_as(self.kind.tag_and_operand().0, expires_at, position, out);
    }

    fn encode_as(&self, tag: u8, expires_at: Option<u64>, position: u64, out: &mut Vec<u8>) {
        let (key_length, value_length) = (self.key.len() as u16, self.value.len() as u32);
        let (_, operand) = self.kind.tag_and_operand();
        let ttl_flag = if expires_at.is_some() { HAS_TTL } else { 0 };
        let bits = tag | (self.value_type as u8) << TYPE_SHIFT | ttl_flag;
        let header = ChangeHeader::new(
            bits,
            self.cause,
            key_length,
            value_length,
            operand,
            position,
        );
        out.extend_from_slice(&header.0);
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.value);
        append_expiry(out, expires_at);
    }
}
