//! A wrapper around RocksDB. `keys.rs` describes the layout of its rows. All rows are in the
//! default column family, except for those of `change_log_family.rs`. RocksDB's own write-ahead log
//! is disabled, because the Raft log restores unflushed writes after a crash.

use std::collections::BTreeSet;
use std::path::Path;

use rocksdb::{
    Cache, ColumnFamily, ColumnFamilyDescriptor, DB, DBPinnableSlice, DEFAULT_COLUMN_FAMILY_NAME,
    ErrorKind, FlushOptions, InfoLogger, LogLevel, Options, Range, ReadOptions, ReadTier, Snapshot,
    WriteBatch, WriteOptions, properties,
};

use super::change_log_family::{self, CHANGE_LOG_FAMILY};
use super::checksums::ChecksumVerifier;
use super::compaction_throttle::CompactionUrgency;
use super::keys::{
    IDENTITY_KEY, METADATA_PREFIX, PREFIX_BYTES, Prefix, RowRange, change_log_page_key,
    change_log_page_range, group_prefix, is_change_log_key, keyspace_begin, keyspace_end,
    metadata_row_range,
};
use super::large_rows::{self, ObsoleteBodies, RowHead};
use super::options::DELETIONS_WINDOW;
use super::rows::{Rows, uncached};
use super::write_batch::WriteBatchBuilder;
use crate::store::{InjectedDamage, MemoryDisk, StoreError, StoreOptions};
use crate::sys::{self, FileSystem, Quota, RealFileSystem};

/// The format version of keys and values. See docs/internals/log-format.md.
pub const FORMAT_VERSION: u32 = 13;
/// An upper estimate of the bytes that a flush writes in addition to keys and values.
pub(super) const FLUSH_OVERHEAD_BYTES: u64 = 256 * 1024;
/// Deleted ranges smaller than this do not trigger a compaction. Their disk space is reclaimed by
/// the next regular one.
pub(super) const RECLAIM_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// Tests use an in-memory disk with background compactions disabled, to be deterministic. There,
/// `flush` runs a compaction itself when there are this many level-0 files.
const MEMORY_L0_FILES_MAX: i32 = 4;
/// The number of point tombstones that accompany the range tombstone of a whole change log.
const DUMMY_PAGE_DELETIONS: u64 = 64;
/// The size at which `write_rows_if_full` writes a batch.
const FULL_BATCH_BYTES: usize = 1024 * 1024;

pub(in crate::store) struct Database {
    pub db: DB,
    obsolete_bodies: ObsoleteBodies,
    checksums: ChecksumVerifier,
    pub(super) compaction_urgency: CompactionUrgency,
    pub(super) table_file_bytes: u64,
    quota: Quota,
    block_cache: Cache,
    block_cache_bytes: usize,
    write_options: WriteOptions,
    no_slowdown_write_options: WriteOptions,
    /// Options for reads that may access the disk.
    pub disk_options: ReadOptions,
    /// Options for reads from the memtables and the block cache only.
    pub cache_only_options: ReadOptions,
    /// Options for reads that skip the memtables, and so see what would survive a crash.
    flushed_only_options: ReadOptions,
    /// The in-memory file system of tests and the simulator. `None` on a real disk.
    pub memory_disk: Option<MemoryDisk>,
}

