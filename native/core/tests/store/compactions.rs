//! RocksDB compactions, on real files. A group's digest is a checksum of its state, which a
//! compaction must not change.

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{Store, StoreOptions};

use crate::support::batches::{Batch, GROUP, LogBuilder, parse_records};
use crate::support::stores::{IDENTITY, WITHOUT_RESULTS};
use crate::support::waiting::wait_until;

/// Compaction starts at this many SST files. Each flush adds one.
const COMPACTION_TRIGGER_FILES: usize = 12;
const FLUSH_COUNT: usize = COMPACTION_TRIGGER_FILES + 2;
const KEY_COUNT: usize = 64;

fn open(dir: &tempfile::TempDir) -> Store {
    let options = StoreOptions {
        cache_bytes: 1 << 20,
        ..StoreOptions::default()
    };
    Store::open(dir.path(), IDENTITY, options).unwrap()
}

/// Returns the writes of round `n`, about 1 MiB. They overwrite the values of earlier rounds, and
/// delete every fourth key.
fn batch_for_round(n: usize) -> Batch {
    let value = vec![n as u8; 16 * 1024];
    (0..KEY_COUNT).fold(Batch::new(), |batch, key| {
        let name = format!("key-{key:03}");
        match (key + n).is_multiple_of(4) {
            true => batch.delete(name.as_bytes()),
            false => batch.put(name.as_bytes(), &value),
        }
    })
}

fn wait_for_compaction(store: &Store, dir: &tempfile::TempDir) {
    wait_until(|| {
        store.status().compactions_running == 0 && sst_file_count(dir) < COMPACTION_TRIGGER_FILES
    });
}

#[test]
#[cfg(target_os = "linux")]
fn a_bloom_filter_larger_than_the_cache_is_not_reread_for_each_key() {
    let bytes_read = || -> u64 {
        let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        // The first field, `rchar`, counts the bytes that this thread has read.
        io.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let mut log = LogBuilder::default();
    let mut apply = |batch| {
        // Encodes the batch as the next Raft log entry, and applies it, discarding the replies.
        let record = log.record(&[batch]);
        store
            .apply(
                GROUP,
                &mut parse_records(&record),
                WITHOUT_RESULTS,
                &mut Vec::new(),
            )
            .unwrap();
    };
    let key = |n: u32| n.to_be_bytes();
    // Write 768,000 keys in 12 files. Compaction merges them, and the result has a large Bloom
    // filter.
    for file in 0..12 {
        for part in file * 8..file * 8 + 8 {
            apply(
                (part * 8_000..(part + 1) * 8_000)
                    .fold(Batch::new(), |batch, n| batch.put(&key(n), b"")),
            );
        }
        store.flush().unwrap();
    }
    wait_for_compaction(&store, &dir);
    let before = bytes_read();
    // Each append looks up its key.
    apply((0..100).fold(Batch::new(), |batch, n| batch.append(&key(n), b"x")));
    assert!(bytes_read() - before < 1 << 20);
}

#[test]
fn background_compaction_preserves_the_state() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let mut log = LogBuilder::default();
    for n in 0..FLUSH_COUNT {
        let record = log.record(&[batch_for_round(n)]);
        store
            .apply(
                GROUP,
                &mut parse_records(&record),
                WITHOUT_RESULTS,
                &mut Vec::new(),
            )
            .unwrap();
        store.flush().unwrap();
        // The store expects this call periodically. It lifts the rate limit of compactions while
        // they are behind.
        store.update_compaction_throttle();
    }
    let before = store.digest(GROUP).unwrap();
    wait_for_compaction(&store, &dir);
    store.flush().unwrap(); // Drops the cached digest, so the next one is read from disk.
    assert_eq!(store.digest(GROUP).unwrap(), before);
    drop(store);
    let (_position, digest_before) = before;
    let (_position, digest_after_reopen) = open(&dir).digest(GROUP).unwrap();
    assert_eq!(digest_after_reopen, digest_before);
}

