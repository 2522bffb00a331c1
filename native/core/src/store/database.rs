//! RocksDB as the store uses it: one column family, no write-ahead log, and its metadata.

use std::path::Path;

use rocksdb::{
    ColumnFamilyDescriptor, DB, DBPinnableSlice, DEFAULT_COLUMN_FAMILY_NAME, ErrorKind,
    FlushOptions, PrefixRange, Range, ReadOptions, ReadTier, Snapshot, WriteBatch, WriteOptions,
    properties,
};

use super::compactions::Haste;
use super::keys::{
    IDENTITY, METADATA, PREFIX_BYTES, session_prefix, session_result, space_begin, space_end,
    state_key,
};
use super::options::DELETIONS_WINDOW;
use super::representation::Representation;
use super::state::State;
use super::{MemoryDisk, StoreError, StoreOptions};
use crate::sys::{self, FileSystem, RealFileSystem};

/// Of keys and values; docs/log-format.md.
const FORMAT: u32 = 4;
/// What a flush writes besides keys and values, or a little more.
const TABLE_BYTES_MIN: u64 = 256 * 1024;
/// Rows that take less on disk stay there until their tables are merged for another reason.
const MERGE_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// On a disk in memory, the flush that makes as many unsorted files merges them.
const MEMORY_FILES_MAX: usize = 4;

pub(super) struct Database {
    pub(super) db: DB,
    pub(super) haste: Haste,
    write: WriteOptions,
    write_no_slowdown: WriteOptions,
    pub(super) read_all: ReadOptions,
    pub(super) read_memory: ReadOptions,
    read_persisted: ReadOptions,
    memory: Option<MemoryDisk>,
}