impl Database {
    pub fn open(
        path: &Path,
        identity: &[u8],
        options: &StoreOptions,
    ) -> Result<Database, StoreError> {
        let compaction_urgency = CompactionUrgency::default();
        let rocksdb_options = options.rocksdb_options(&compaction_urgency)?;
        let database_options = rocksdb_options.database;
        let families = [
            ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, database_options.clone()),
            ColumnFamilyDescriptor::new(CHANGE_LOG_FAMILY, rocksdb_options.change_log_family),
        ];
        let memory_path = options
            .memory_disk
            .as_ref()
            .map(|memory_disk| memory_disk.resolve_path(path));
        let path = memory_path.as_deref().unwrap_or(path);
        if let Some(disk) = &options.memory_disk {
            disk.check_damage(|damage| *damage == InjectedDamage::Manifest)?;
        } else {
            // If this fails, opening RocksDB below reports the error.
            let _ = RealFileSystem.create_dir(path);
            // Opening for writing replaces the manifest and adds missing column families. The
            // version of eraft that wrote a refused store might then be unable to read it.
            let files = RealFileSystem.list(path).unwrap_or_default();
            if path.join("CURRENT").exists() {
                check_identity(&open_read_only(path, database_options.clone())?, identity)?;
            } else if files.iter().any(|name| name.ends_with(".sst")) {
                // RocksDB would create a new database, and delete the tables.
                return Err(StoreError::damaged_file("CURRENT is missing".to_owned()));
            }
        }
        let db = DB::open_cf_descriptors(&database_options, path, families)?;
        let database = Database {
            obsolete_bodies: ObsoleteBodies::load(&db),
            db,
            checksums: ChecksumVerifier::default(),
            compaction_urgency,
            table_file_bytes: options.table_file_bytes,
            quota: options.quota.clone(),
            block_cache: rocksdb_options.block_cache,
            block_cache_bytes: options.block_cache_bytes(),
            write_options: write_options(/* no_slowdown */ false),
            no_slowdown_write_options: write_options(/* no_slowdown */ true),
            disk_options: ReadOptions::default(),
            cache_only_options: read_options_for_tier(ReadTier::BlockCache),
            flushed_only_options: read_options_for_tier(ReadTier::Persisted),
            memory_disk: options.memory_disk.clone(),
        };
        database.restrict_permissions();
        database.check_or_write_identity(identity)?;
        Ok(database)
    }

    /// Deletes the store's files. The directory stays, because it may be a mount point.
    pub fn destroy(path: &Path, options: &StoreOptions) -> Result<(), StoreError> {
        if let Some(disk) = &options.memory_disk {
            let mut options = Options::default();
            options.set_env(&disk.env);
            disk.inject_damage(None);
            return Ok(DB::destroy(&options, disk.resolve_path(path))?);
        }
        let _ = RealFileSystem.create_dir(path); // an operator may have deleted it
        super::unlisted_tables::remove_all(path);
        let delete_files = || {
            let files = RealFileSystem
                .list(path)?
                .into_iter()
                .map(|name| path.join(name));
            files
                .filter(|file| !file.is_dir())
                .try_for_each(std::fs::remove_file)?;
            RealFileSystem.sync_dir(path)
        };
        delete_files().map_err(|error| StoreError::Io {
            reason: error.to_string(),
            errno: error.raw_os_error(),
        })
    }

    /// Returns true if a test has damaged this row. A read from memory must then miss it, because a
    /// block that is really damaged is never in the block cache.
    pub fn has_injected_damage(&self, row_key: &[u8]) -> bool {
        let disk = self.memory_disk.as_ref();
        disk.is_some_and(|disk| disk.check_row(row_key).is_err())
    }

    /// Fails if a compaction has found a damaged file, and has stopped RocksDB.
    pub fn check_compactions(&self) -> Result<(), StoreError> {
        if self.int_property(properties::BACKGROUND_ERRORS) == 0 {
            return Ok(());
        }
        match self.check_not_stopped() {
            Err(error) if error.is_file_damaged() => Err(error),
            _ => Ok(()),
        }
    }

    /// Sets the block cache to `bytes` less than its configured size, which another cache is using.
    pub fn reduce_block_cache(&self, bytes: usize) {
        self.block_cache
            .clone()
            .set_capacity(self.block_cache_bytes.saturating_sub(bytes));
    }

    pub fn default_family(&self) -> &ColumnFamily {
        self.db
            .cf_handle(DEFAULT_COLUMN_FAMILY_NAME)
            .expect("the store is opened with this column family")
    }

    pub fn families(&self) -> [&ColumnFamily; 2] {
        [self.default_family(), change_log_family::handle(&self.db)]
    }

    /// Returns the column family of the row with this key.
    pub fn family_of(&self, key: &[u8]) -> &ColumnFamily {
        match is_change_log_key(key) {
            true => change_log_family::handle(&self.db),
            false => self.default_family(),
        }
    }

    /// Makes the files accessible only to their owner. Called on open and on drop. While the
    /// database is open, `engine/file_reclaim.rs` does the same for each new file.
    fn restrict_permissions(&self) {
        if self.memory_disk.is_none() {
            sys::make_private(self.db.path());
        }
    }

    /// Writes `identity`, which names the cluster and the node, into a new store, or compares it
    /// with that of an existing store.
    ///
    /// The write needs no flush: the first flush that persists any data also persists the identity
    /// and the format version.
    fn check_or_write_identity(&self, identity: &[u8]) -> Result<(), StoreError> {
        if check_identity(&self.db, identity)? {
            return Ok(());
        }
        let mut batch = WriteBatchBuilder::started();
        let row = [&FORMAT_VERSION.to_le_bytes(), identity].concat();
        batch.put_metadata(IDENTITY_KEY, &row);
        self.write_rows(&mut batch)
    }

    /// Writes and empties `batch`, unless it is empty. Waits during a write stall.
    pub fn write_rows(&self, batch: &mut WriteBatchBuilder) -> Result<(), StoreError> {
        if batch.count() > 0 {
            let replaced = self.replaced_large_rows(batch, /* no_slowdown */ false);
            self.write(batch.finish(replaced), /* no_slowdown */ false)?;
            batch.start();
        }
        Ok(())
    }

    /// Returns the keys of the rows whose bodies `batch` makes obsolete. Nothing else may be
    /// written between this call and the batch.
    pub fn replaced_large_rows<'b>(
        &self,
        batch: &'b WriteBatchBuilder,
        no_slowdown: bool,
    ) -> BTreeSet<&'b [u8]> {
        if !batch.has_large_rows() && !self.obsolete_bodies.is_search_needed() {
            return BTreeSet::new();
        }
        let disk = (!no_slowdown).then_some(&self.disk_options);
        let options = (&self.cache_only_options, disk);
        self.obsolete_bodies
            .find(&self.db, batch.point_writes(), options)
    }

    /// Calls `write_rows` once `batch` is large, which bounds the memory of an offline rewrite.
    pub fn write_rows_if_full(&self, batch: &mut WriteBatchBuilder) -> Result<(), StoreError> {
        match batch.bytes() < FULL_BATCH_BYTES {
            true => Ok(()),
            false => self.write_rows(batch),
        }
    }

    /// Writes a batch. With `no_slowdown`, fails with `Busy` and writes nothing if RocksDB would
    /// delay the write (a write stall).
    pub fn write(&self, batch: WriteBatch, no_slowdown: bool) -> Result<(), StoreError> {
        if let Some(memory_disk) = &self.memory_disk {
            memory_disk.check_write()?;
        }
        let options = if no_slowdown {
            &self.no_slowdown_write_options
        } else {
            &self.write_options
        };
        match self.db.write_opt(batch, options) {
            Err(error) if no_slowdown && error.kind() == ErrorKind::Incomplete => {
                Err(StoreError::Busy)
            }
            written => Ok(written?),
        }
    }

    /// Reads one value. Fails with `Busy` if `options` allow only cached reads and the value is not
    /// cached.
    pub fn get(
        &self,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        if let Some(disk) = &self.memory_disk {
            disk.check_row(key)?;
        }
        match self.db.get_pinned_cf_opt(self.family_of(key), key, options) {
            Err(error) if error.kind() == ErrorKind::Incomplete => Err(StoreError::Busy),
            found if is_change_log_key(key) => Ok(found?),
            found => self.resolve(key, found?, options),
        }
    }

    /// Like `get`, for a row of the default column family. Ignores injected damage.
    #[inline]
    pub fn get_state_row(
        &self,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        self.resolve(
            key,
            large_rows::get_stored(&self.db, key, options)?,
            options,
        )
    }

    /// Returns `stored`, or the body of the large row to which it refers (see `large_rows.rs`).
    #[inline]
    pub fn resolve<'d>(
        &'d self,
        key: &[u8],
        stored: Option<DBPinnableSlice<'d>>,
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'d>>, StoreError> {
        match stored.as_deref().is_some_and(large_rows::is_reference) {
            true => large_rows::read_body(&self.db, key, options).map(Some),
            false => Ok(stored),
        }
    }

    /// Reads the row whose key is `prefix` followed by `key`. May access the disk.
    pub fn row(&self, prefix: &Prefix, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        let row = self.get(&[prefix, key].concat(), &self.disk_options)?;
        Ok(row.map(|row| row.to_vec()))
    }

    /// Iterates over the current rows of a range, whose start determines the column family.
    pub fn rows(&self, (from, end): RowRange) -> Rows<'_> {
        let (family, is_change_log) = (self.family_of(&from), is_change_log_key(&from));
        let mut options = ReadOptions::default();
        options.set_iterate_range(from..end);
        let stored = self.db.raw_iterator_cf_opt(family, options);
        let rows = Rows::new(stored, Default::default(), /* reverse */ false);
        match is_change_log {
            true => rows,
            false => rows.with_bodies(&self.db, &self.disk_options),
        }
    }

    pub fn has_rows(&self, range: RowRange) -> Result<bool, StoreError> {
        Ok(self.rows(range).without_bodies().next_row()?.is_some())
    }

    /// Flushes the memtables and waits. `written_bytes` is an upper bound on the bytes written
    /// since the last flush.
    pub fn flush(&self, written_bytes: u64) -> Result<(), StoreError> {
        if let Some(memory_disk) = &self.memory_disk {
            memory_disk.check_flush(self.file_bytes() + self.unflushed_bytes())?;
        } else if !self.has_space_to_flush(written_bytes) {
            let reason = "not enough free space to flush the memtables".to_owned();
            return Err(StoreError::DiskFull { reason });
        } else {
            self.check_not_stopped()?;
        }
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_cfs_opt(&self.families(), &options)?;
        if self.memory_disk.is_some() {
            self.compact_memory_disk();
        }
        Ok(())
    }

    /// Fails while a background error has stopped RocksDB, which only a write reveals.
    ///
    /// Check this before requesting any background work. RocksDB recovers from a full disk only
    /// once none is queued, and a flush that is requested meanwhile stays queued for a second.
    /// Retries would therefore prevent the recovery.
    pub(super) fn check_not_stopped(&self) -> Result<(), StoreError> {
        match self.write(WriteBatch::default(), /* no_slowdown */ true) {
            Err(StoreError::Busy) => Ok(()),
            outcome => outcome,
        }
    }

    fn compact_memory_disk(&self) {
        let is_due = |family| self.level0_file_count(family) >= Some(MEMORY_L0_FILES_MAX);
        if self.families().into_iter().any(is_due) {
            for family in self.families() {
                self.db.compact_range_cf::<&[u8], &[u8]>(family, None, None);
            }
        }
    }

    pub(super) fn level0_file_count(&self, family: &ColumnFamily) -> Option<i32> {
        let count = self
            .db
            .property_value_cf(family, properties::num_files_at_level(0));
        count.ok()??.parse().ok()
    }

    /// Returns the free space of the disk, which is unlimited for an in-memory disk.
    pub(super) fn free_bytes(&self) -> u64 {
        match self.memory_disk {
            Some(_) => u64::MAX,
            None => self.quota.space_of(self.db.path()).free_bytes,
        }
    }

    /// Returns the size of the table files and blob files.
    pub(super) fn file_bytes(&self) -> u64 {
        self.summed_property(properties::LIVE_SST_FILES_SIZE)
            + change_log_family::blob_bytes(&self.db)
    }

    /// Returns true if the disk has enough free space for a flush. After a flush fails for lack of
    /// space, RocksDB rejects all writes until a whole memtable fits on the disk. Skipping such a
    /// flush lets the node continue to apply entries in memory and to serve reads.
    fn has_space_to_flush(&self, written_bytes: u64) -> bool {
        // Both sizes overestimate the data to flush, so use the smaller one.
        let needed = written_bytes.min(self.unflushed_bytes()) + FLUSH_OVERHEAD_BYTES;
        self.free_bytes() >= needed
    }

    /// Returns the key under which the table files hold most of a row, and the row's uncompressed
    /// size. Ignores the memtables. Returns `None` if there is no such row or it cannot be read.
    pub(super) fn locate_flushed_row(&self, key: &[u8]) -> Option<(Vec<u8>, u64)> {
        let mut options = read_options_for_tier(ReadTier::Persisted);
        options.fill_cache(false);
        let stored = self.db.get_pinned_opt(key, &options).ok()??;
        let bytes = (key.len() + RowHead::of(&stored).row_bytes()) as u64;
        Some(match large_rows::is_reference(&stored) {
            true => (large_rows::body_key(key), bytes),
            false => (key.to_vec(), bytes),
        })
    }

    pub fn unflushed_bytes(&self) -> u64 {
        self.unflushed_bytes_by_family().iter().sum()
    }

    pub(super) fn unflushed_bytes_by_family(&self) -> [u64; 2] {
        self.families().map(|family| {
            // An empty memtable still reports a nonzero size.
            let active = self.family_property(family, properties::NUM_ENTRIES_ACTIVE_MEM_TABLE);
            match active + self.family_property(family, properties::NUM_IMMUTABLE_MEM_TABLE) {
                0 => 0,
                _ => self.family_property(family, properties::CUR_SIZE_ALL_MEM_TABLES),
            }
        })
    }

    /// Looks for damage that the block cache hides. May take seconds.
    pub fn verify_files(&self) -> Result<(), StoreError> {
        match self.memory_disk {
            None => self.checksums.verify(&self.db, self.file_bytes()),
            Some(_) => Ok(()),
        }
    }

    /// Returns RocksDB's super version number, which changes with each flush. The call is cheap.
    pub fn super_version(&self) -> u64 {
        self.int_property(properties::CURRENT_SUPER_VERSION_NUMBER)
    }

    /// Returns an integer property of the database or of its default column family.
    pub(super) fn int_property(&self, name: &properties::PropName) -> u64 {
        self.family_property(self.default_family(), name)
    }

    /// Returns the sum of an integer property over the column families.
    pub(super) fn summed_property(&self, name: &properties::PropName) -> u64 {
        let families = self.families().into_iter();
        families
            .map(|family| self.family_property(family, name))
            .sum()
    }

    /// Returns zero if the property is unavailable.
    fn family_property(&self, family: &ColumnFamily, name: &properties::PropName) -> u64 {
        let value = self.db.property_int_value_cf(family, name);
        value.ok().flatten().unwrap_or(0)
    }

    /// Deletes all rows of a keyspace, and removes its SST files immediately. The keyspace must
    /// have no readers. Returns true if the caller should flush to reclaim disk space (see
    /// `delete_rows`).
    pub fn delete_keyspace(&self, keyspace: u32) -> Result<bool, StoreError> {
        let (begin, end) = (keyspace_begin(keyspace), keyspace_end(keyspace));
        self.db.delete_file_in_range(&begin[..], &end[..])?;
        self.delete_rows(&begin, &end)
    }

    /// Deletes the rows in `[begin, end)`. Existing RocksDB snapshots still see them. Returns true
    /// if the range was large, in which case the caller should flush to reclaim its disk space.
    ///
    /// RocksDB reclaims space only in a compaction, and a range tombstone does not trigger one. A
    /// run of `DELETIONS_WINDOW` point deletions does, once it is flushed (see `options.rs`). For a
    /// large range, this method therefore also deletes that many dummy keys inside the range.
    pub fn delete_rows(&self, begin: &[u8], end: &[u8]) -> Result<bool, StoreError> {
        let mut batch = WriteBatchBuilder::started();
        batch.delete_range(begin, end);
        let mut is_large = false;
        for (begin, end) in large_rows::with_bodies((begin.to_vec(), end.to_vec())) {
            is_large |= self.delete_dummy_keys(&begin, &end, &mut batch);
        }
        let had_pages = self.delete_change_log(begin, end, &mut batch);
        self.write(batch.finish([]), /* no_slowdown */ false)?;
        Ok(is_large || (had_pages && change_log_family::blob_bytes(&self.db) >= RECLAIM_BYTES_MIN))
    }

    /// Adds the dummy deletions of `delete_rows` to `batch` and returns true, if the range is
    /// large.
    fn delete_dummy_keys(&self, begin: &[u8], end: &[u8], batch: &mut WriteBatchBuilder) -> bool {
        let prefix = begin.first_chunk().expect("every row key has a prefix");
        let dummy_keys = (0..DELETIONS_WINDOW as u32).map(|n| [begin, &n.to_be_bytes()].concat());
        // The largest dummy key must be below `end`, or deleting it could remove a row outside the
        // range.
        let dummy_keys_fit = dummy_keys
            .clone()
            .next_back()
            .is_some_and(|last| &last[..] < end);
        let is_large = dummy_keys_fit && self.disk_bytes_in_range(begin, end) >= RECLAIM_BYTES_MIN;
        if is_large {
            dummy_keys.for_each(|key| batch.delete(prefix, &key[PREFIX_BYTES..]));
        }
        is_large
    }

    /// Adds the deletion of the change log pages in `[begin, end)` to `batch`, and returns true if
    /// there are any. The range must lie in one keyspace, and contain all of its pages or none.
    fn delete_change_log(&self, begin: &[u8], end: &[u8], batch: &mut WriteBatchBuilder) -> bool {
        let keyspace = begin.first_chunk().expect("every row key has a prefix");
        let keyspace = u32::from_be_bytes(*keyspace);
        let (pages_begin, pages_end) = change_log_page_range(keyspace);
        let overlaps = begin < &pages_end[..] && &pages_begin[..] < end;
        // A page that cannot be read must be deleted too.
        if !overlaps || matches!(self.has_rows(change_log_page_range(keyspace)), Ok(false)) {
            return false;
        }
        batch.delete_change_log_range(&pages_begin, &pages_end);
        // As in `delete_rows`, only point tombstones trigger a compaction.
        for page_number in 0..DUMMY_PAGE_DELETIONS {
            batch.delete(&group_prefix(keyspace), &change_log_page_key(page_number));
        }
        true
    }

    /// Returns the approximate size on disk of the rows in `[begin, end)`.
    pub fn disk_bytes_in_range(&self, begin: &[u8], end: &[u8]) -> u64 {
        let sizes = self.db.get_approximate_sizes(&[Range::new(begin, end)]);
        sizes.first().copied().unwrap_or(0)
    }

    /// Reads a row as it would be after a crash.
    pub(super) fn get_flushed(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.db.get_opt(key, &self.flushed_only_options)?)
    }
}

