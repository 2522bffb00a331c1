//! Tests on real files that RocksDB compactions free disk space, preserve the state, and keep
//! lookups cheap.

use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{AppliedPosition, Store, StoreOptions};
use tempfile::TempDir;

use crate::support::batches::{Batch, GROUP, LogBuilder, split_at};
use crate::support::stores::{IDENTITY, MemoryRead, StoreHelpers, incompressible_bytes};
use crate::support::waiting::wait_until;

const MIB: u64 = 1 << 20;
/// Compaction starts at this many SST files. Each flush adds one.
const COMPACTION_TRIGGER_FILES: usize = 12;

struct DiskStore {
    store: Store,
    log_builder: LogBuilder,
    dir: TempDir,
}

fn open(dir: &TempDir) -> Store {
    let options = StoreOptions {
        cache_bytes: MIB as usize,
        ..StoreOptions::default()
    };
    Store::open(dir.path(), IDENTITY, options).unwrap()
}

impl DiskStore {
    fn new() -> DiskStore {
        let dir = tempfile::tempdir().unwrap();
        DiskStore {
            store: open(&dir),
            log_builder: LogBuilder::default(),
            dir,
        }
    }

    fn apply(&mut self, batch: Batch) {
        self.store.apply_records(&self.log_builder.record(&[batch]));
    }

    /// Writes 8 MiB of incompressible values. For the prefix "a", the keys of the first MiB start
    /// with "a0", and those of the last one with "a7".
    fn write_8_mib(&mut self, prefix: &str) {
        for mib in 0..8 {
            self.apply(Batch::each(0..16, |batch, n| {
                let seed = mib * 16 + n;
                let value = incompressible_bytes(seed, 64 * 1024);
                batch.put(format!("{prefix}{mib}{n:02}").as_bytes(), &value)
            }));
        }
    }

    /// Returns the applied position and a checksum of the state.
    fn flush_and_checksum(&self) -> (AppliedPosition, String) {
        self.store.flush().unwrap();
        self.store.checksum_of(GROUP)
    }

    fn sst_bytes(&self) -> u64 {
        self.store.sst_bytes()
    }

    fn sst_file_count(&self) -> usize {
        let files = std::fs::read_dir(self.dir.path()).unwrap();
        let paths = files.map(|file| file.unwrap().path());
        paths
            .filter(|path| path.extension() == Some("sst".as_ref()))
            .count()
    }

    fn wait_for_compaction(&self) {
        wait_until(|| {
            self.store.status().compactions_running == 0
                && self.sst_file_count() < COMPACTION_TRIGGER_FILES
        });
    }
}

#[cfg(target_os = "linux")]
pub(super) fn bytes_read_by_this_thread() -> u64 {
    let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
    let count = io.lines().find_map(|line| line.strip_prefix("rchar: "));
    count.unwrap().parse().unwrap()
}

#[test]
#[cfg(target_os = "linux")]
fn a_bloom_filter_larger_than_the_cache_is_not_reread_for_each_key() {
    let mut db = DiskStore::new();
    let mut keys = (0u32..).map(u32::to_be_bytes);
    // Writes 768,000 keys to SST files, which compaction merges into one. At 10 bits per key, its
    // Bloom filter takes 960 kB. The block cache has only 768 KiB, three quarters of `cache_bytes`.
    for _file in 0..COMPACTION_TRIGGER_FILES {
        for _batch in 0..8 {
            db.apply(Batch::each(keys.by_ref().take(8_000), |batch, key| {
                batch.put(&key, b"")
            }));
        }
        db.store.flush().unwrap();
    }
    db.wait_for_compaction();

    let before = bytes_read_by_this_thread();
    // Each append looks up its key. Reading the whole filter even twice would exceed 1 MiB.
    db.apply(Batch::each(0..100u32, |batch, n| {
        batch.append_to_value(&n.to_be_bytes(), b"x")
    }));
    assert!(bytes_read_by_this_thread() - before < MIB);
}

/// Overwrites the same 64 keys in each round, and deletes a different quarter of them.
fn overwrites_and_deletes(round: usize) -> Batch {
    let value = vec![round as u8; 16 * 1024];
    Batch::each(0..64, |batch, n| {
        let key = format!("key-{n:03}");
        match (n + round).is_multiple_of(4) {
            true => batch.delete(key.as_bytes()),
            false => batch.put(key.as_bytes(), &value),
        }
    })
}

#[test]
fn background_compaction_preserves_the_state() {
    let mut db = DiskStore::new();
    for round in 0..COMPACTION_TRIGGER_FILES + 2 {
        db.apply(overwrites_and_deletes(round));
        db.store.flush().unwrap();
        // A running node calls this periodically, to speed up compactions that fall behind.
        db.store
            .adjust_compactions(/* now_ms */ round as u64 * 1000);
    }
    let before = db.flush_and_checksum();
    db.wait_for_compaction();
    assert_eq!(db.flush_and_checksum(), before);

    drop(db.store);
    db.store = open(&db.dir);
    assert_eq!(db.flush_and_checksum(), before);
}

