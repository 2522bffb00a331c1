//! The deleteRange command, which writes one point deletion for each existing key.
//!
//! It avoids RocksDB range tombstones because many of them slow down every read
//! (facebook/rocksdb#3959), and because the result includes the number of deleted keys anyway.
//! `EmptyRanges` prevents scanning the same deleted keys again.

use std::cmp::Ordering;
use std::iter::Peekable;
use std::ops::Bound;

use rocksdb::{DBRawIterator, ReadOptions};

use super::StoreError;
use super::burst::Burst;
use super::database::Database;
use super::keys::{PREFIX_BYTES, Stored, data_prefix};
use super::overlay::Lookup;
use super::rows::{OVER_LIMIT, Outcome};
use super::work::Work;
use crate::command::{Command, flag};

impl Burst<'_> {
    pub(super) fn delete_range(
        &mut self,
        command: &Command<'_>,
        revision: u64,
    ) -> Result<(), StoreError> {
        let outcome = self.range(command, revision)?;
        self.rows.outcome(outcome);
        Ok(())
    }

    fn range(&mut self, command: &Command<'_>, revision: u64) -> Result<Outcome, StoreError> {
        let (first, end) = (command.key, command.value);
        if command.number == 0 || (!end.is_empty() && first >= end) {
            return Ok(Outcome::number(0));
        }
        if let Some(refused) = self.work.refusal_of_range() {
            return Ok(refused);
        }
        let limit = usize::try_from(command.number).ok();
        let from_end = command.flags & flag::FROM_END != 0;
        let Some(keys) = self.keys_in(first, end, limit, from_end)? else {
            return Ok(Outcome::refused(OVER_LIMIT));
        };
        for key in &keys {
            self.open.overlay.delete(key, revision);
        }
        self.note_emptied(command, &keys);
        Ok(Outcome::number(keys.len() as i64))
    }

    /// Records the range as empty. If the command stopped at its limit, only the part up to the
    /// last deleted key is recorded.
    fn note_emptied(&mut self, command: &Command<'_>, keys: &[Vec<u8>]) {
        let (first, end) = (command.key, command.value);
        let emptied = &mut self.open.emptied;
        match keys.last() {
            Some(last) if keys.len() as i64 == command.number => {
                if command.flags & flag::FROM_END != 0 {
                    emptied.note(last, end);
                } else {
                    emptied.note(first, &[&last[..], &[0]].concat());
                }
            }
            _ => emptied.note(first, end),
        }
    }

    /// Returns the live keys of a range, or `None` if there are more than one command may delete.
    pub(super) fn keys_in(
        &mut self,
        first: &[u8],
        end: &[u8],
        limit: Option<usize>,
        from_end: bool,
    ) -> Result<Option<Vec<Vec<u8>>>, StoreError> {
        // The cost of the scan is unknown in advance, so it never runs inline (`no_slowdown`).
        if self.context.is_behind || self.context.mode.no_slowdown {
            return Err(StoreError::Busy);
        }
        let rest = self.open.emptied.rest(first, end);
        let stored = StoredKeys::new(
            self.context.database,
            self.context.place.data.number(),
            rest,
            from_end,
        );
        let bounds = (
            Bound::Included(first),
            if end.is_empty() {
                Bound::Unbounded
            } else {
                Bound::Excluded(end)
            },
        );
        let keys_max = self.context.limits.delete_range_keys_max;
        let (written, lookup) = self.open.overlay.keys_within(bounds);
        let mut merge = Merge {
            lookup,
            stored,
            first: if from_end {
                Ordering::Greater
            } else {
                Ordering::Less
            },
            take: limit.unwrap_or(keys_max + 1), // one extra key detects an overflow
            record_from: self.record_from,
            time: self.time,
            work: &mut self.work,
        };
        let keys = if from_end {
            merge.keys(written.rev())
        } else {
            merge.keys(written)
        }?;
        Ok(keys.filter(|keys| limit.is_some() || keys.len() <= keys_max))
    }
}

/// Merges the keys of the overlay with those in RocksDB. `precedes` is `Less` for an ascending scan
/// and `Greater` for a descending one.
struct Merge<'m, 'o> {
    lookup: Lookup<'o>,
    stored: StoredKeys<'m>,
    first: Ordering,
    take: usize,
    record_from: usize,
    /// The log time. Expired keys are skipped at no cost to the budget, like deleted ones.
    time: u64,
    work: &'m mut Work,
}

impl<'o> Merge<'_, 'o> {
    /// Returns the first `limit` live keys, or `None` if the command exceeds its cost budget.
    fn keys(
        &mut self,
        written: impl Iterator<Item = &'o [u8]>,
    ) -> Result<Option<Vec<Vec<u8>>>, StoreError> {
        let mut written: Peekable<_> = written.peekable();
        let mut keys = Vec::new();
        while keys.len() < self.take {
            let order = match (written.peek(), self.stored.key()) {
                (None, None) => break,
                (Some(_), None) => self.first,
                (None, Some(_)) => self.first.reverse(),
                (Some(written), Some(stored)) => (*written).cmp(stored),
            };
            let on_disk = order != self.first;
            let found = if order != self.first.reverse() {
                let key = written.next().expect("peeked");
                // A write in the overlay takes precedence over the row in RocksDB.
                let (at, present) = self.lookup.last(key, self.time);
                if !present && at >= self.record_from {
                    self.work.passed_key(key);
                }
                present.then_some(key)
            } else {
                self.stored.living_key(self.time)?
            };
            if let Some(key) = found {
                if !self.work.found_key(key) {
                    return Ok(None);
                }
                keys.push(key.to_vec());
            }
            if on_disk {
                self.stored.advance();
            }
        }
        self.stored.check()?;
        Ok(Some(keys))
    }
}

/// Iterates over the client keys of a range in RocksDB, without their prefix.
struct StoredKeys<'d> {
    /// `None` if the range is empty.
    iterator: Option<DBRawIterator<'d>>,
    from_end: bool,
}

impl<'d> StoredKeys<'d> {
    fn new(
        database: &'d Database,
        space: u32,
        (first, end): (&[u8], &[u8]),
        from_end: bool,
    ) -> StoredKeys<'d> {
        let iterator = (first < end).then(|| {
            let mut options = ReadOptions::default();
            options.set_iterate_lower_bound([&data_prefix(space)[..], first].concat());
            options.set_iterate_upper_bound([&data_prefix(space)[..], end].concat());
            let mut iterator = database.db.raw_iterator_opt(options);
            if from_end {
                iterator.seek_to_last()
            } else {
                iterator.seek_to_first()
            }
            iterator
        });
        StoredKeys { iterator, from_end }
    }

    fn key(&self) -> Option<&[u8]> {
        let key = self.iterator.as_ref()?.key()?;
        Some(&key[PREFIX_BYTES..])
    }

    fn living_key(&self, time: u64) -> Result<Option<&[u8]>, StoreError> {
        let Some(row) = self.iterator.as_ref().and_then(|rows| rows.value()) else {
            return Ok(None);
        };
        Ok(Stored::open_at(row, time)?.and(self.key()))
    }

    fn advance(&mut self) {
        match &mut self.iterator {
            Some(iterator) if self.from_end => iterator.prev(),
            Some(iterator) => iterator.next(),
            None => {}
        }
    }

    /// Fails if the iterator stopped because of an error.
    fn check(&self) -> Result<(), StoreError> {
        match &self.iterator {
            Some(iterator) => Ok(iterator.status()?),
            None => Ok(()),
        }
    }
}
