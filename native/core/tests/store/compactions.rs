//! Throttled RocksDB compactions, on real files.

use eraft_core::command::Split;
use eraft_core::record::KIND_SPLIT;
use eraft_core::store::{Store, StoreOptions};

use crate::support::batches::{Batch, GROUP, Log, views};
use crate::support::stores::{BLIND, IDENTITY};
use crate::support::waiting::wait_until;

const FLUSHES: usize = 14; // Compaction starts at 12 files.
const KEYS: usize = 64;

fn open(folder: &tempfile::TempDir) -> Store {
    let options = StoreOptions {
        cache_bytes: 1 << 20,
        ..StoreOptions::default()
    };
    Store::open(folder.path(), IDENTITY, options).unwrap()
}

/// Returns about 1 MiB of writes that overwrite the earlier rounds and delete every fourth key.
fn round(n: usize) -> Batch {
    let value = vec![n as u8; 16 * 1024];
    (0..KEYS).fold(Batch::new(), |batch, key| {
        let name = format!("key-{key:03}");
        match (key + n).is_multiple_of(4) {
            true => batch.delete(name.as_bytes()),
            false => batch.put(name.as_bytes(), &value),
        }
    })
}

fn until_merged(store: &Store, folder: &tempfile::TempDir) {
    wait_until(|| store.status().compactions_running == 0 && files(folder) < 12);
}

#[test]
#[cfg(target_os = "linux")]
fn a_filter_that_is_larger_than_the_cache_is_not_read_for_each_key() {
    let bytes_read = || -> u64 {
        let io = std::fs::read_to_string("/proc/thread-self/io").unwrap();
        io.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder);
    let mut log = Log::default();
    let mut apply = |batch| {
        let record = log.record(&[batch]);
        store
            .apply(GROUP, &mut views(&record), BLIND, &mut Vec::new())
            .unwrap();
    };
    let key = |n: u32| n.to_be_bytes();
    for file in 0..12 {
        for part in file * 8..file * 8 + 8 {
            apply(
                (part * 8_000..(part + 1) * 8_000)
                    .fold(Batch::new(), |batch, n| batch.put(&key(n), b"")),
            );
        }
        store.flush().unwrap();
    }
    until_merged(&store, &folder);
    let before = bytes_read();
    apply((0..100).fold(Batch::new(), |batch, n| batch.append(&key(n), b"x")));
    assert!(bytes_read() - before < 1 << 20);
}

#[test]
fn files_are_merged_beside_the_work_and_nothing_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder);
    let mut log = Log::default();
    for n in 0..FLUSHES {
        let record = log.record(&[round(n)]);
        store
            .apply(GROUP, &mut views(&record), BLIND, &mut Vec::new())
            .unwrap();
        store.flush().unwrap();
        store.pace_compactions();
    }
    let before = store.digest(GROUP).unwrap();
    until_merged(&store, &folder);
    store.flush().unwrap(); // Also clears the cached digest.
    assert_eq!(store.digest(GROUP).unwrap(), before);
    drop(store);
    assert_eq!(open(&folder).digest(GROUP).unwrap().1, before.1);
}

#[test]
fn the_space_of_a_group_that_goes_comes_back_although_its_sibling_stays() {
    let folder = tempfile::tempdir().unwrap();
    let store = open(&folder);
    let mut log = Log::default();
    let apply = |record: Vec<u8>| {
        let mut records = views(&record);
        store
            .apply(GROUP, &mut records, BLIND, &mut Vec::new())
            .unwrap();
    };
    for n in 0..8 {
        apply(log.record(&[filling("a", n)]));
        apply(log.record(&[filling("h", n)]));
    }
    let split = Split {
        group: 2,
        key: b"h".to_vec(),
        conf: b"members".to_vec(),
    };
    apply(log.seal(KIND_SPLIT, &split.encode(), 0));
    store.flush().unwrap();
    let before = store.status().bytes;
    assert!(before > 15 << 20, "{before} bytes");
    let kept = store.digest(GROUP).unwrap();
    store.remove(2, 1).unwrap();
    store.clear_left().unwrap();
    wait_until(|| store.status().bytes <= before * 2 / 3);
    store.flush().unwrap(); // Also clears the cached digest.
    assert_eq!(store.digest(GROUP).unwrap(), kept);
}

/// Returns a batch with 1 MiB of incompressible values.
fn filling(prefix: &str, n: u64) -> Batch {
    let mut state = n;
    let mut byte = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005) + 1;
        (state >> 56) as u8
    };
    (0..16).fold(Batch::new(), |batch, key| {
        let value: Vec<u8> = std::iter::repeat_with(&mut byte).take(64 * 1024).collect();
        batch.put(format!("{prefix}{n}{key:02}").as_bytes(), &value)
    })
}

fn files(folder: &tempfile::TempDir) -> usize {
    let names = std::fs::read_dir(folder.path()).unwrap();
    names
        .filter(|entry| {
            let path = entry.as_ref().unwrap().path();
            path.extension().is_some_and(|kind| kind == "sst")
        })
        .count()
}
