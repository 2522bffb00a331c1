//! The encoding of the data that the shards of a cross-shard transaction exchange (see `mod.rs`). A
//! participant shard locks keys with a *prepare* command. A *read set* carries their values to the
//! coordinator shard, and a *write set* carries the new values back, in one or more *chunks*.
//! Numbers are little-endian.
//!
//! ```text
//! lock id  | participant u32 | coordinator u32 | revision of the prepare u64 |
//! payload  | lock id | time or chunk index u64 | item or chunk count u32 | items … |
//! item     | state u8 | cause u8 | key length u16 | value length u32 | revision u64 |
//!          | expiry time u64 | key | value |
//! ```
//! A *payload* is a read set or one chunk of a write set, and an *item* is one key in it. Each
//! shard has its own replicated clock, its *TTL time*. Expiry times are always in the participant's
//! TTL time.
//!
//! An item of a read set may instead be a *gap*, a locked range (see `range_condition.rs`). Its key
//! is the first key, its value the exclusive end, and its revision the number of live keys.
//!
//! An item may also be a page of the collection at its key. Its expiry time is the page's number.
//! If the pages of a read set's last key do not fit, `| FETCH_TAG | length u32 | request |` precedes
//! the items. The coordinator removes that, and sends the request as a *fetch* (`page_reader.rs`).

use eraft_redis::{PAGE_BYTES_MAX, ValueType};

use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::store::db::keys::{NEVER, split_u64};
use crate::store::db::value::StoredValue;
use crate::store::shard::key_range::{is_before_end, key_after, key_before};

const ITEM_HEADER_BYTES: usize = 24;
/// The limit for the items of one payload. The largest possible item just fits.
pub(super) const ITEMS_BYTES_MAX: usize = ITEM_HEADER_BYTES + KEY_BYTES_MAX + PAGE_BYTES_MAX;
/// Starts the value of a prepare command that is a fetch. A lock id and walks follow.
pub(super) const FETCH_TAG: u8 = 0xff;

/// The unique id of a transaction lock. A retried prepare creates a lock with a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::store) struct LockId(pub [u8; 16]);

impl LockId {
    pub(super) fn new(participant: u32, coordinator: u32, revision: u64) -> LockId {
        LockId(
            (u128::from(participant) | u128::from(coordinator) << 32 | u128::from(revision) << 64)
                .to_le_bytes(),
        )
    }

    pub(super) fn coordinator(self) -> u32 {
        (u128::from_le_bytes(self.0) >> 32) as u32
    }

    /// Returns the revision of the prepare command. A revision is a number that grows with each
    /// command of a group. The locked keys have lower revisions than the prepare, and the
    /// transaction's writes get higher ones.
    pub(super) fn revision(self) -> u64 {
        (u128::from_le_bytes(self.0) >> 64) as u64
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ItemState {
    /// The key is locked, but its value was not requested. The revision is 1 if the key is known to
    /// exist, and otherwise 0.
    Unread,
    Absent,
    Present,
    /// The key is present, and only its expiry time has changed.
    Touched,
    Gap,
    /// A gap whose count is a lower bound, because its scan stopped at a limit.
    PartlyCountedGap,
    ReadPage,
    /// An empty page is deleted.
    WrittenPage,
}

#[derive(Clone, Copy)]
pub(super) struct TxnItem<'p> {
    pub(super) state: ItemState,
    /// Why the key changed, as reported to watchers. Zero is an ordinary write. Other values mean
    /// that the key expired, or name the Redis command that wrote it (see `change_log::cause`).
    pub(super) cause: u8,
    pub(super) key: &'p [u8],
    pub(super) stored: StoredValue<'p>,
}

impl<'p> TxnItem<'p> {
    pub(super) fn key_only(key: &'p [u8]) -> TxnItem<'p> {
        TxnItem {
            state: ItemState::Unread,
            cause: 0,
            key,
            stored: StoredValue {
                revision: 0,
                expires_at: NEVER,
                value_type: ValueType::String,
                bytes: &[],
            },
        }
    }

    /// Returns an item that tells at most whether its key exists.
    pub(super) fn from_existence(key: &'p [u8], exists: Option<bool>) -> TxnItem<'p> {
        let mut item = TxnItem::key_only(key);
        match exists {
            Some(true) => item.stored.revision = 1,
            Some(false) => item.state = ItemState::Absent,
            None => {}
        }
        item
    }

    pub(super) fn exists(&self) -> Option<bool> {
        match self.state {
            ItemState::Unread => (self.stored.revision != 0).then_some(true),
            state => Some(state != ItemState::Absent),
        }
    }

    pub(super) fn from_stored(key: &'p [u8], stored: Option<StoredValue<'p>>) -> TxnItem<'p> {
        match stored {
            None => TxnItem {
                state: ItemState::Absent,
                ..TxnItem::key_only(key)
            },
            Some(stored) => TxnItem {
                state: ItemState::Present,
                stored,
                ..TxnItem::key_only(key)
            },
        }
    }

    pub(super) fn page(
        state: ItemState,
        key: &'p [u8],
        number: u64,
        bytes: &'p [u8],
    ) -> TxnItem<'p> {
        let mut item = TxnItem::key_only(key);
        (item.state, item.stored.expires_at, item.stored.bytes) = (state, number, bytes);
        item
    }

