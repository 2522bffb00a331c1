//! Replacing a group's state, as a snapshot installation does. Readers see either the old state or
//! the new one.
//!
//! A *row* is one RocksDB key with its value. New rows are first added to a *staged state*, which
//! readers cannot see until `install_state` activates it.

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

/// The complete state of a group.
#[derive(Debug, PartialEq)]
struct State {
    rows: Rows,
    applied: AppliedPosition,
}

/// Returns a state with `sessions` client sessions, in which every key has `value`.
fn build_state(value: &[u8], keys: std::ops::Range<u32>, sessions: u64) -> State {
    let mut db = TestStore::new();
    for _ in 0..sessions {
        db.apply_one(Batch::register());
    }
    for key in keys {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), value));
    }
    state_of(db.store())
}

fn state_of(store: &Store) -> State {
    // An export reads all of the group's rows, as the sender of a Raft snapshot does.
    let mut export = store.export(GROUP).unwrap();
    let mut found = Rows::new();
    // The callback answers "pause here?", and `visit_rows` answers "reached the end?". Pausing
    // after every row also tests that an export can resume.
    while !export
        .visit_rows(&mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            true
        })
        .unwrap()
    {}
    State {
        rows: found,
        applied: export.applied(),
    }
}

fn add_to_staged(store: &Store, staged: &StagedState, rows: &[(Vec<u8>, Vec<u8>)]) {
    let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
    store.add_rows(staged, &mut rows).unwrap();
}

fn replace_state(store: &Store, State { rows, applied }: &State) {
    let staged = store.create_staged_state();
    for chunk in rows.chunks(7) {
        add_to_staged(store, &staged, chunk);
    }
    store
        .install_state(
            GROUP,
            &staged,
            KeyRange::default(),
            *applied,
            /* Raft log metadata, unused here */ b"",
        )
        .unwrap();
}

