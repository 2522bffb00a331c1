//! Tests opening, flushing and reopening a store on real files: durability, identity checks and
//! corruption.
//!
//! The store does not use RocksDB's WAL, so dropping it loses what was not flushed, as a crash
//! does.

use std::fs;
use std::path::{Path, PathBuf};

use eraft_core::engine::ErrorCode;
use eraft_core::record::KIND_NOOP;
use eraft_core::store::{AppliedPosition, Store, StoreError, StoreOptions};

use crate::support::batches::{Batch, GROUP, LogBuilder, START_TIME, ScanRequest, parse_records};
use crate::support::stores::{IDENTITY, StoreHelpers, WITHOUT_REPLIES};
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

/// Returns the index of the last record that is durable in an SST file. `Store::flushed_index`
/// alone would miss the flushes that RocksDB starts by itself.
fn reload_flushed_index(store: &Store) -> u64 {
    store.flusher.reload_flushed_indexes_if_stale().unwrap();
    store.flushed_index(GROUP)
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
    let flushed = log.record(&[Batch::new().put(b"a", b"1").put(b"b", b"2")]);
    let unflushed = log.record(&[Batch::new().put(b"a", b"3")]);
    let flushed_position = AppliedPosition {
        index: 1,
        term: 3,
        time: START_TIME + 1, // `LogBuilder` adds 1 ms per record.
        revision: 2,          // The number of commands so far.
        ..AppliedPosition::default()
    };

    assert_eq!(store.apply_records(&flushed), flushed_position);
    assert_eq!(store.flushed_index(GROUP), 0);
    store.flush().unwrap();
    assert_eq!(store.flushed_index(GROUP), 1);
    store.apply_records(&unflushed);
    assert_eq!(store.applied(GROUP).index, 2);
    assert_eq!(reload_flushed_index(&store), 1);

    drop(store);
    let store = open(dir.path()).unwrap();
    assert_eq!(store.applied(GROUP), flushed_position);
    assert_eq!(store.flushed_index(GROUP), 1);
    assert_eq!(store.apply_records(&unflushed).index, 2);
}

#[test]
fn a_background_flush_advances_the_flushed_index() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    let mut log = LogBuilder::default();
    // 6.4 MB is several times `memtable_bytes`, so RocksDB flushes by itself.
    for n in 0..64u64 {
        store.apply_records(
            &log.record(&[Batch::new().put(&n.to_be_bytes(), &vec![n as u8; 100_000])]),
        );
    }
    // The last memtable may never fill up, so wait only for the first flush.
    wait_until(|| reload_flushed_index(&store) > 0);
    let flushed = store.flushed_index(GROUP);
    drop(store);
    let store = open(dir.path()).unwrap();
    assert!(store.applied(GROUP).index >= flushed);
    assert!(store.sst_bytes() > 0);
}

#[test]
fn each_group_keeps_its_own_state() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    // The large id would reveal a truncation of group ids to 16 bits.
    let (other_group, unused_group) = (70_000, 2);
    for group in [GROUP, other_group] {
        let mut log = LogBuilder {
            group,
            ..LogBuilder::default()
        };
        // A client session, which detects retried requests, serves as each Raft group's state.
        let record = log.record(&[Batch::open_session()]);
        let records = &mut parse_records(&record);
        let mut unused_output = Vec::new();
        store
            .apply(group, records, WITHOUT_REPLIES, &mut unused_output)
            .unwrap();
    }
    store.flush().unwrap();
    drop(store);

    let store = open(dir.path()).unwrap();
    assert_eq!(store.applied(GROUP).index, 1);
    assert_eq!(store.applied(other_group).index, 1);
    assert_eq!(store.applied(unused_group).index, 0);
    let total_session_count = store.status().sessions.unwrap();
    assert_eq!(total_session_count, 2);
}

#[test]
fn a_store_with_another_identity_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    store.apply_records(&LogBuilder::default().record(&[Batch::new().put(b"a", b"1")]));
    store.flush().unwrap();
    drop(store);
    let error = Store::open(dir.path(), b"another node", StoreOptions::default())
        .err()
        .unwrap();
    assert_eq!(error, StoreError::IdentityMismatch);
    assert_eq!(error.error_code(), ErrorCode::DataMismatch as u16);
    assert_eq!(open(dir.path()).unwrap().applied(GROUP).index, 1);
}

fn files_with_suffix(dir: &Path, suffix: &str) -> Vec<PathBuf> {
    let all = fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    all.filter(|path| path.to_str().unwrap().ends_with(suffix))
        .collect()
}