/// After a split, the parent and the child store their keys under the same RocksDB key prefix
/// (keyspace).
#[test]
fn removing_a_group_frees_its_space_in_a_shared_keyspace() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let mut log = LogBuilder::default();
    let apply = |record: Vec<u8>| {
        let mut records = parse_records(&record);
        store
            .apply(GROUP, &mut records, WITHOUT_RESULTS, &mut Vec::new())
            .unwrap();
    };
    for n in 0..8 {
        apply(log.record(&[incompressible_batch("a", n)]));
        apply(log.record(&[incompressible_batch("h", n)]));
    }
    // The child, group 2, receives the 8 MiB of keys that start with "h".
    let split = Split {
        group: 2,
        key: b"h".to_vec(),
        conf: b"members".to_vec(),
    };
    apply(log.raw_record(KIND_SPLIT, &split.encode(), /* command count */ 0));
    store.flush().unwrap();
    let before = store.status().bytes;
    assert!(before > 15 << 20, "{before} bytes");
    let parent_digest = store.digest(GROUP).unwrap();
    // The replica id goes into a tombstone, which records that this replica was removed.
    store.remove(/* group */ 2, /* replica_id */ 1).unwrap();
    // `remove` leaves the child's keys on disk. This deletes them.
    store.collect_garbage().unwrap();
    wait_until(|| store.status().bytes <= before * 2 / 3);
    store.flush().unwrap(); // Drops the cached digest, so the next one is read from disk.
    assert_eq!(store.digest(GROUP).unwrap(), parent_digest);
}

#[test]
fn deleted_values_are_reclaimed_without_further_writes() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(&dir);
    let mut log = LogBuilder::default();
    let mut apply = |batch| {
        let record = log.record(&[batch]);
        let mut records = parse_records(&record);
        store
            .apply(GROUP, &mut records, WITHOUT_RESULTS, &mut Vec::new())
            .unwrap();
    };
    (0..8).for_each(|n| apply(incompressible_batch("a", n)));
    store.flush().unwrap();
    let is_due_at = |now_ms| store.is_reclaim_due(now_ms, /* will_flush */ false);
    // Keys that were never flushed leave no garbage, and one MiB is too little.
    apply((0..500).fold(Batch::new(), |batch, n| {
        batch.delete(format!("absent{n}").as_bytes())
    }));
    apply(Batch::new().delete_range(
        b"a0", b"a1", /* no limit */ -1, /* from_end */ false,
    ));
    assert!(!is_due_at(0) && !is_due_at(60_000));
    apply(Batch::new().delete_range(
        b"a1", b"a7", /* no limit */ -1, /* from_end */ false,
    ));
    assert!(!is_due_at(70_000) && is_due_at(80_000));
    store.flush().unwrap();
    let digest = store.digest(GROUP).unwrap();
    store.start_reclaim();
    wait_until(|| store.status().bytes < 2 << 20);
    assert!(!is_due_at(90_000) && !is_due_at(900_000));
    store.flush().unwrap(); // The flush clears the cached digest, so that it is recomputed.
    assert_eq!(store.digest(GROUP).unwrap(), digest);
}

/// Returns a batch with 1 MiB of incompressible values.
fn incompressible_batch(prefix: &str, n: u64) -> Batch {
    let mut state = n;
    // A linear congruential generator.
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005) + 1;
        (state >> 56) as u8
    };
    (0..16).fold(Batch::new(), |batch, key| {
        let value: Vec<u8> = std::iter::repeat_with(&mut byte).take(64 * 1024).collect();
        batch.put(format!("{prefix}{n}{key:02}").as_bytes(), &value)
    })
}

fn sst_file_count(dir: &tempfile::TempDir) -> usize {
    let names = std::fs::read_dir(dir.path()).unwrap();
    names
        .filter(|entry| {
            let path = entry.as_ref().unwrap().path();
            path.extension().is_some_and(|extension| extension == "sst")
        })
        .count()
}
