//! The column family that holds the pages of all change logs (see `watch/change_log.rs`).
//!
//! A full page is written once, and deleted in the order of writing. A flush therefore stores it in
//! a *blob file*, and puts only a reference into the table file. Compactions merge the references
//! with their tombstones without reading the pages, and RocksDB deletes a blob file when its last
//! page is gone.
//!
//! A blob file has pages of all groups, so a few pages of a quiet group can keep it alive.
//! RocksDB's blob garbage collection moves such pages, but would do so in every compaction. It is
//! enabled only while half of the bytes are garbage, so it copies no more than it frees.
//!
//! SAFETY: the pages always match the rest of the state.
//! Claim:   a reader, and a store that is reopened after a crash, see both column families as of
//!          the same write batch.
//! Why:     write batches and RocksDB snapshots span column families. With `atomic_flush`, one
//!          manifest update commits the files of all flushed families. Flushes that RocksDB starts
//!          include every family, and `Database::flush` names both.
//! Assumes: pages are removed only by tombstones, never by deleting files directly.
//! Tested:  tests/store/change_log_storage.rs

use std::sync::atomic::{AtomicBool, Ordering};

use rocksdb::{ColumnFamily, DB, Options};

use super::keys::CHANGE_LOG_PAGE_BYTES;

pub const CHANGE_LOG_FAMILY: &str = "change_log";
/// RocksDB numbers column families in the order of their creation. The default one is 0.
pub(super) const CHANGE_LOG_FAMILY_ID: u8 = 1;

/// A table file with this share of tombstones is compacted at once. The change logs are then
/// shrinking, and no further flush may come to trigger a compaction. Change logs of a constant size
/// have a share of one half.
const SHRINKING_DELETION_RATIO: f64 = 0.6;
/// The share of garbage in the blob files at which their live pages are moved.
const GARBAGE_RATIO_MAX: f64 = 0.5;

pub(super) fn handle(db: &DB) -> &ColumnFamily {
    db.cf_handle(CHANGE_LOG_FAMILY)
        .expect("the store is opened with this column family")
}

/// Adds the options that are specific to this column family.
pub(super) fn configure(options: &mut Options) {
    options.set_enable_blob_files(true);
    // The last page of a change log is rewritten until it is full, so it stays in the table files.
    options.set_min_blob_size(CHANGE_LOG_PAGE_BYTES as u64);
    options.set_blob_gc_age_cutoff(1.0); // all files
    options.set_blob_gc_force_threshold(GARBAGE_RATIO_MAX);
    options.add_compact_on_deletion_collector_factory(
        /* window_size (disabled) */ 0,
        /* num_dels_trigger */ 0,
        SHRINKING_DELETION_RATIO,
    );
}

/// Returns the size of the blob files, including their garbage.
pub(super) fn blob_bytes(db: &DB) -> u64 {
    int_property(db, "rocksdb.live-blob-file-size")
}

fn int_property(db: &DB, name: &str) -> u64 {
    let value = db.property_int_value_cf(handle(db), name);
    value.ok().flatten().unwrap_or(0)
}

/// Turns RocksDB's blob garbage collection on and off.
#[derive(Default)]
pub(super) struct BlobGcSwitch {
    is_enabled: AtomicBool,
}

impl BlobGcSwitch {
    /// Enables garbage collection if it would free enough, and `has_space_for` the bytes that it
    /// would copy. RocksDB then starts a compaction by itself. Disables it otherwise.
    pub fn update(&self, db: &DB, garbage_bytes_min: u64, has_space_for: impl Fn(u64) -> bool) {
        let total = blob_bytes(db);
        let garbage = int_property(db, "rocksdb.live-blob-file-garbage-size");
        let should_enable = garbage >= garbage_bytes_min
            && garbage as f64 >= total as f64 * GARBAGE_RATIO_MAX
            && has_space_for(total.saturating_sub(garbage));
        if should_enable == self.is_enabled.swap(should_enable, Ordering::Relaxed) {
            return;
        }
        let value = should_enable.to_string();
        // On a full disk, RocksDB changes the option and then fails to write its OPTIONS file,
        // which the store never reads.
        let _ = db.set_options_cf(handle(db), &[("enable_blob_garbage_collection", &value)]);
    }
}