#[test]
fn an_imported_state_completely_replaces_the_old_one() {
    let new = build_state(b"new", 10..60, /* sessions */ 5);
    assert!(
        new.rows
            .iter()
            .all(|(key, value)| Store::is_valid_row(key, value))
    );
    let mut db = TestStore::new();
    for key in 0..30u32 {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    // `execute` buffers a log record's effects in memory, until `write` puts them into RocksDB. The
    // replacement must discard such effects too.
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
    assert_eq!(db.value(b"key-005").unwrap(), b"old"); // The key is now in the row cache.
    assert_eq!(db.value(b"key-015").unwrap(), b"old");
    replace_state(db.store(), &new);
    assert_eq!(state_of(db.store()), new);
    assert_eq!(
        (db.store().applied(GROUP), db.store().flushed_index(GROUP)),
        (new.applied, new.applied.index)
    );
    assert_eq!(db.get(b"key-005"), None);
    assert_eq!(db.value(b"key-015").unwrap(), b"new");
    db.store()
        .write(GROUP, /* fail on write stall */ false)
        .unwrap();
    assert_eq!(db.get(b"key-900"), None);
    db.reopen();
    assert_eq!(state_of(db.store()), new);
    // The log continues after the new state, and session 1, which came with that state, is usable.
    db.log = LogBuilder {
        index: new.applied.index,
        term: 1,
        next_revision: new.applied.revision + 1,
        ..LogBuilder::default()
    };
    db.records.clear();
    let reply = db.apply_one(
        Batch::in_session(1, /* sequence */ 1, /* acknowledged */ 0).put(b"key-999", b"x"),
    );
    assert_eq!((reply.status, reply.last_sequence), (/* applied */ 0, 1));
}

#[test]
fn a_staged_state_is_invisible_until_activated_and_discarded_after_a_crash() {
    let new = build_state(b"new", 0..20, /* sessions */ 3);
    let mut db = TestStore::new();
    db.apply_one(Batch::new().put(b"key-001", b"old"));
    let staged = db.store().create_staged_state();
    add_to_staged(db.store(), &staged, &new.rows[..5]);
    assert_eq!(db.value(b"key-001").unwrap(), b"old");
    db.apply_one(Batch::new().put(b"key-002", b"later"));
    assert_eq!(db.value(b"key-002").unwrap(), b"later");
    db.store().flush().unwrap();
    db.reopen();
    assert_eq!(db.value(b"key-002").unwrap(), b"later");
    // The staged rows survived the crash. Garbage collection deletes them, so the row count drops.
    assert_eq!(db.store().applied(GROUP).index, 2);
    let row_count_before = db.store().status().keys_estimate;
    db.store().collect_garbage().unwrap();
    db.store().flush().unwrap();
    assert!(db.store().status().keys_estimate < row_count_before);
    // A staged state that is abandoned is deleted too.
    let staged = db.store().create_staged_state();
    add_to_staged(db.store(), &staged, &new.rows);
    db.store().discard_staged_state(staged);
    db.store().collect_garbage().unwrap();
    replace_state(db.store(), &new);
    assert_eq!(state_of(db.store()), new);
}

#[test]
fn a_replaced_state_is_kept_while_it_has_readers() {
    let mut db = TestStore::new();
    for key in 0..30u32 {
        db.apply_one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    db.store().flush().unwrap();
    let snapshot = db.store().read_snapshot(GROUP).unwrap();
    let old = state_of(db.store());
    let mut export = db.store().export(GROUP).unwrap();
    let new = build_state(b"new", 0..20, /* sessions */ 3);
    replace_state(db.store(), &new);
    db.store().collect_garbage().unwrap();
    let mut out = Vec::new();
    let batch = encode_read_batch(&[b"key-025"], /* omit_values */ false);
    assert!(
        db.store()
            .read(&snapshot, &batch, ReadTier::All, &mut out)
            .unwrap()
    );
    let (_revision, mut entries) = decode_read_result(&out);
    let found = entries.remove(0).expect("the old state has the key");
    assert_eq!(found.value.as_deref(), Some(&b"old"[..]));
    let mut found = Rows::new();
    let mut collect_row = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        false // Do not pause.
    };
    // `visit_rows` returns true once it has visited all rows.
    assert!(export.visit_rows(&mut collect_row).unwrap());
    assert_eq!((found, export.applied()), (old.rows, old.applied));
    let row_count_before = db.store().status().keys_estimate;
    drop((snapshot, export));
    db.store().collect_garbage().unwrap();
    db.store().flush().unwrap();
    assert!(db.store().status().keys_estimate < row_count_before);
    assert_eq!(state_of(db.store()), new);
}

#[test]
fn each_step_can_be_retried_after_a_failed_write() {
    let new = build_state(b"new", 0..20, /* sessions */ 3);
    let db = TestStore::new();
    let retry = |operation: &dyn Fn() -> Result<(), StoreError>| {
        db.disk.fail_next_writes(1);
        assert!(matches!(operation(), Err(StoreError::Io { .. })));
        operation().unwrap();
    };
    let staged = db.store().create_staged_state();
    for chunk in new.rows.chunks(7) {
        retry(&|| {
            let mut chunk = chunk.iter().map(|(key, value)| (&key[..], &value[..]));
            db.store().add_rows(&staged, &mut chunk)
        });
    }
    // The last argument is the *log base*: the encoded position at which the Raft log must begin
    // after the install. The store does not parse it, and only keeps it until `delete_log_base`.
    retry(&|| {
        db.store().install_state(
            GROUP,
            &staged,
            KeyRange::default(),
            new.applied,
            b"log base",
        )
    });
    assert_eq!(state_of(db.store()), new);
    assert_eq!(
        db.store().pending_log_bases().unwrap(),
        [(GROUP, b"log base".to_vec())]
    );
    retry(&|| db.store().delete_log_base(GROUP));
    assert_eq!(db.store().pending_log_bases().unwrap(), []);
}

#[test]
fn concurrent_readers_never_see_a_mix_of_old_and_new_state() {
    let old = build_state(b"old", 0..80, /* sessions */ 3);
    let new = build_state(b"new", 0..80, /* sessions */ 9);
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
                    // A memory-only read of one key may miss, but must never find it absent.
                    match store.get_cached(GROUP, keys[40], &mut out) {
                        Ok(CachedRead::Found | CachedRead::NotInMemory) => {}
                        other => panic!("{other:?}"),
                    }
                    let snapshot = store.read_snapshot(GROUP).unwrap();
                    out.clear();
                    // `read` returns false if it needs the disk and `tier` allows only memory.
                    if !store
                        .read(
                            &snapshot,
                            &encode_read_batch(keys, /* omit_values */ false),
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
                    let expected = if revision == old.applied.revision {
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