fn create_store_with_sst_files(dir: &Path) {
    let store = open(dir).unwrap();
    let batch = (0..100u8).fold(Batch::new(), |batch, n| batch.put(&[n], &[n; 500]));
    store.apply_records(&LogBuilder::default().record(&[batch]));
    store.flush().unwrap();
}

#[test]
fn corrupted_files_fail_the_open_and_are_not_repaired() {
    type Corrupt = fn(&Path);
    let corruptions: [(&str, Corrupt); 5] = [
        ("CURRENT is missing", |dir| {
            fs::remove_file(dir.join("CURRENT")).unwrap()
        }),
        ("CURRENT names a missing manifest", |dir| {
            fs::write(dir.join("CURRENT"), "MANIFEST-999999\n").unwrap()
        }),
        ("an SST file is missing", |dir| {
            fs::remove_file(&files_with_suffix(dir, ".sst")[0]).unwrap()
        }),
        ("an SST file is truncated", |dir| {
            let sst_file = &files_with_suffix(dir, ".sst")[0];
            let bytes = fs::read(sst_file).unwrap();
            fs::write(sst_file, &bytes[..bytes.len() / 2]).unwrap();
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
            other => panic!("{name}: {:?}", other.err()),
        }
    }
}

#[test]
fn a_flipped_bit_in_an_sst_file_is_detected_on_read() {
    let dir = tempfile::tempdir().unwrap();
    create_store_with_sst_files(dir.path());
    // The largest file is the one with the values.
    let sst_file = files_with_suffix(dir.path(), ".sst")
        .into_iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap();
    let mut bytes = fs::read(&sst_file).unwrap();
    // An arbitrary bit in the data at the start of the file.
    bytes[200] ^= 0x10;
    fs::write(&sst_file, bytes).unwrap();
    let scan_all = |store: Store| store.scan_group(GROUP, &ScanRequest::all_keys());
    // Either `open` or the scan may be the first to read the corrupted block.
    let error = open(dir.path()).and_then(scan_all).err();
    assert!(
        matches!(error, Some(StoreError::Corrupted { .. })),
        "{error:?}"
    );
}

#[test]
fn a_directory_that_cannot_be_created_is_an_io_error() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    fs::write(&file, "").unwrap();
    let error = open(&file.join("store")).err().unwrap();

    assert_eq!(error.error_code(), ErrorCode::Io as u16, "{error}");
}

/// Each new leader appends a no-op entry with 16 random bytes. The bytes of the first such entry
/// become the cluster id.
#[test]
fn the_first_noop_entry_fixes_the_cluster_id() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).unwrap();
    let mut log = LogBuilder::default();
    let (first_id, second_id, third_id) = ([7; 16], [8; 16], [9; 16]);
    store.apply_records(&log.record_without_commands(KIND_NOOP, &first_id));
    assert_eq!(store.applied(GROUP).cluster_id, Some(first_id));

    store.apply_records(&log.record_without_commands(KIND_NOOP, &second_id));
    store.apply_records(&log.record(&[Batch::new().put(b"a", b"1")]));
    store.flush().unwrap();
    drop(store);
    let store = open(dir.path()).unwrap();
    store.apply_records(&log.record_without_commands(KIND_NOOP, &third_id));
    assert_eq!(store.applied(GROUP).cluster_id, Some(first_id));
}

#[test]
fn a_store_of_another_format_version_is_not_reported_as_damaged() {
    const OLD_VERSION: u32 = 1;
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).unwrap().flush().unwrap();
    // The only row of an empty store holds the format version and the identity.
    let families = [eraft_core::store::internals::CHANGE_LOG_FAMILY];
    let db = rocksdb::DB::open_cf(&rocksdb::Options::default(), dir.path(), families).unwrap();
    let first_row = db.iterator(rocksdb::IteratorMode::Start).next();
    let (key, _) = first_row.unwrap().unwrap();
    db.put(key, [&OLD_VERSION.to_le_bytes(), IDENTITY].concat())
        .unwrap();
    db.flush().unwrap();
    drop(db);

    for error in [
        open(dir.path()).err(),
        // Opens the store read-only, to summarize its contents.
        eraft_core::store::inspect_store(dir.path()).err(),
    ] {
        assert!(matches!(
            error,
            Some(StoreError::UnsupportedFormat {
                found: OLD_VERSION,
                ..
            })
        ));
    }
}