/// Opens the default column family of a store of any format. Writes no file, not even RocksDB's
/// info log.
pub(super) fn open_read_only(path: &Path, mut options: Options) -> Result<DB, StoreError> {
    options.create_if_missing(false);
    options.set_info_logger(InfoLogger::new_callback_logger(LogLevel::Fatal, |_, _| ()));
    let error_if_log_file_exists = false;
    Ok(DB::open_for_read_only(
        &options,
        path,
        error_if_log_file_exists,
    )?)
}

/// Returns true if the store has `identity` and the current format, and false if it is empty.
/// Fails for any other store.
fn check_identity(db: &DB, identity: &[u8]) -> Result<bool, StoreError> {
    match db.get_pinned(identity_row_key())? {
        Some(row) if decode_identity_row(&row)? == identity => Ok(true),
        Some(_) => Err(StoreError::IdentityMismatch),
        None => {
            let mut rows = db.raw_iterator();
            rows.seek_to_first();
            rows.status()?;
            if rows.valid() {
                return Err(StoreError::corrupted(
                    "the store contains data but no identity row",
                ));
            }
            Ok(false)
        }
    }
}

/// Returns one kind of metadata row for each group that has it. `parse_key` returns the group of a
/// key of that kind.
pub(in crate::store) fn read_group_rows<T>(
    db: &DB,
    parse_key: fn(&[u8]) -> Option<u32>,
    decode: fn(&[u8]) -> Result<T, StoreError>,
) -> Result<Vec<(u32, T)>, StoreError> {
    let mut found = Vec::new();
    let options = ReadOptions::default();
    let mut rows = Rows::stored(db, metadata_row_range(), options, /* reverse */ false);
    while let Some((key, value)) = rows.next_row()? {
        if let Some(group) = parse_key(key) {
            found.push((group, decode(value)?));
        }
    }
    Ok(found)
}

