//! The encoding of read sets (participant to coordinator) and write sets (coordinator to
//! participant). Numbers are little-endian.
//!
//! ```text
//! lock id  | participant u32 | coordinator u32 | revision of the prepare u64 |
//! payload  | lock id | number u64 | count u32 | items … |
//! item     | state u8 | cause u8 | key length u16 | value length u32 | revision u64 | expiry time u64 | key | value |
//! ```
//! In a read set, `number` is the participant's log time, `count` is the number of items, and the
//! keys ascend. In a write set, `number` is the index of this chunk, and `count` is the number of
//! chunks after it. Expiry times are always in the participant's log time.

use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::store::keys::{NEVER, Stored, take_u64};

const ITEM_HEAD_BYTES: usize = 24;
/// The limit for the items of one payload. The largest possible item just fits.
pub(super) const ITEMS_BYTES_MAX: usize = ITEM_HEAD_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX;

/// The unique id of a transaction lock. A retried prepare creates a lock with a new id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name(pub(super) [u8; 16]);

impl Name {
    pub(super) fn new(owner: u32, home: u32, revision: u64) -> Name {
        Name(
            (u128::from(owner) | u128::from(home) << 32 | u128::from(revision) << 64).to_le_bytes(),
        )
    }

    pub(super) fn home(self) -> u32 {
        (u128::from_le_bytes(self.0) >> 32) as u32
    }

    /// Returns the revision of the prepare command. It is above all earlier revisions of the locked
    /// keys, and below all that the transaction gives them.
    pub(super) fn revision(self) -> u64 {
        (u128::from_le_bytes(self.0) >> 64) as u64
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The key is locked, but its value was not requested.
    Unseen,
    Absent,
    Present,
    /// The key is present, and only its expiry time has changed.
    Touched,
}

#[derive(Clone, Copy)]
pub(super) struct Item<'p> {
    pub(super) state: State,
    /// The cause to record in the change log.
    pub(super) cause: u8,
    pub(super) key: &'p [u8],
    pub(super) entry: Stored<'p>,
}

impl<'p> Item<'p> {
    pub(super) fn unseen(key: &'p [u8]) -> Item<'p> {
        Item {
            state: State::Unseen,
            cause: 0,
            key,
            entry: Stored {
                revision: 0,
                expires: NEVER,
                bytes: &[],
            },
        }
    }

    pub(super) fn of(key: &'p [u8], entry: Option<Stored<'p>>) -> Item<'p> {
        match entry {
            None => Item {
                state: State::Absent,
                ..Item::unseen(key)
            },
            Some(entry) => Item {
                state: State::Present,
                entry,
                ..Item::unseen(key)
            },
        }
    }

    /// Converts the expiry time between two groups' clocks, so that the TTL remaining at `to`
    /// equals the TTL that remained at `from`.
    pub(super) fn shifted(mut self, from: u64, to: u64) -> Item<'p> {
        if self.entry.expires != NEVER {
            self.entry.expires = self.entry.expires.saturating_sub(from).saturating_add(to);
        }
        self
    }

    pub(super) fn bytes(&self) -> usize {
        ITEM_HEAD_BYTES + self.key.len() + self.entry.bytes.len()
    }

    pub(super) fn push_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&[self.state as u8, self.cause]);
        out.extend_from_slice(&(self.key.len() as u16).to_le_bytes());
        out.extend_from_slice(&(self.entry.bytes.len() as u32).to_le_bytes());
        out.extend_from_slice(&self.entry.revision.to_le_bytes());
        out.extend_from_slice(&self.entry.expires.to_le_bytes());
        out.extend_from_slice(self.key);
        out.extend_from_slice(self.entry.bytes);
    }

    /// Decodes the item at the start of `bytes`.
    #[inline]
    pub(super) fn decode(bytes: &'p [u8]) -> Option<Item<'p>> {
        let (head, rest) = take_u64(bytes)?;
        let (revision, rest) = take_u64(rest)?;
        let (expires, rest) = take_u64(rest)?;
        let (key, rest) = rest.split_at_checked(usize::from((head >> 16) as u16))?;
        let bytes = rest.get(..(head >> 32) as usize)?;
        let states = [State::Unseen, State::Absent, State::Present, State::Touched];
        let state = *states.get(usize::from(head as u8))?;
        let is_possible =
            (1..=KEY_BYTES_MAX).contains(&key.len()) && bytes.len() <= VALUE_BYTES_MAX;
        is_possible.then_some(Item {
            state,
            cause: (head >> 8) as u8,
            key,
            entry: Stored {
                revision,
                expires,
                bytes,
            },
        })
    }
}

/// Iterates over encoded items, and stops at the first malformed one.
pub(super) fn items(mut bytes: &[u8]) -> impl Iterator<Item = Item<'_>> {
    std::iter::from_fn(move || Item::decode(bytes).inspect(|item| bytes = &bytes[item.bytes()..]))
}

pub(super) fn are_items(bytes: &[u8]) -> bool {
    bytes.len() <= ITEMS_BYTES_MAX
        && items(bytes).map(|item| item.bytes()).sum::<usize>() == bytes.len()
}

pub(super) struct Parcel<'p> {
    pub(super) name: Name,
    pub(super) number: u64,
    pub(super) count: u32,
    pub(super) items: &'p [u8],
}

impl<'p> Parcel<'p> {
    pub(super) fn decode(bytes: &'p [u8]) -> Option<Parcel<'p>> {
        let (&name, rest) = bytes.split_first_chunk()?;
        let (number, rest) = take_u64(rest)?;
        let (&count, items) = rest.split_first_chunk()?;
        are_items(items).then_some(Parcel {
            name: Name(name),
            number,
            count: u32::from_le_bytes(count),
            items,
        })
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        [
            &self.name.0[..],
            &self.number.to_le_bytes(),
            &self.count.to_le_bytes(),
            self.items,
        ]
        .concat()
    }
}

/// Decodes the keys that a prepare command requests. Each is `| 1 if the value is wanted, u8 | key
/// length u16 | key |`. Stops at the first key that is malformed or out of order.
pub(super) fn wishes(mut bytes: &[u8]) -> impl Iterator<Item = (&[u8], bool)> {
    let mut before: &[u8] = &[];
    std::iter::from_fn(move || {
        let (&[with_entry, low, high], rest) = bytes.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u16::from_le_bytes([low, high]).into())?;
        let is_next = key > before && key.len() <= KEY_BYTES_MAX;
        (bytes, before) = (rest, key);
        is_next.then_some((key, with_entry != 0))
    })
}