impl Database {
    pub(super) fn open(
        path: &Path,
        identity: &[u8],
        options: &StoreOptions,
    ) -> Result<Database, StoreError> {
        let haste = Haste::default();
        let database_options = options.database(&haste)?;
        // Naming the column family gives the handle that batched reads ask for.
        let family =
            ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, database_options.clone());
        let place = options.memory.as_ref().map(|memory| memory.place(path));
        let path = place.as_deref().unwrap_or(path);
        if place.is_none() {
            let _ = RealFileSystem.create_dir(path); // RocksDB says why not
        }
        let database = Database {
            db: DB::open_cf_descriptors(&database_options, path, [family])?,
            haste,
            write: write_options(false),
            write_no_slowdown: write_options(true),
            read_all: ReadOptions::default(),
            read_memory: tier(ReadTier::BlockCache),
            read_persisted: tier(ReadTier::Persisted),
            memory: options.memory.clone(),
        };
        database.make_private();
        database.identify(identity)?;
        Ok(database)
    }

    /// At both ends of its life. In between, `engine/removed.rs` meets each new file.
    fn make_private(&self) {
        if self.memory.is_none() {
            sys::make_private(self.db.path());
        }
    }

    /// Writes who owns the store, or compares it.
    ///
    /// Not flushed: as long as a crash can take it, there is no flushed data either that could be somebody else's.
    fn identify(&self, identity: &[u8]) -> Result<(), StoreError> {
        let key = [&METADATA[..], IDENTITY].concat();
        match self.db.get_pinned_opt(&key, &self.read_all)? {
            None => {
                let mut any = self.db.raw_iterator();
                any.seek_to_first();
                any.status()?;
                if any.valid() {
                    return Err(StoreError::damaged("data without the store's identity"));
                }
                let mut batch = WriteBatch::default();
                batch.put(&key, [&FORMAT.to_le_bytes(), identity].concat());
                self.write(batch, false)
            }
            Some(stored) => match stored.split_first_chunk::<4>() {
                Some((&format, _)) if u32::from_le_bytes(format) != FORMAT => {
                    Err(StoreError::Version {
                        found: u32::from_le_bytes(format),
                        known: FORMAT,
                    })
                }
                Some((_, owner)) if owner == identity => Ok(()),
                Some(_) => Err(StoreError::Identity),
                None => Err(StoreError::damaged("an identity without a format")),
            },
        }
    }

    /// `no_slowdown`: `Busy` instead of waiting; nothing is written then.
    pub(super) fn write(&self, batch: WriteBatch, no_slowdown: bool) -> Result<(), StoreError> {
        if self.memory.as_ref().is_some_and(MemoryDisk::refuses) {
            return Err(refused());
        }
        if self.memory.as_ref().is_some_and(MemoryDisk::is_full) {
            return Err(memory_full());
        }
        let options = if no_slowdown {
            &self.write_no_slowdown
        } else {
            &self.write
        };
        match self.db.write_opt(batch, options) {
            Err(error) if no_slowdown && error.kind() == ErrorKind::Incomplete => {
                Err(StoreError::Busy)
            }
            written => Ok(written?),
        }
    }

    /// One value; `Busy` when the options allow memory only and it is not there.
    pub(super) fn get(
        &self,
        key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>, StoreError> {
        match self.db.get_pinned_opt(key, options) {
            Err(error) if error.kind() == ErrorKind::Incomplete => Err(StoreError::Busy),
            found => Ok(found?),
        }
    }

    pub(super) fn has_rows(&self, from: &[u8], end: &[u8]) -> Result<bool, StoreError> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(from);
        options.set_iterate_upper_bound(end);
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek_to_first();
        rows.status()?;
        Ok(rows.valid())
    }

    /// The results of an applied batch, as `Drafts` stored them.
    pub(super) fn session_result(
        &self,
        space: u32,
        id: u64,
        sequence: u64,
        options: &ReadOptions,
    ) -> Result<DBPinnableSlice<'_>, StoreError> {
        let key = [&session_prefix(space)[..], &session_result(id, sequence)].concat();
        self.get(&key, options)?
            .ok_or_else(|| StoreError::damaged("the results of a session's batch are missing"))
    }

    /// `written`: bytes since the last flush, or more.
    pub(super) fn flush(&self, written: u64) -> Result<(), StoreError> {
        if let Some(memory) = &self.memory {
            if memory.refuses_flush() {
                return Err(refused());
            }
            if memory.refuses_tables(self.bytes_after_flush()) {
                return Err(memory_full());
            }
        }
        if self.memory.is_none() && !self.has_room_for(written) {
            let what = "there is less space than what is in memory needs".to_owned();
            return Err(StoreError::DiskFull { what });
        }
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_opt(&options)?;
        if self.memory.is_some() && self.first_level_files() >= MEMORY_FILES_MAX {
            self.db.compact_range::<&[u8], &[u8]>(None, None);
        }
        Ok(())
    }

    fn first_level_files(&self) -> usize {
        let files = self.db.property_value(properties::num_files_at_level(0));
        files
            .ok()
            .flatten()
            .and_then(|n| n.parse().ok())
            .unwrap_or(0)
    }

    /// A flush that fails for want of space has RocksDB take no writes before there is space for a whole memtable. So it is not
    /// begun: what is committed can still be applied, and read.
    fn has_room_for(&self, written: u64) -> bool {
        let needed = written.min(self.unflushed_bytes()) + TABLE_BYTES_MIN;
        sys::free_bytes(self.db.path()).is_none_or(|free| free >= needed)
    }

    /// About.
    fn bytes_after_flush(&self) -> u64 {
        self.number(properties::LIVE_SST_FILES_SIZE) + self.unflushed_bytes()
    }

    pub(super) fn unflushed_bytes(&self) -> u64 {
        match self.number(properties::NUM_ENTRIES_ACTIVE_MEM_TABLE) {
            0 => 0,
            _ => self.number(properties::CUR_SIZE_ALL_MEM_TABLES),
        }
    }

    /// Another one after each flush. Cheap.
    pub(super) fn version(&self) -> u64 {
        self.number(properties::CURRENT_SUPER_VERSION_NUMBER)
    }

    fn number(&self, name: &rocksdb::properties::PropName) -> u64 {
        self.db.property_int_value(name).ok().flatten().unwrap_or(0)
    }

    /// How far a group would be applied after a crash.
    pub(super) fn flushed(&self, group: u32) -> Result<u64, StoreError> {
        let key = [&METADATA[..], &state_key(group)].concat();
        match self.db.get_pinned_opt(key, &self.read_persisted)? {
            None => Ok(0),
            Some(value) => Ok(State::decode(&value)?.applied.index),
        }
    }

    /// All rows of a space go, its files at once. Nobody may look at them any more. Returns as `clear_rows`.
    pub(super) fn clear_space(&self, space: u32) -> Result<bool, StoreError> {
        let (begin, end) = (space_begin(space), space_end(space));
        self.db.delete_file_in_range(&begin[..], &end[..])?;
        self.clear_rows(&begin, &end)
    }

    /// Rows go; who reads from a snapshot still sees them. Returns whether a flush has their space given back soon.
    ///
    /// RocksDB gives it back when it merges their tables, and a deleted range is no reason to do so. Many deletions side by side are one
    /// (`DELETIONS_WINDOW`): so some are added, of keys that are not there.
    pub(super) fn clear_rows(&self, begin: &[u8], end: &[u8]) -> Result<bool, StoreError> {
        let mut batch = Representation::default();
        batch.clear();
        batch.delete_range(begin, end);
        let prefix = begin.first_chunk().expect("rows have a prefix");
        let marks = (0..DELETIONS_WINDOW as u32).map(|n| [begin, &n.to_be_bytes()].concat());
        let is_within = marks
            .clone()
            .next_back()
            .is_some_and(|last| &last[..] < end);
        let is_large = is_within && self.table_bytes(begin, end) >= MERGE_BYTES_MIN;
        if is_large {
            marks.for_each(|key| batch.delete(prefix, &key[PREFIX_BYTES..]));
        }
        self.write(batch.finish(), false)?;
        Ok(is_large)
    }

    /// What rows take on disk, about.
    pub(super) fn table_bytes(&self, begin: &[u8], end: &[u8]) -> u64 {
        let sizes = self.db.get_approximate_sizes(&[Range::new(begin, end)]);
        sizes.first().copied().unwrap_or(0)
    }
}

