//! The encoding of items, which precede the records in a frame.
//!
//! In the table, the number before each field is its byte offset, and fields are u64 unless stated
//! otherwise.
//!
//! ```text
//! every item        0 kind u8 | 1 zero | 4 group u32 | …
//! 1 hard state      8 term | 16 commit | 24 vote                                          32 bytes
//! 2 configuration   8 index | 16 length u32 | 20 zero | 24 ConfState … | zero padding to 8
//! 3 group           8 term | 16 commit | 24 vote | 32 compacted index | 40 compacted term |
//!                   48 last index | 56 last term | 64 last time | 72 next revision        80 bytes
//! 4 oldest segment  8 number of the oldest needed segment; older files are obsolete       16 bytes
//! 5 base            8 index | 16 term | 24 time | 32 next revision |
//!                   40 keeps entries u32 | 44 zero                                        48 bytes
//! 6 remove group    8 zero                                                                16 bytes
//! ```
//! The frame's checksum is verified before its items are decoded, so a malformed item indicates a
//! newer format or a bug.

use std::num::NonZeroU64;

use super::layout::{ALIGN_BYTES, COUNTER_MAX};
use super::types::{Base, HardState};
use crate::bytes::{put_u32, put_u64, u32_at, u64_at};

const HARD_STATE: u8 = 1;
const CONF: u8 = 2;
const GROUP: u8 = 3;
const OLDEST_SEGMENT: u8 = 4;
const BASE: u8 = 5;
const REMOVE_GROUP: u8 = 6;

const ITEM_BYTES_MIN: usize = 16;
const CONF_HEADER_BYTES: usize = 24;
pub const HARD_STATE_BYTES: usize = 32;
pub const GROUP_BYTES: usize = 80;
pub const OLDEST_SEGMENT_BYTES: usize = 16;
pub const BASE_BYTES: usize = 48;
pub const REMOVE_GROUP_BYTES: usize = 16;

/// Returns the encoded size of a configuration item with a payload of `length` bytes.
pub const fn conf_bytes(length: usize) -> usize {
    (CONF_HEADER_BYTES + length).next_multiple_of(ALIGN_BYTES)
}

/// The state of one group in a checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckpointedGroup {
    pub hard_state: HardState,
    pub compacted_index: u64,
    pub compacted_term: u64,
    pub last_index: u64,
    pub last_term: u64,
    /// The log time of the last entry.
    pub last_time: u64,
    /// The first revision that the next entry may use.
    pub next_revision: u64,
}

/// Makes the group's log start after `base`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rebase {
    pub group: u32,
    pub base: Base,
    /// True if the entries after the base are kept.
    pub keeps_entries: bool,
}

/// One decoded item. `group` is the id of the Raft group to which the item applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Item<'a> {
    HardState {
        group: u32,
        state: HardState,
    },
    /// A Raft configuration, and the index of the entry that introduced it.
    Conf {
        group: u32,
        index: u64,
        conf: &'a [u8],
    },
    /// One group's part of a checkpoint.
    Group {
        group: u32,
        item: CheckpointedGroup,
    },
    /// Part of a checkpoint: the segment files before this one are obsolete.
    OldestSegment {
        segment: u64,
    },
    Base(Rebase),
    /// Discards everything that the WAL has stored for the group so far.
    RemoveGroup {
        group: u32,
    },
}