    /// Returns `None` if the item is a key or a gap.
    pub(super) fn page_number(&self) -> Option<u64> {
        matches!(self.state, ItemState::ReadPage | ItemState::WrittenPage)
            .then_some(self.stored.expires_at)
    }

    pub(super) fn gap(first: &'p [u8], end: &'p [u8]) -> TxnItem<'p> {
        let mut item = TxnItem::key_only(first);
        (item.state, item.stored.bytes) = (ItemState::PartlyCountedGap, end);
        item
    }

    pub(super) fn with_gap_count(mut self, (count, is_exact): (u64, bool)) -> TxnItem<'p> {
        self.stored.revision = count;
        if is_exact {
            self.state = ItemState::Gap;
        }
        self
    }

    pub(super) fn gap_count(&self) -> u64 {
        self.stored.revision
    }

    /// Returns `None` if the item is a key. An empty end is unbounded.
    pub(super) fn gap_end(&self) -> Option<&'p [u8]> {
        matches!(self.state, ItemState::Gap | ItemState::PartlyCountedGap)
            .then_some(self.stored.bytes)
    }

    /// Returns the exclusive end of the keys that the item covers.
    pub(super) fn end(&self) -> Vec<u8> {
        self.gap_end()
            .map_or_else(|| key_after(self.key), <[u8]>::to_vec)
    }

    pub(super) fn last_key(&self) -> Vec<u8> {
        self.gap_end().map_or_else(|| self.key.to_vec(), key_before)
    }

    /// Returns true if every key that the item covers is lower than `key`.
    pub(super) fn is_before(&self, key: &[u8]) -> bool {
        self.gap_end()
            .map_or(self.key < key, |end| !is_before_end(key, end))
    }

    /// Drops the value of a key, or the count of a gap.
    pub(super) fn without_contents(self) -> TxnItem<'p> {
        match self.gap_end() {
            Some(end) => TxnItem::gap(self.key, end),
            None => TxnItem::key_only(self.key),
        }
    }

    fn is_valid(&self) -> bool {
        (1..=KEY_BYTES_MAX).contains(&self.key.len())
            && match self.gap_end() {
                Some(end) => end.len() <= KEY_BYTES_MAX && is_before_end(self.key, end),
                None if self.page_number().is_some() => self.stored.bytes.len() <= PAGE_BYTES_MAX,
                None => self.stored.bytes.len() <= VALUE_BYTES_MAX,
            }
    }

    /// Converts the expiry time from one group's clock to another's, and preserves the remaining
    /// TTL. `from` and `to` are the readings of the two clocks at the same moment.
    pub(super) fn rebase_expiry(mut self, from: u64, to: u64) -> TxnItem<'p> {
        if self.stored.expires_at != NEVER {
            self.stored.expires_at = self
                .stored
                .expires_at
                .saturating_sub(from)
                .saturating_add(to);
        }
        self
    }

    pub(super) fn encoded_len(&self) -> usize {
        ITEM_HEADER_BYTES + self.key.len() + self.stored.bytes.len()
    }

    pub(super) fn encode_into(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[
            self.state as u8 | (self.stored.value_type as u8) << 4,
            self.cause,
        ]);
        out.extend_from_slice(&(self.key.len() as u16).to_le_bytes());
        out.extend_from_slice(&(self.stored.bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.stored.revision.to_le_bytes());
        out.extend_from_slice(&self.stored.expires_at.to_le_bytes());
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.stored.bytes);
    }

    /// Decodes the item at the start of `bytes`.
    #[inline]
    pub(super) fn decode(bytes: &'p [u8]) -> Option<TxnItem<'p>> {
        // `header` packs the state, the cause, the key length and the value length.
        let (header, rest) = split_u64(bytes)?;
        let (revision, rest) = split_u64(rest)?;
        let (expires_at, rest) = split_u64(rest)?;
        let (state_number, cause) = (header as u8, (header >> 8) as u8);
        let (key_length, value_length) = ((header >> 16) as u16, (header >> 32) as usize);
        let (key, rest) = rest.split_at_checked(usize::from(key_length))?;
        let bytes = rest.get(..value_length)?;
        let states = [
            ItemState::Unread,
            ItemState::Absent,
            ItemState::Present,
            ItemState::Touched,
            ItemState::Gap,
            ItemState::PartlyCountedGap,
            ItemState::ReadPage,
            ItemState::WrittenPage,
        ];
        let state = *states.get(usize::from(state_number & 0xf))?;
        let item = TxnItem {
            state,
            cause,
            key,
            stored: StoredValue {
                revision,
                expires_at,
                value_type: ValueType::from_u8(state_number >> 4)?,
                bytes,
            },
        };
        item.is_valid().then_some(item)
    }
}

