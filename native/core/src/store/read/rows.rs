//! Iterates over the rows of a read snapshot. In a cross-shard snapshot, the rows in RocksDB are
//! merged with *pending rows*: the writes of transactions that were committed when the snapshot was
//! pinned, but had not reached this shard yet.

use std::collections::{BTreeMap, btree_map};

use rocksdb::{DBRawIterator, Error};

/// Maps RocksDB keys to their values. `None` deletes the row.
pub(in crate::store) type PendingRows = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

type PendingRange<'s> = btree_map::Range<'s, Vec<u8>, Option<Vec<u8>>>;

pub(in crate::store) struct Rows<'s> {
    stored: DBRawIterator<'s>,
    /// The next pending row, and those after it.
    pending: Option<(&'s Vec<u8>, &'s Option<Vec<u8>>)>,
    later_pending: PendingRange<'s>,
    reverse: bool,
}

impl<'s> Rows<'s> {
    /// Starts at the first row, or at the last one if `reverse` is set. `stored` and `pending` must
    /// have the same bounds.
    pub(super) fn new(
        mut stored: DBRawIterator<'s>,
        pending: PendingRange<'s>,
        reverse: bool,
    ) -> Self {
        match reverse {
            true => stored.seek_to_last(),
            false => stored.seek_to_first(),
        }
        let mut rows = Rows {
            stored,
            pending: None,
            later_pending: pending,
            reverse,
        };
        rows.advance_pending();
        rows.skip_deleted();
        rows
    }

    /// Returns the current key and value. After `None`, the caller must check `status`.
    #[inline]
    pub fn item(&self) -> Option<(&[u8], &[u8])> {
        match self.current_pending() {
            Some((key, row)) => Some((key, row?)),
            None => self.stored.item(),
        }
    }

    #[inline]
    pub fn advance(&mut self) {
        self.step();
        self.skip_deleted();
    }

    pub fn status(&self) -> Result<(), Error> {
        self.stored.status()
    }

    /// Returns the next pending row, unless a stored row comes before it or RocksDB has failed.
    #[inline]
    fn current_pending(&self) -> Option<(&'s [u8], Option<&'s [u8]>)> {
        let (key, row) = self.pending?;
        let key = key.as_slice();
        let is_current = match self.stored.key() {
            Some(stored_key) if self.reverse => key >= stored_key,
            Some(stored_key) => key <= stored_key,
            None => self.stored.status().is_ok(),
        };
        is_current.then_some((key, row.as_deref()))
    }

    #[inline]
    fn step(&mut self) {
        if let Some((key, _)) = self.current_pending() {
            self.advance_pending();
            // A stored row with the same key was replaced, and is skipped too.
            if self.stored.key() != Some(key) {
                return;
            }
        }
        match self.reverse {
            true => self.stored.prev(),
            false => self.stored.next(),
        }
    }

    fn advance_pending(&mut self) {
        self.pending = match self.reverse {
            true => self.later_pending.next_back(),
            false => self.later_pending.next(),
        };
    }

    #[inline]
    fn skip_deleted(&mut self) {
        while let Some((_, None)) = self.current_pending() {
            self.step();
        }
    }
}
