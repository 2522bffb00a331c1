//! Opening, flushing and reopening a store (the key-value state machine on RocksDB) on real files:
//! durability, identity checks and corruption.
//!
//! The store applies *records*, the encoded entries of a Raft log. It does not use RocksDB's WAL,
//! so dropping it loses what was not flushed, as a crash does.

use std::fs;
use std::path::{Path, PathBuf};

use eraft_core::record::KIND_NOOP;
use eraft_core::store::{AppliedPosition, Compression, Store, StoreError, StoreOptions};

use crate::support::batches::{self, Batch, GROUP, LogBuilder, START_TIME, parse_records};
use crate::support::stores::{IDENTITY, WITHOUT_RESULTS};
use crate::support::waiting::wait_until;

fn open(path: &Path) -> Result<Store, StoreError> {
    Store::open(
        path,
        IDENTITY,
        StoreOptions {
            cache_bytes: 1 << 20,
            memtable_bytes: 1 << 20,
            ..StoreOptions::default()
        },
    )
}

fn apply(store: &Store, record: &[u8]) -> AppliedPosition {
    store
        .apply(
            GROUP,
            &mut parse_records(record),
            WITHOUT_RESULTS,
            &mut Vec::new(),
        )
        .unwrap()
}

#[test]
fn flushed_state_survives_a_restart_and_the_remainder_is_replayed() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    assert_eq!(store.applied(GROUP), AppliedPosition::default());
    let mut log = LogBuilder {
        term: 3,
        ..LogBuilder::default()
    };
    // Each record advances the log's clock by 1 ms, and each command takes the next revision.
    let first = log.record(&[Batch::new().put(b"a", b"1").put(b"b", b"2")]);
    let second = log.record(&[Batch::new().put(b"a", b"3")]);
    assert_eq!(
        apply(&store, &first),
        AppliedPosition {
            index: 1,
            term: 3,
            time: START_TIME + 1,
            revision: 2,
            ..AppliedPosition::default()
        }
    );
    assert_eq!(store.flushed_index(GROUP), 0);
    store.flush().unwrap();
    assert_eq!(store.flushed_index(GROUP), 1);
    apply(&store, &second);
    // `flushed_index` is cached. This call refreshes it in case RocksDB has flushed by itself.
    store.reload_flushed_indexes_if_stale().unwrap();
    assert_eq!(
        (store.applied(GROUP).index, store.flushed_index(GROUP)),
        (2, 1)
    );
    drop(store);
    let store = open(dir.path()).unwrap();
    assert_eq!(
        store.applied(GROUP),
        AppliedPosition {
            index: 1,
            term: 3,
            time: START_TIME + 1,
            revision: 2,
            ..AppliedPosition::default()
        }
    );
    assert_eq!(store.flushed_index(GROUP), 1);
    assert_eq!(apply(&store, &second).index, 2);
}

#[test]
fn a_background_flush_advances_the_flushed_index() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    let mut log = LogBuilder::default();
    for n in 0..64u64 {
        apply(
            &store,
            &log.record(&[Batch::new().put(&n.to_be_bytes(), &vec![n as u8; 100_000])]),
        );
    }
    // The last memtable may never fill up, so wait only for the first flush.
    wait_until(|| {
        store.reload_flushed_indexes_if_stale().unwrap();
        store.flushed_index(GROUP) > 0
    });
    let flushed = store.flushed_index(GROUP);
    drop(store);
    let store = open(dir.path()).unwrap();
    assert!(store.applied(GROUP).index >= flushed);
    assert!(store.status().bytes > 0);
}

#[test]
fn each_group_keeps_its_own_state() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    // Applies the same record, which registers a client session, to `GROUP` and to group 70,000.
    let record = LogBuilder::default().record(&[Batch::register()]);
    apply(&store, &record);
    let header = eraft_core::record::Header {
        group: 70_000,
        ..parse_records(&record).next().unwrap().header()
    };
    let other =
        eraft_core::record::build(parse_records(&record).next().unwrap().payload(), &header);
    store
        .apply(
            70_000,
            &mut parse_records(&other),
            WITHOUT_RESULTS,
            &mut Vec::new(),
        )
        .unwrap();
    store.flush().unwrap();
    drop(store);
    let store = open(dir.path()).unwrap();
    assert_eq!(
        (
            store.applied(GROUP).index,
            store.applied(70_000).index,
            store.applied(2).index
        ),
        (1, 1, 0)
    );
    assert_eq!(store.status().sessions, Some(2));
}

