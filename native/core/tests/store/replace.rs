//! Replacing a group's state, as a snapshot installation does. Readers see either the old state or
//! the new one.
//!
//! A *row* is one RocksDB key with its value. New rows are first added to a *staged state*, which
//! `install_state` then activates. `db.get` returns a key's revision and value. The store first
//! *executes* a log record in memory, and `write` later puts its effects into RocksDB.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use eraft_core::store::{
    AppliedPosition, CachedRead, KeyRange, ReadTier, StagedState, Store, StoreError,
};

use crate::support::batches::{
    Batch, GROUP, LogBuilder, decode_read_result, encode_read_batch, parse_records,
};
use crate::support::stores::*;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the rows and the applied position of a state with `sessions` client sessions, in which
/// every key has `value`.
fn build_state(value: &[u8], keys: std::ops::Range<u32>, sessions: u64) -> (Rows, AppliedPosition) {
    let mut db = TestStore::new();
    for _ in 0..sessions {
        db.apply_one(Batch::register());
    }
    for key in keys {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), value));
    }
    rows_of(db.store())
}

fn rows_of(store: &Store) -> (Rows, AppliedPosition) {
    let mut export = store.export(GROUP).unwrap();
    let mut found = Rows::new();
    // The visitor returns true to pause, so each call exports one row. This also tests resuming.
    // `visit_rows` returns true when the export is complete.
    while !export
        .visit_rows(&mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            true
        })
        .unwrap()
    {}
    (found, export.applied())
}

fn add_to_staged(store: &Store, staged: &StagedState, rows: &[(Vec<u8>, Vec<u8>)]) {
    let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
    store.add_rows(staged, &mut rows).unwrap();
}

fn replace_state(store: &Store, (rows, applied): &(Rows, AppliedPosition)) {
    let staged = store.create_staged_state();
    for chunk in rows.chunks(7) {
        add_to_staged(store, &staged, chunk);
    }
    store
        .install_state(GROUP, &staged, KeyRange::default(), *applied, b"")
        .unwrap();
}

#[test]
fn an_imported_state_completely_replaces_the_old_one() {
    let new = build_state(b"new", 10..60, 5);
    assert!(
        new.0
            .iter()
            .all(|(key, value)| Store::is_valid_row(key, value))
    );
    let mut db = TestStore::new();
    for key in 0..30u32 {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    // A record that is executed but not yet written to RocksDB is discarded too.
    let mut log = db.log;
    let record = log.record(&[Batch::new().put(b"key-900", b"pending")]);
    db.store()
        .execute(
            GROUP,
            &mut parse_records(&record),
            WITHOUT_RESULTS,
            &mut Vec::new(),
        )
        .unwrap();
    assert_eq!(db.get(b"key-005").unwrap().1, b"old"); // The key is now in the row cache.
    assert_eq!(db.get(b"key-015").unwrap().1, b"old");
    replace_state(db.store(), &new);
    assert_eq!(rows_of(db.store()), new);
    assert_eq!(
        (db.store().applied(GROUP), db.store().flushed_index(GROUP)),
        (new.1, new.1.index)
    );
    assert_eq!(db.get(b"key-005"), None);
    assert_eq!(db.get(b"key-015").unwrap().1, b"new");
    db.store().write(GROUP, /* no_slowdown */ false).unwrap();
    assert_eq!(db.get(b"key-900"), None);
    db.reopen();
    assert_eq!(rows_of(db.store()), new);
    // The log continues after the new state, and session 1, which came with that state, is usable.
    // `in_session` takes the session, the batch's sequence number and the acknowledged one. Status
    // 0 means success.
    db.log = LogBuilder {
        index: new.1.index,
        term: 1,
        next_revision: new.1.revision + 1,
        ..LogBuilder::default()
    };
    db.records.clear();
    let reply = db.apply_one(Batch::in_session(1, 1, 0).put(b"key-999", b"x"));
    assert_eq!((reply.status, reply.last_sequence), (0, 1));
}

#[test]
fn a_staged_state_is_invisible_until_activated_and_discarded_after_a_crash() {
    let new = build_state(b"new", 0..20, 3);
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"key-001", b"old"));
    let staged = db.store().create_staged_state();
    add_to_staged(db.store(), &staged, &new.0[..5]);
    assert_eq!(db.get(b"key-001").unwrap().1, b"old");
    db.apply_one(Batch::new().put(b"key-002", b"later"));
    assert_eq!(db.get(b"key-002").unwrap().1, b"later");
    db.store().flush().unwrap();
    db.reopen();
    assert_eq!(db.get(b"key-002").unwrap().1, b"later");
    // The staged rows survived the crash. Garbage collection deletes them, so the row count drops.
    assert_eq!(db.store().applied(GROUP).index, 2);
    let row_count_before = db.store().status().keys_estimate;
    db.store().collect_garbage().unwrap();
    db.store().flush().unwrap();
    assert!(db.store().status().keys_estimate < row_count_before);
    // A staged state that is abandoned is deleted too.
    let staged = db.store().create_staged_state();
    add_to_staged(db.store(), &staged, &new.0);
    db.store().discard_staged_state(staged);
    db.store().collect_garbage().unwrap();
    replace_state(db.store(), &new);
    assert_eq!(rows_of(db.store()), new);
}