/// Iterates over encoded items, and stops at the first malformed one.
pub(super) fn decode_items(mut bytes: &[u8]) -> impl Iterator<Item = TxnItem<'_>> {
    std::iter::from_fn(move || {
        TxnItem::decode(bytes).inspect(|item| bytes = &bytes[item.encoded_len()..])
    })
}

pub(super) fn are_valid_items(bytes: &[u8]) -> bool {
    bytes.len() <= ITEMS_BYTES_MAX
        && decode_items(bytes)
            .map(|item| item.encoded_len())
            .sum::<usize>()
            == bytes.len()
}

/// A read set, whose keys ascend, or one chunk of a write set. Both have the same layout, but use
/// its two numbers differently.
pub(in crate::store) struct TxnPayload<'p> {
    pub(super) lock_id: LockId,
    /// In a read set, the participant's TTL time. In a write set, the index of this chunk.
    pub(super) time_or_chunk_index: u64,
    /// In a read set, the number of keys and gaps. In a write set, the number of chunks after this one.
    pub(super) item_or_chunk_count: u32,
    pub(super) items: &'p [u8],
}

impl<'p> TxnPayload<'p> {
    pub(super) fn decode(bytes: &'p [u8]) -> Option<TxnPayload<'p>> {
        let (&lock_id, rest) = bytes.split_first_chunk()?;
        let (time_or_chunk_index, rest) = split_u64(rest)?;
        let (&count, items) = rest.split_first_chunk()?;
        are_valid_items(items).then_some(TxnPayload {
            lock_id: LockId(lock_id),
            time_or_chunk_index,
            item_or_chunk_count: u32::from_le_bytes(count),
            items,
        })
    }

    /// Encodes a read set. `remaining_walks` is set if its last key has more pages.
    pub(super) fn encode_read_set(self, remaining_walks: Option<Vec<u8>>) -> Vec<u8> {
        let Some(walks) = remaining_walks else {
            return self.encode();
        };
        let fetch = [&[FETCH_TAG][..], &self.lock_id.0, &walks].concat();
        let length = (fetch.len() as u32).to_le_bytes();
        let items = &[&[FETCH_TAG][..], &length, &fetch, self.items].concat();
        TxnPayload { items, ..self }.encode()
    }

    pub fn encode(&self) -> Vec<u8> {
        [
            &self.lock_id.0[..],
            &self.time_or_chunk_index.to_le_bytes(),
            &self.item_or_chunk_count.to_le_bytes(),
            self.items,
        ]
        .concat()
    }
}

/// What a prepare command returns for an item that it locks.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'p> {
    Nothing,
    Existence,
    Value,
    ValueAndPages { hint: &'p [u8] },
    Count { end: &'p [u8], count_max: u32 },
}

/// Decodes the keys and gaps that a prepare command requests. Stops at the first one that is
/// malformed or out of order.
///
/// ```text
/// key  | wants u8 (bit 0: value, bit 1: existence, bit 3: pages) | length u16 | key |
///      | with bit 3: length u32 | page hint |
/// gap  | 4 u8 | length u16 | first key | length u16 | end | highest expected count u32 |
/// ```
pub(super) fn decode_lock_requests(
    mut bytes: &[u8],
) -> impl Iterator<Item = (TxnItem<'_>, Wanted<'_>)> {
    let mut previous = TxnItem::key_only(&[]);
    std::iter::from_fn(move || {
        let (&tag, rest) = bytes.split_first()?;
        let (key, rest) = split_key(rest)?;
        let (item, wanted, rest) = match tag {
            0 => (TxnItem::key_only(key), Wanted::Nothing, rest),
            1 | 3 => (TxnItem::key_only(key), Wanted::Value, rest),
            2 => (TxnItem::key_only(key), Wanted::Existence, rest),
            9 | 11 => {
                let (&length, rest) = rest.split_first_chunk()?;
                let (hint, rest) = rest.split_at_checked(u32::from_le_bytes(length) as usize)?;
                (TxnItem::key_only(key), Wanted::ValueAndPages { hint }, rest)
            }
            4 => {
                let (end, rest) = split_key(rest)?;
                let (&count_max, rest) = rest.split_first_chunk()?;
                let count_max = u32::from_le_bytes(count_max);
                (
                    TxnItem::gap(key, end),
                    Wanted::Count { end, count_max },
                    rest,
                )
            }
            _ => return None,
        };
        let is_valid = previous.is_before(key) && item.is_valid();
        (bytes, previous) = (rest, item);
        is_valid.then_some((item, wanted))
    })
}

fn split_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_le_bytes(length).into())
}

/// What a step returns to its sender: a revision and a byte string. Each step's function documents
/// their meaning. `None` if the step was rejected and changed nothing.
pub(in crate::store) type StepResult = Option<(u64, Vec<u8>)>;
