//! Estimates whether a compaction fits on the disk. A compaction needs space for its output before
//! it deletes its input files.

use rocksdb::{DEFAULT_COLUMN_FAMILY_NAME, IteratorMode, LiveFile, ReadOptions, properties};

use super::database::{Database, FLUSH_OVERHEAD_BYTES};
use super::options::COMPACTION_FILES_MAX;

/// `live_rows_fit` gives up after this many consecutive tombstones and obsolete rows, because
/// closing the store waits for its scan.
const SKIPPED_KEYS_MAX: u64 = 10_000_000;

/// Returns true if the disk has space for a flush, and for compacting a range with `live_bytes` of
/// live rows and `garbage_bytes` of deleted ones. Always false for an in-memory disk, which
/// `Database::flush` compacts.
pub(super) fn compaction_fits(database: &Database, live_bytes: u64, garbage_bytes: u64) -> bool {
    let fits = |bytes| database.free_bytes() >= bytes + database.unflushed_bytes();
    let store_bytes = database.int_property(properties::LIVE_SST_FILES_SIZE);
    let file_bytes = database.table_file_bytes;
    // The files at both ends of the range are rewritten in full.
    let output_bytes = live_bytes.min(COMPACTION_FILES_MAX * file_bytes) + 2 * file_bytes;
    database.memory_disk.is_none()
        && (fits(store_bytes.saturating_sub(garbage_bytes))
            || fits(output_bytes.max(top_level_bytes(database))))
}

/// Like `compaction_fits`, for a range of any size whose rows are all live.
pub(super) fn largest_compaction_fits(database: &Database) -> bool {
    compaction_fits(database, u64::MAX, /* garbage_bytes */ 0)
}

/// Returns true if a copy of all live rows fits on the disk. Scans the rows until their size
/// exceeds the free space.
pub(super) fn live_rows_fit(database: &Database) -> bool {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options.set_max_skippable_internal_keys(SKIPPED_KEYS_MAX);
    let mut rows = database.db.iterator_opt(IteratorMode::Start, options);
    let left = rows.try_fold(database.free_bytes(), |left, row| {
        let (key, value) = row.ok()?;
        left.checked_sub((key.len() + value.len()) as u64)
    });
    left.is_some_and(|left| left > database.unflushed_bytes() + FLUSH_OVERHEAD_BYTES)
}

/// Returns the size of level 0 and of the level below it, which are merged in one step.
pub(super) fn top_level_bytes(database: &Database) -> u64 {
    let base_level = database.int_property(properties::BASE_LEVEL) as i32;
    let top_files = table_files(database).filter(|file| file.level <= base_level);
    top_files.map(|file| file.size as u64).sum()
}

/// Returns the key at which a compaction from `first` must end to cover about
/// `COMPACTION_FILES_MAX` table files, or `None` if no more files than that remain.
pub(super) fn end_of_compaction(database: &Database, first: &[u8]) -> Option<Vec<u8>> {
    let ends = table_files(database).filter_map(|file| file.end_key);
    let mut ends: Vec<_> = ends.filter(|end| &end[..] > first).collect();
    ends.sort_unstable();
    ends.into_iter().nth(COMPACTION_FILES_MAX as usize)
}

fn table_files(database: &Database) -> impl Iterator<Item = LiveFile> {
    let files = database.db.live_files().unwrap_or_default().into_iter();
    files.filter(|file| file.column_family_name == DEFAULT_COLUMN_FAMILY_NAME)
}