#[test]
fn a_replaced_state_is_kept_while_it_has_readers() {
    let mut db = TestStore::new();
    for key in 0..30u32 {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    db.store().flush().unwrap();
    let snapshot = db.store().read_snapshot(GROUP).unwrap();
    let old = rows_of(db.store());
    let mut export = db.store().export(GROUP).unwrap();
    let new = build_state(b"new", 0..20, 3);
    replace_state(db.store(), &new);
    db.store().collect_garbage().unwrap();
    let mut out = Vec::new();
    let batch = encode_read_batch(&[b"key-025"], /* no_values */ false);
    assert!(
        db.store()
            .read(&snapshot, &batch, ReadTier::All, &mut out)
            .unwrap()
    );
    let found = decode_read_result(&out).1.remove(0).expect("there");
    assert_eq!(found.value.as_deref(), Some(&b"old"[..]));
    let mut found = Rows::new();
    let mut collect_row = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        false
    };
    assert!(export.visit_rows(&mut collect_row).unwrap());
    assert_eq!((found, export.applied()), old);
    let row_count_before = db.store().status().keys_estimate;
    drop((snapshot, export));
    db.store().collect_garbage().unwrap();
    db.store().flush().unwrap();
    assert!(db.store().status().keys_estimate < row_count_before);
    assert_eq!(rows_of(db.store()), new);
}

#[test]
fn each_step_can_be_retried_after_a_failed_write() {
    let new = build_state(b"new", 0..20, 3);
    let db = TestStore::new();
    let retry = |operation: &dyn Fn() -> Result<(), StoreError>| {
        db.disk.fail_next_writes(1);
        assert!(matches!(operation(), Err(StoreError::Io { .. })));
        operation().unwrap();
    };
    let staged = db.store().create_staged_state();
    for chunk in new.0.chunks(7) {
        retry(&|| {
            let mut chunk = chunk.iter().map(|(key, value)| (&key[..], &value[..]));
            db.store().add_rows(&staged, &mut chunk)
        });
    }
    retry(&|| {
        db.store()
            .install_state(GROUP, &staged, KeyRange::default(), new.1, b"note")
    });
    assert_eq!(rows_of(db.store()), new);
    assert_eq!(
        db.store().pending_log_bases().unwrap(),
        [(GROUP, b"note".to_vec())]
    );
    retry(&|| db.store().delete_log_base(GROUP));
    // A *log base* says where the Raft log must begin after an install. The store keeps these
    // bytes, here "note", until they are deleted.
    assert_eq!(db.store().pending_log_bases().unwrap(), []);
}

#[test]
fn concurrent_readers_never_see_a_mix_of_old_and_new_state() {
    let old = build_state(b"old", 0..80, 3);
    let new = build_state(b"new", 0..80, 9);
    let db = TestStore::new();
    replace_state(db.store(), &old);
    let (done, reads_checked) = (AtomicBool::new(false), AtomicU64::new(0));
    let keys: Vec<Vec<u8>> = (0..80)
        .map(|key| format!("key-{key:03}").into_bytes())
        .collect();
    let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    thread::scope(|scope| {
        for tier in [ReadTier::Memory, ReadTier::All] {
            let (store, done, reads_checked, keys) = (db.store(), &done, &reads_checked, &keys);
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    let mut out = Vec::new();
                    match store.get_cached(GROUP, keys[40], &mut out) {
                        Ok(CachedRead::Found | CachedRead::NotInMemory) => {}
                        other => panic!("{other:?}"),
                    }
                    let snapshot = store.read_snapshot(GROUP).unwrap();
                    out.clear();
                    if !store
                        .read(
                            &snapshot,
                            &encode_read_batch(keys, /* no_values */ false),
                            tier,
                            &mut out,
                        )
                        .unwrap()
                    {
                        continue;
                    }
                    let (revision, entries) = decode_read_result(&out);
                    let values: Vec<Vec<u8>> = entries
                        .into_iter()
                        .map(|e| e.expect("the key exists in both states").value.unwrap())
                        .collect();
                    let expected = if revision == old.1.revision {
                        &b"old"[..]
                    } else {
                        &b"new"[..]
                    };
                    assert!(
                        values.iter().all(|value| value == expected),
                        "a mix of both states at revision {revision}"
                    );
                    reads_checked.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for round in 0..60 {
            replace_state(db.store(), if round % 2 == 0 { &new } else { &old });
            db.store().collect_garbage().unwrap();
        }
        while reads_checked.load(Ordering::Relaxed) < 100 {
            thread::yield_now();
        }
        done.store(true, Ordering::Relaxed);
    });
}