impl Item<'_> {
    /// Returns the fields with which every item starts, its kind and its group, and its length.
    fn prefix_and_length(&self) -> (u8, u32, usize) {
        match self {
            Item::HardState { group, .. } => (HARD_STATE, *group, HARD_STATE_BYTES),
            Item::Conf { group, conf, .. } => (CONF, *group, conf_bytes(conf.len())),
            Item::Group { group, .. } => (GROUP, *group, GROUP_BYTES),
            Item::OldestSegment { .. } => (OLDEST_SEGMENT, 0, OLDEST_SEGMENT_BYTES),
            Item::Base(rebase) => (BASE, rebase.group, BASE_BYTES),
            Item::RemoveGroup { group } => (REMOVE_GROUP, *group, REMOVE_GROUP_BYTES),
        }
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let (kind, group, length) = self.prefix_and_length();
        let start = out.len();
        out.resize(start + length, 0);
        let bytes = &mut out[start..];
        bytes[0] = kind;
        put_u32(bytes, 4, group);
        match self {
            Item::HardState { state, .. } => put_hard_state(bytes, state),
            Item::Conf { index, conf, .. } => {
                put_u64(bytes, 8, *index);
                put_u32(bytes, 16, conf.len() as u32);
                bytes[CONF_HEADER_BYTES..][..conf.len()].copy_from_slice(conf);
            }
            Item::Group { item, .. } => {
                put_hard_state(bytes, &item.hard_state);
                put_u64(bytes, 32, item.compacted_index);
                put_u64(bytes, 40, item.compacted_term);
                put_u64(bytes, 48, item.last_index);
                put_u64(bytes, 56, item.last_term);
                put_u64(bytes, 64, item.last_time);
                put_u64(bytes, 72, item.next_revision);
            }
            Item::OldestSegment { segment } => put_u64(bytes, 8, *segment),
            Item::RemoveGroup { .. } => {}
            Item::Base(rebase) => {
                bytes[8..40].copy_from_slice(&encode_base(&rebase.base));
                put_u32(bytes, 40, u32::from(rebase.keeps_entries));
            }
        }
    }

    /// Decodes the item at the start of `bytes`.
    fn decode(bytes: &[u8]) -> Option<Item<'_>> {
        let group = u32_at(bytes.get(..ITEM_BYTES_MIN)?, 4);
        Some(match bytes[0] {
            HARD_STATE => Item::HardState {
                group,
                state: get_hard_state(bytes.get(..HARD_STATE_BYTES)?),
            },
            CONF => Item::Conf {
                group,
                index: u64_at(bytes, 8),
                conf: bytes
                    .get(CONF_HEADER_BYTES..)?
                    .get(..u32_at(bytes, 16) as usize)?,
            },
            GROUP => {
                let bytes = bytes.get(..GROUP_BYTES)?;
                let item = CheckpointedGroup {
                    hard_state: get_hard_state(bytes),
                    compacted_index: index_at(bytes, 32)?,
                    compacted_term: u64_at(bytes, 40),
                    last_index: index_at(bytes, 48)?,
                    last_term: u64_at(bytes, 56),
                    last_time: u64_at(bytes, 64),
                    next_revision: u64_at(bytes, 72),
                };
                Item::Group { group, item }
            }
            OLDEST_SEGMENT => Item::OldestSegment {
                segment: u64_at(bytes, 8),
            },
            REMOVE_GROUP => Item::RemoveGroup { group },
            BASE => Item::Base(Rebase {
                group,
                base: decode_base(&bytes.get(..BASE_BYTES)?[8..])?,
                keeps_entries: u32_at(bytes, 40) != 0,
            }),
            _ => return None,
        })
    }
}

/// Encodes `| index | term | time | next revision |`.
pub(super) fn encode_base(base: &Base) -> Vec<u8> {
    [base.index, base.term, base.time, base.next_revision]
        .map(u64::to_le_bytes)
        .concat()
}

pub(super) fn decode_base(bytes: &[u8]) -> Option<Base> {
    Some(Base {
        index: index_at(bytes, 0)?,
        term: u64_at(bytes, 8),
        time: u64_at(bytes, 16),
        next_revision: u64_at(bytes, 24),
    })
}

/// Iterates over the items in `bytes`. Yields `None` for a malformed item, and then stops.
pub fn items(mut bytes: &[u8]) -> impl Iterator<Item = Option<Item<'_>>> {
    std::iter::from_fn(move || {
        if bytes.is_empty() {
            return None;
        }
        let item = Item::decode(bytes);
        let rest = item.and_then(|item| bytes.get(item.prefix_and_length().2..));
        bytes = rest.unwrap_or_default();
        Some(rest.and(item))
    })
}

/// Rejects an index that could overflow when it is incremented.
fn index_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64_at(bytes, offset)).filter(|index| *index <= COUNTER_MAX)
}

fn put_hard_state(bytes: &mut [u8], state: &HardState) {
    put_u64(bytes, 8, state.term);
    put_u64(bytes, 16, state.commit);
    put_u64(bytes, 24, state.vote.map_or(0, NonZeroU64::get));
}

fn get_hard_state(bytes: &[u8]) -> HardState {
    HardState {
        term: u64_at(bytes, 8),
        commit: u64_at(bytes, 16),
        vote: NonZeroU64::new(u64_at(bytes, 24)),
    }
}
