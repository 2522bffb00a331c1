//! Access to RocksDB for the commands of a record.

use rocksdb::DBPinnableSlice;

use crate::store::StoreError;
use crate::store::db::database::Database;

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

/// Reads RocksDB during execution. Each method fails with `Busy` if RocksDB is not up to date, or
/// if the read would block a thread that must not block. The record is then executed again later.
#[derive(Clone, Copy)]
pub(in crate::store) struct StoredRows<'a> {
    /// `None` while the previous apply batch is closed but not yet written. Its writes are then
    /// neither in the overlay nor in RocksDB.
    database: Option<&'a Database>,
    /// True if this thread must not wait for the disk, so that it can read only cached rows.
    no_slowdown: bool,
    pub observer: &'a dyn ExecutionObserver,
}

impl<'a> StoredRows<'a> {
    pub fn new(
        database: Option<&'a Database>,
        no_slowdown: bool,
        observer: &'a dyn ExecutionObserver,
    ) -> StoredRows<'a> {
        StoredRows {
            database,
            no_slowdown,
            observer,
        }
    }

    pub fn get(self, key: &[u8]) -> Result<Option<DBPinnableSlice<'a>>, StoreError> {
        let database = self.database.ok_or(StoreError::Busy)?;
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
