//! Access to RocksDB for the commands of a record.

use rocksdb::DBPinnableSlice;

use crate::store::StoreError;
use crate::store::db::database::Database;

/// Reads RocksDB during execution. Each method fails with `Busy` if RocksDB is not up to date, or
/// if the read would block a thread that must not block. The record is then executed again later.
#[derive(Clone, Copy)]
pub(in crate::store) struct StoredRows<'a> {
    /// `None` while the previous apply batch is closed but not yet written. Its writes are then
    /// neither in the overlay nor in RocksDB.
    database: Option<&'a Database>,
    /// True if this thread must not wait for the disk, so that it can read only cached rows.
    no_slowdown: bool,
}

impl<'a> StoredRows<'a> {
    pub fn new(database: Option<&'a Database>, no_slowdown: bool) -> StoredRows<'a> {
        StoredRows {
            database,
            no_slowdown,
        }
    }

    pub fn get(self, key: &[u8]) -> Result<Option<DBPinnableSlice<'a>>, StoreError> {
        let database = self.database.ok_or(StoreError::Busy)?;
        match self.no_slowdown {
            true => database.get(key, &database.cache_only_options),
            false => database.get(key, &database.disk_options),
        }
    }

    /// Returns the database for a range scan, which may take long even if all rows are cached.
    pub fn for_scan(self) -> Result<&'a Database, StoreError> {
        let database = self.database.filter(|_| !self.no_slowdown);
        database.ok_or(StoreError::Busy)
    }
}
