//! What travels between an owner and a home: entries on the way out, changes on the way back. Little-endian.
//!
//! ```text
//! name     | owner u32 | home u32 | revision of the lend u64 |
//! parcel   | name | number u64 | count u32 | items … |
//! item     | state u8 | cause u8 | key length u16 | value length u32 | revision u64 | expires u64 | key | value |
//! ```
//! On the way out `number` is the owner's log time, and `count` that of the items, whose keys ascend. On the way back `number` counts
//! the parcels before this one, and `count` those behind it. Times are always the owner's.

use crate::command::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::store::keys::{NEVER, Stored, take_u64};

const ITEM_HEAD_BYTES: usize = 24;
/// Of the items of one parcel: the largest one fits.
pub(super) const ITEMS_BYTES_MAX: usize = ITEM_HEAD_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX;

/// No two loans have the same: a request that is repeated makes another one.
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

    /// Above all that its keys have had before, and below all that they get.
    pub(super) fn revision(self) -> u64 {
        (u128::from_le_bytes(self.0) >> 64) as u64
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// Nobody has asked what it holds.
    Unseen,
    Absent,
    Present,
    /// Present, and only its end has changed.
    Touched,
}

#[derive(Clone, Copy)]
pub(super) struct Item<'p> {
    pub(super) state: State,
    /// For the history.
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

    /// With as long to live from `to` on as it has from `from` on.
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

    /// The one with which `bytes` begin.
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

/// Ends at one that is malformed.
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

/// What a `lend` asks for: `| 1 = with its entry, u8 | key length u16 | key |`. Ends at a key that is malformed or does not ascend.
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
