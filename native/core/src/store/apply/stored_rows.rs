//! Access to RocksDB for the commands of a record.

use std::ops::Deref;

use rocksdb::DBPinnableSlice;

use crate::debug_invariant;
use crate::store::StoreError;
use crate::store::db::database::Database;
use crate::store::db::keys::is_data_key;
use crate::store::db::row_cache::RowCache;

/// Execution caches rows of up to this size. A larger one would evict several small rows.
const CACHED_ROW_BYTES_MAX: usize = 1024;

/// Lets the caller follow an execution. It cannot affect the state, or the result of a command.
pub trait ExecutionObserver {
    /// Called when a command needs a row that is not in memory.
    fn on_cache_miss(&self) {}

    /// Returns the time in microseconds, by which each client batch is measured.
    fn now_micros(&self) -> u64 {
        0
    }
}

impl ExecutionObserver for () {}

pub(in crate::store) enum StoredRow<'d> {
    FromRocksDb(DBPinnableSlice<'d>),
    FromRowCache(Vec<u8>),
}

impl Deref for StoredRow<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            StoredRow::FromRocksDb(row) => row,
            StoredRow::FromRowCache(row) => row,
        }
    }
}

/// Reads RocksDB during execution. Each method fails with `Busy` if RocksDB is not up to date, or
/// if the read would block a thread that must not block. The record is then executed again later.
#[derive(Clone, Copy)]
pub(in crate::store) struct StoredRows<'a> {
    /// `None` while the previous apply batch is closed but not yet written. Its writes are then
    /// neither in the overlay nor in RocksDB.
    database: Option<&'a Database>,
    row_cache: &'a RowCache,
    /// True if this thread must not wait for the disk, so that it can read only cached rows.
    no_slowdown: bool,
    pub observer: &'a dyn ExecutionObserver,
}

impl<'a> StoredRows<'a> {
    pub fn new(
        database: Option<&'a Database>,
        row_cache: &'a RowCache,
        no_slowdown: bool,
        observer: &'a dyn ExecutionObserver,
    ) -> StoredRows<'a> {
        StoredRows {
            database,
            row_cache,
            no_slowdown,
            observer,
        }
    }

    /// Reads a row. The rows of client keys are read through the row cache.
    ///
    /// SAFETY: replicas do not diverge, although their caches differ.
    /// Claim:   the result is the row that RocksDB has.
    /// Why:     the cache returns the row at `sequence`. The group has no unwritten apply batch, and
    ///          cannot close one during an execution, so none of its rows changes after `sequence`.
    ///          No cost depends on where a row was found.
    /// Assumes: the client keys of a group's range change only through apply batches, which report
    ///          their keys to the cache. A snapshot or a backup is loaded into a new keyspace, and
    ///          a range never grows.
    /// Tested:  the assertion below; tests/store/row_cache.rs
    pub fn get(self, key: &[u8]) -> Result<Option<StoredRow<'a>>, StoreError> {
        let database = self.database.ok_or(StoreError::Busy)?;
        if !is_data_key(key) || database.has_injected_damage(key) {
            return Ok(self.get_from(database, key)?.map(StoredRow::FromRocksDb));
        }
        let hash = self.row_cache.hash(key);
        let sequence = database.db.latest_sequence_number();
        if let Some(cache) = self.row_cache.try_read()
            && let Some(row) = cache.find(key, hash, sequence)
        {
            debug_invariant!(
                !database
                    .get(key, &database.cache_only_options)
                    .is_ok_and(|stored| stored.as_deref() != Some(row)),
                "a cached row must equal the stored one"
            );
            return Ok(Some(StoredRow::FromRowCache(row.to_vec())));
        }
        let found = self.get_from(database, key)?;
        if let Some(row) = found
            .as_ref()
            .filter(|row| row.len() <= CACHED_ROW_BYTES_MAX)
        {
            self.row_cache.try_insert(key, hash, sequence, row);
        }
        Ok(found.map(StoredRow::FromRocksDb))
    }

    fn get_from(
        self,
        database: &'a Database,
        key: &[u8],
    ) -> Result<Option<DBPinnableSlice<'a>>, StoreError> {
        let cached = database.get(key, &database.cache_only_options);
        if !matches!(cached, Err(StoreError::Busy)) {
            return cached;
        }
        self.observer.on_cache_miss();
        match self.no_slowdown {
            true => cached,
            false => database.get(key, &database.disk_options),
        }
    }

    /// Returns the database for a range scan, which may take long even if all rows are cached.
    pub fn for_scan(self) -> Result<&'a Database, StoreError> {
        let database = self.database.filter(|_| !self.no_slowdown);
        database.ok_or(StoreError::Busy)
    }
}