/// A shard split hands some keys of a *parent* Raft group to a new *child* group. The store puts an
/// internal prefix before each key in RocksDB, and the child keeps using the parent's prefix.
#[test]
fn removing_a_group_frees_its_space_under_a_shared_key_prefix() {
    const CHILD: u32 = 2;
    let mut db = DiskStore::new();
    db.write_8_mib("a");
    db.write_8_mib("h");
    // The split moves the keys from "h" upwards, half of the data, to the child.
    let split = split_at(b"h", CHILD).encode();
    db.store
        .apply_records(&db.log_builder.record_without_commands(KIND_SPLIT, &split));
    let parent_checksum = db.flush_and_checksum();
    let before = db.sst_bytes();
    assert!(before > 15 * MIB, "{before} bytes");

    let arbitrary_replica_id = 1;
    db.store.remove(CHILD, arbitrary_replica_id).unwrap();
    db.store.delete_unowned_rows(); // `remove` leaves the child's data for this call to delete.
    wait_until(|| db.sst_bytes() <= before * 2 / 3);
    assert_eq!(db.flush_and_checksum(), parent_checksum);
}

/// The store *reclaims* the space of deleted values by compacting their key range. That is
/// worthwhile if they take at least 4 MiB, and at least a quarter of the bytes in that range.
///
/// The first call of this function that finds a reclaim worthwhile starts a five-second delay, and
/// still returns false. So it takes two calls to show that no reclaim is worthwhile.
fn is_reclaim_due_at_second(db: &DiskStore, second: u64) -> bool {
    let is_caller_about_to_flush = false;
    db.store
        .reclaimer
        .lock()
        .poll(second * 1000, is_caller_about_to_flush)
}

#[test]
fn deleted_values_are_reclaimed_without_further_writes() {
    let mut db = DiskStore::new();
    db.write_8_mib("a");
    db.store.flush().unwrap(); // Only values in SST files count.

    // Deleting absent keys and 1 MiB of values is not enough.
    db.apply(Batch::each(0..500, |batch, n| {
        batch.delete(format!("absent{n}").as_bytes())
    }));
    db.apply(Batch::new().delete_range(b"a0", b"a1"));
    assert!(!is_reclaim_due_at_second(&db, 0));
    assert!(!is_reclaim_due_at_second(&db, 60));

    // Deleting 6 MiB more is enough.
    db.apply(Batch::new().delete_range(b"a1", b"a7"));
    assert!(
        !is_reclaim_due_at_second(&db, 70),
        "the five seconds start now"
    );
    assert!(is_reclaim_due_at_second(&db, 80));

    let checksum = db.flush_and_checksum();
    db.store.reclaimer.lock().start();
    wait_until(|| db.sst_bytes() < 2 * MIB);
    assert!(!is_reclaim_due_at_second(&db, 90));
    assert!(!is_reclaim_due_at_second(&db, 900));
    assert_eq!(db.flush_and_checksum(), checksum);
}

/// The 16 MiB of deleted values are less than a quarter of the 80 MiB between "a" and "z". The
/// store must therefore ignore the deletion of "z", and choose a range between "a" and "c".
#[test]
fn a_distant_deletion_does_not_prevent_reclaiming_a_large_one() {
    let mut db = DiskStore::new();
    for prefix in ["a", "b", "m", "n", "o", "p", "q", "r", "s", "t"] {
        db.write_8_mib(prefix);
    }
    db.apply(Batch::new().put(b"z", b"value"));
    db.store.flush().unwrap();

    db.apply(Batch::new().delete(b"z"));
    assert!(!is_reclaim_due_at_second(&db, 0)); // One small value is not enough.
    db.apply(Batch::new().delete_range(b"a", b"c"));
    assert!(!is_reclaim_due_at_second(&db, 10)); // The five seconds start now.
    assert!(is_reclaim_due_at_second(&db, 20));
}

/// A store is *small* while its files take at most half of the block cache. RocksDB's option
/// `prepopulate_block_cache` then puts the blocks of each new file into the cache.
#[test]
fn flushed_and_compacted_rows_stay_in_memory_while_the_store_is_small() {
    let mut db = DiskStore::new();
    let has_prepopulation_mode = |db: &DiskStore, mode: &str| {
        let paths = db.dir.path().read_dir().unwrap();
        let paths = paths.map(|entry| entry.unwrap().path());
        let newest = paths.filter(|path| path.to_str().unwrap().contains("/OPTIONS-"));
        let options = std::fs::read_to_string(newest.max().unwrap()).unwrap();
        options.contains(&format!("prepopulate_block_cache={mode}"))
    };
    db.apply(Batch::each(100..600, |batch, n| {
        batch.put(format!("k{n}").as_bytes(), &[b'v'; 100])
    }));
    db.store.flush().unwrap();
    let read = db.store.get_from_memory(GROUP, b"k350");
    assert_eq!(read, MemoryRead::Found([b'v'; 100].into()));
    db.store.adjust_compactions(/* now_ms */ 0);
    assert!(has_prepopulation_mode(&db, "kFlushAndCompaction"));

    db.write_8_mib("a");
    db.store.flush().unwrap();
    db.store.adjust_compactions(/* now_ms */ 1);
    assert!(has_prepopulation_mode(&db, "kDisable"));
}
