//! Memtable flushes. RocksDB's own WAL is disabled, so applied entries survive a crash only once
//! they are flushed. A Raft group's *flushed index* is the log index of its last flushed entry, and
//! its Raft log must not be compacted past it. RocksDB flushes when a memtable is full, and the
//! storage engine (`crate::engine`) flushes before it compacts the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::database::Database;
use super::keys::{METADATA_PREFIX, state_key};
use super::mass_expiry::MassExpiry;
use super::write_batch::WriteBatchBuilder;
use crate::store::StoreError;
use crate::store::shard::group_state::GroupState;
use crate::store::shard::published::PublishedGroups;

/// The number of tombstones in the memtables that justifies a flush. A scan takes about 5 ms to
/// skip this many.
const DELETIONS_MAX: u32 = 32 * 1024;

pub struct Flusher {
    database: Arc<Database>,
    published: Arc<PublishedGroups>,
    deletions_since_flush: AtomicU32,
    mass_expiry: Mutex<MassExpiry>,
    bytes_since_flush: AtomicU64,
    /// RocksDB's super version number as of the last `reload_flushed_indexes_if_stale`. Each flush
    /// changes the number, so it shows whether there has been a flush since then.
    checked_super_version: AtomicU64,
}

impl Flusher {
    pub(in crate::store) fn new(
        database: Arc<Database>,
        published: Arc<PublishedGroups>,
    ) -> Flusher {
        Flusher {
            database,
            published,
            deletions_since_flush: AtomicU32::new(0),
            mass_expiry: Mutex::default(),
            bytes_since_flush: AtomicU64::new(0),
            checked_super_version: AtomicU64::new(0),
        }
    }

    /// Adds a write to the counters by which the caller decides when to flush.
    pub(in crate::store) fn count_write(&self, batch: &WriteBatchBuilder) {
        self.deletions_since_flush
            .fetch_add(batch.deletions(), Ordering::Relaxed);
        self.bytes_since_flush
            .fetch_add(batch.bytes() as u64, Ordering::Relaxed);
    }

    /// Updates the flushed indexes after flushes that RocksDB started itself. May read from disk,
    /// so do not call it on the Node.js event loop thread.
    pub fn reload_flushed_indexes_if_stale(&self) -> Result<(), StoreError> {
        let version = self.database.super_version();
        if version == self.checked_super_version.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.reload_flushed_indexes()?;
        self.checked_super_version.store(version, Ordering::Relaxed);
        Ok(())
    }

    /// Reads the flushed indexes from the table files, and copies them into `published`.
    pub(in crate::store) fn reload_flushed_indexes(&self) -> Result<(), StoreError> {
        let groups = self.published.lock().unflushed_groups.clone();
        for group in groups {
            let flushed = self.flushed_index(group)?;
            let mut published = self.published.lock();
            let Some(published_group) = published.groups.get_mut(&group) else {
                continue; // removed concurrently
            };
            published_group.flushed_index = published_group.flushed_index.max(flushed);
            if published_group.flushed_index >= published_group.applied.index {
                published.unflushed_groups.remove(&group);
            }
        }
        Ok(())
    }

    /// Returns true if a flush would speed up scans. A scan has to skip every tombstone in the
    /// memtables, and compactions drop tombstones only from table files.
    pub fn has_many_deletions(&self) -> bool {
        let deletions = self.deletions_since_flush.load(Ordering::Relaxed);
        deletions.saturating_sub(self.mass_expiry.lock().tombstones()) >= DELETIONS_MAX
    }

    /// Counts the timer rows that a write has set and deleted, to detect a mass expiry.
    pub(in crate::store) fn count_timers(&self, set: u32, deleted: u32) {
        self.mass_expiry.lock().count_timers(set, deleted);
    }

    /// Like `has_many_deletions`, but first notices the end of a mass expiry, which no write
    /// announces. Call this at least once per second.
    pub fn poll_deletions(&self, now_ms: u64) -> bool {
        self.mass_expiry.lock().end_if_slow(now_ms);
        self.has_many_deletions()
    }

    pub(in crate::store) fn flush(&self) -> Result<(), StoreError> {
        self.deletions_since_flush.store(0, Ordering::Relaxed);
        self.mass_expiry.lock().on_flush();
        self.flush_memtables()?;
        self.reload_flushed_indexes()
    }

    /// Returns the bytes written since the last explicit flush. Flushes that RocksDB starts itself
    /// do not reset this count. The call is cheap.
    pub fn written_bytes(&self) -> u64 {
        self.bytes_since_flush.load(Ordering::Relaxed)
    }

    /// Returns an upper bound on the bytes that are written but not flushed. Unlike
    /// `written_bytes`, it also falls when RocksDB flushes by itself.
    pub fn unflushed_bytes(&self) -> u64 {
        self.written_bytes().min(self.database.unflushed_bytes())
    }

    /// Like `unflushed_bytes`, for the column family that has the most. A change log repeats each
    /// write, so a limit on the sum would double the number of flushes while a group is watched.
    pub fn largest_memtable_bytes(&self) -> u64 {
        let [state, change_log] = self.database.unflushed_bytes_by_family();
        self.written_bytes().min(state.max(change_log))
    }

    /// Flushes and resets `written_bytes`, but does not update the flushed indexes.
    pub(in crate::store) fn flush_memtables(&self) -> Result<(), StoreError> {
        let written = self.bytes_since_flush.swap(0, Ordering::Relaxed);
        // The flush first checks that the disk has room for `written` bytes. If it fails, these
        // bytes are still unflushed, so count them again.
        self.database.flush(written).inspect_err(|_| {
            self.bytes_since_flush.fetch_add(written, Ordering::Relaxed);
        })
    }

    /// Returns the applied index that the Raft group would have after a crash.
    fn flushed_index(&self, group: u32) -> Result<u64, StoreError> {
        let key = [&METADATA_PREFIX[..], &state_key(group)].concat();
        match self.database.get_flushed(&key)? {
            None => Ok(0),
            Some(value) => Ok(GroupState::decode(&value)?.applied.index),
        }
    }
}