impl Drop for Database {
    /// Closes without flushing. The Raft log can restore the contents of the memtables.
    fn drop(&mut self) {
        self.db.cancel_all_background_work(/* wait */ true);
        self.restrict_permissions();
    }
}

fn write_options(no_slowdown: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options.set_no_slowdown(no_slowdown);
    options
}

fn read_options_for_tier(tier: ReadTier) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(tier);
    options
}

/// Returns three sets of read options for `snapshot`: one that reads only from memory, one that may
/// read from disk, and one that also does not fill the block cache.
pub(in crate::store) fn snapshot_options(snapshot: &Snapshot<'_>) -> [ReadOptions; 3] {
    let cache_only = read_options_for_tier(ReadTier::BlockCache);
    [cache_only, ReadOptions::default(), uncached()].map(|mut options| {
        options.set_snapshot(snapshot);
        options
    })
}

pub(super) fn identity_row_key() -> Vec<u8> {
    [&METADATA_PREFIX[..], IDENTITY_KEY].concat()
}

/// Returns the identity in the identity row. Fails if the row names another format version.
pub fn decode_identity_row(row: &[u8]) -> Result<&[u8], StoreError> {
    let (&format, identity) = row.split_first_chunk::<4>().ok_or_else(|| {
        StoreError::corrupted("the identity row is too short to hold a format version")
    })?;
    match u32::from_le_bytes(format) {
        FORMAT_VERSION => Ok(identity),
        found => Err(StoreError::UnsupportedFormat {
            found,
            known: FORMAT_VERSION,
        }),
    }
}