/// The identity is a byte string that is saved when the store is created, and must match at each
/// open.
#[test]
fn a_store_with_another_identity_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    apply(
        &store,
        &LogBuilder::default().record(&[Batch::new().put(b"a", b"1")]),
    );
    store.flush().unwrap();
    drop(store);
    let error = Store::open(dir.path(), b"somebody else", StoreOptions::default())
        .err()
        .unwrap();
    // 42 is `ErrorCode::DataMismatch`.
    assert_eq!(
        (&error, error.error_code()),
        (&StoreError::IdentityMismatch, 42)
    );
    assert_eq!(open(dir.path()).unwrap().applied(GROUP).index, 1);
}

#[test]
fn the_compression_setting_can_change_between_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = LogBuilder::default();
    for compression in [
        Compression::None,
        Compression::Lz4,
        Compression::Zstd,
        Compression::None,
    ] {
        let options = StoreOptions {
            compression,
            ..StoreOptions::default()
        };
        let store = Store::open(dir.path(), IDENTITY, options).unwrap();
        assert_eq!(store.applied(GROUP).index, log.index);
        apply(
            &store,
            &log.record(&[Batch::new().put(&[log.index as u8], &[b'v'; 1000])]),
        );
        store.flush().unwrap();
    }
}

fn files_with_suffix(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    all.filter(|path| path.to_str().unwrap().ends_with(suffix))
        .collect()
}

/// Creates a store in `dir` that has SST files.
fn create_store_with_sst_files(dir: &Path) {
    let store = open(dir).unwrap();
    let batch = (0..100u8).fold(Batch::new(), |batch, n| batch.put(&[n], &[n; 500]));
    apply(&store, &LogBuilder::default().record(&[batch]));
    store.flush().unwrap();
}

#[test]
fn corrupted_files_fail_the_open_and_are_not_repaired() {
    type Corrupt = fn(&Path);
    let corruptions: [(&str, Corrupt); 4] = [
        ("CURRENT names a missing manifest", |dir| {
            fs::write(dir.join("CURRENT"), "MANIFEST-999999\n").unwrap()
        }),
        ("an SST file is missing", |dir| {
            fs::remove_file(&files_with_suffix(dir, ".sst")[0]).unwrap()
        }),
        ("an SST file is truncated", |dir| {
            let table = &files_with_suffix(dir, ".sst")[0];
            let bytes = fs::read(table).unwrap();
            fs::write(table, &bytes[..bytes.len() / 2]).unwrap();
        }),
        ("the manifest is garbage", |dir| {
            let manifest = fs::read_to_string(dir.join("CURRENT")).unwrap();
            fs::write(dir.join(manifest.trim()), [0x5a; 300]).unwrap();
        }),
    ];
    for (name, corrupt) in corruptions {
        let dir = tempfile::tempdir().unwrap();
        create_store_with_sst_files(dir.path());
        corrupt(dir.path());
        match open(dir.path()) {
            Err(StoreError::Corrupted { .. }) => {}
            Err(StoreError::Io { .. }) if name == "CURRENT names a missing manifest" => {}
            other => panic!("{name}: {:?}", other.err()),
        }
    }
}

#[test]
fn a_flipped_bit_in_an_sst_file_is_detected_on_read() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_sst_files(dir.path());
    let table = files_with_suffix(dir.path(), ".sst")
        .into_iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&table).unwrap();
    // An arbitrary bit in the data at the start of the file.
    bytes[200] ^= 0x10;
    fs::write(&table, bytes).unwrap();
    // Scans all keys. The time matters only for scans that keep a snapshot between pages.
    let found = open(dir.path()).and_then(|store| {
        store.scan(
            GROUP,
            &batches::ScanRequest::default().encode(),
            /* now_ms */ 0,
            &mut Vec::new(),
        )
    });
    assert!(
        matches!(found, Err(StoreError::Corrupted { .. })),
        "{found:?}"
    );
}

#[test]
fn a_directory_that_cannot_be_created_is_an_io_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let error = open(&file.join("store")).err().unwrap();
    // 45 is `ErrorCode::Io`.
    assert_eq!(error.error_code(), 45, "{error}");
}

/// Each new leader appends a no-op entry with 16 random bytes. The bytes of the first such entry
/// become the cluster id.
#[test]
fn the_first_noop_entry_fixes_the_cluster_id() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    let mut log = LogBuilder::default();
    let cluster = |store: &Store| store.applied(GROUP).cluster_id;
    apply(
        &store,
        &log.raw_record(KIND_NOOP, &[7; 16], /* command count */ 0),
    );
    assert_eq!(cluster(&store), [7; 16]);
    apply(
        &store,
        &log.raw_record(KIND_NOOP, &[8; 16], /* command count */ 0),
    );
    apply(&store, &log.record(&[Batch::new().put(b"a", b"1")]));
    store.flush().unwrap();
    drop(store);
    let store = open(dir.path()).unwrap();
    apply(
        &store,
        &log.raw_record(KIND_NOOP, &[9; 16], /* command count */ 0),
    );
    assert_eq!(cluster(&store), [7; 16]);
}