/// Key and value, as RocksDB has them.
type StoredRow = (Vec<u8>, Vec<u8>);

/// All that the store knows of itself and of its groups: keys with their prefix, and values.
pub(super) fn metadata_of(db: &DB) -> Result<Vec<StoredRow>, StoreError> {
    let mut options = ReadOptions::default();
    options.set_iterate_range(PrefixRange(&METADATA[..]));
    let mut found = Vec::new();
    let mut rows = db.raw_iterator_opt(options);
    rows.seek_to_first();
    while let Some((key, value)) = rows.item() {
        found.push((key.to_vec(), value.to_vec()));
        rows.next();
    }
    rows.status()?;
    Ok(found)
}

impl Drop for Database {
    /// What is in the memtables is not flushed: the log has it.
    fn drop(&mut self) {
        self.db.cancel_all_background_work(true);
        self.make_private();
    }
}

fn refused() -> StoreError {
    let what = "the disk was told to refuse".to_owned();
    StoreError::Io { what }
}

fn memory_full() -> StoreError {
    let what = "the disk in memory has no space left".to_owned();
    StoreError::DiskFull { what }
}

fn write_options(no_slowdown: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options.set_no_slowdown(no_slowdown);
    options
}

fn tier(tier: ReadTier) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_read_tier(tier);
    options
}

/// What a snapshot reads with: from memory only, and from wherever it is.
pub(super) fn snapshot_options(snapshot: &Snapshot<'_>) -> (ReadOptions, ReadOptions) {
    let mut memory = tier(ReadTier::BlockCache);
    memory.set_snapshot(snapshot);
    let mut all = ReadOptions::default();
    all.set_snapshot(snapshot);
    (memory, all)
}
