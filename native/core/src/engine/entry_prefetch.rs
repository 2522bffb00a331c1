//! Prefetches the rows of log entries, so that executing them does not wait for one disk read after
//! another. An entry is prefetched when it is appended, while it replicates. If the log is far
//! ahead of execution, as after a restart, its entries are prefetched shortly before they are
//! executed.
//!
//! Nothing is prefetched while all rows are in memory, because finding them twice would only cost
//! time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::clock::Clock;
use super::groups::Group;
use super::prefetch::PrefetchPool;
use super::store_slot::StoreSlot;
use crate::record;
use crate::wal::{Chunk, Wal};

/// Entries are prefetched for this long after execution has last missed the cache.
const ACTIVE_MS: u64 = 10_000;
/// Rows that are loaded further ahead of execution might be evicted before they are used.
const ENTRIES_AHEAD_MAX: u64 = 32;
/// The most log bytes that one call examines.
const LOG_BYTES_MAX: usize = 1024 * 1024;
/// One call ends with the entry that reaches this many rows.
const CALL_ROWS_MAX: usize = 4 * 1024;
/// No further entries are prefetched while this many rows are waiting.
const PENDING_ROWS_MAX: usize = 64 * 1024;

pub(crate) struct EntryPrefetcher {
    pub pool: Arc<PrefetchPool>,
    pub store: Arc<StoreSlot>,
    pub wal: Arc<Wal>,
    pub clock: Clock,
    /// Zero until the first cache miss, so that `is_active` need not read the clock before then.
    pub active_until_ms: AtomicU64,
    /// The rows that were submitted to `pool` in requests that have not ended.
    pub pending_rows: Arc<AtomicUsize>,
}

impl EntryPrefetcher {
    /// Returns true if entries have recently needed rows from the disk.
    pub fn is_active(&self) -> bool {
        let until_ms = self.active_until_ms.load(Ordering::Relaxed);
        until_ms != 0 && self.clock.ms() < until_ms
    }

    /// Called when one of the entries in `chunks` misses the cache.
    pub fn on_cache_miss(&self, group: &Group, chunks: &[Chunk]) {
        if self.pool.is_enabled() {
            self.active_until_ms
                .store(self.clock.ms() + ACTIVE_MS, Ordering::Relaxed);
            self.prefetch(group, chunks);
        }
    }

    /// Prefetches the entries that are in memory and will be executed next.
    pub fn prefetch_next_entries(&self, group: &Group) {
        if !self.is_active() {
            return;
        }
        let executed = group.executed.load(Ordering::Relaxed);
        let from = executed.max(group.prefetched.load(Ordering::Relaxed)) + 1;
        let to = executed + ENTRIES_AHEAD_MAX;
        if let Some((chunks, _)) = self.wal.tail_chunks(group.id, from, to, LOG_BYTES_MAX) {
            self.prefetch(group, &chunks);
        }
    }

    fn prefetch(&self, group: &Group, chunks: &[Chunk]) {
        if self.pending_rows.load(Ordering::Relaxed) >= PENDING_ROWS_MAX {
            return;
        }
        let store = self.store.get();
        let mut rows = Vec::new();
        let records = chunks
            .iter()
            .flat_map(|chunk| record::records_without_checksum_check(chunk));
        for record in records.map_while(Result::ok) {
            let index = record.header().index;
            if group.prefetched.fetch_max(index, Ordering::Relaxed) < index {
                store.prefetcher.add_rows_of_record(record, &mut rows);
            }
            if rows.len() >= CALL_ROWS_MAX {
                break;
            }
        }
        let count = rows.len();
        let pending_rows = self.pending_rows.clone();
        pending_rows.fetch_add(count, Ordering::Relaxed);
        self.pool.submit(rows, move || {
            pending_rows.fetch_sub(count, Ordering::Relaxed);
        });
    }
}
