//! Tests the replacement of a Raft group's state, as done when a Raft snapshot is installed.
//!
//! The sender reads its rows with an *export*. The receiver adds them to a *staged state*, which
//! readers cannot see until it is installed. The rows of a replaced or abandoned state are
//! *unowned*: they belong to no group, and are deleted later.

use std::ops::Range;
use std::thread;

use eraft_core::store::{AppliedPosition, KeyRange, LogBase, Store, StoreError, is_valid_row};

use crate::support::batches::batch_status::APPLIED;
use crate::support::batches::{Batch, GROUP, LogBuilder, encode_read_request};
use crate::support::stores::{
    MemoryRead, ReadTier, Row, StoreHelpers, TestStore, WITHOUT_REPLIES, as_slices, collect_rows,
};

/// Small, so that a state is staged in several calls.
const ROWS_PER_CHUNK: usize = 7;
/// An install saves this for its caller, which uses it to reset the Raft log. The store lists it as
/// pending until the caller deletes it.
static LOG_BASE: LogBase = LogBase {
    index: 1,
    term: 2,
    time: 3,
    next_revision: 4,
    conf: None,
};

#[derive(Debug, PartialEq)]
struct State {
    rows: Vec<Row>,
    applied: AppliedPosition,
}

fn key(n: u32) -> Vec<u8> {
    format!("key-{n:03}").into_bytes()
}

fn store_with(keys: Range<u32>, value: &[u8]) -> TestStore {
    let mut db = TestStore::new();
    for n in keys {
        db.apply(Batch::new().put(&key(n), value));
    }
    db
}

/// Sessions are part of the state.
fn with_sessions(count: usize, mut db: TestStore) -> TestStore {
    for _ in 0..count {
        db.apply(Batch::open_session());
    }
    db
}

/// Exports the state. Pauses after each row, to also test that an export can resume.
fn state_of(db: &TestStore) -> State {
    let mut export = db.store().export(GROUP).unwrap();
    let mut rows = Vec::new();
    let mut collect_one = |key: &[u8], value: &[u8]| {
        rows.push((key.to_vec(), value.to_vec()));
        true // Returning true pauses the export.
    };
    let mut is_complete = false;
    while !is_complete {
        is_complete = export.visit_rows(&mut collect_one).unwrap();
    }
    State {
        rows,
        applied: export.applied(),
    }
}

fn incoming_state() -> State {
    state_of(&with_sessions(3, store_with(0..20, b"new")))
}

fn replace_state(db: &TestStore, state: &State) {
    let staged = db.store().create_staged_state();
    for chunk in state.rows.chunks(ROWS_PER_CHUNK) {
        db.stage_rows(&staged, chunk).unwrap();
    }
    let all_keys = KeyRange::default();
    db.store()
        .install_state(GROUP, &staged, all_keys, state.applied, Some(&LOG_BASE))
        .unwrap();
}

fn estimated_row_count(db: &TestStore) -> u64 {
    db.store().status().keys_estimate
}

/// Puts a key, but leaves the change in the store's buffer instead of writing it to RocksDB.
fn put_buffered(db: &mut TestStore, key: &[u8]) {
    let log_entry = db.log_builder.record(&[Batch::new().put(key, b"old")]);
    db.execute_records(&log_entry, WITHOUT_REPLIES).unwrap();
}

/// Deletes the unowned rows that no reader uses. The flush updates `estimated_row_count`.
fn delete_unowned_rows_and_flush(db: &TestStore) {
    db.delete_unowned_rows();
    db.flush();
}

#[test]
fn an_installed_state_completely_replaces_the_old_one() {
    let new = state_of(&with_sessions(5, store_with(10..60, b"new")));
    assert!(new.rows.iter().all(|(key, value)| is_valid_row(key, value)));
    let mut db = store_with(0..30, b"old");
    // The install must drop this change.
    put_buffered(&mut db, b"buffered");
    // It must also drop the values that these reads cache. The new state has key 15, but not 5.
    assert_eq!(db.value(&key(5)).unwrap(), b"old");
    assert_eq!(db.value(&key(15)).unwrap(), b"old");

    replace_state(&db, &new);
    assert_eq!(state_of(&db), new);
    assert_eq!(db.applied(), new.applied);
    // An install flushes, so it survives the crash below.
    assert_eq!(db.store().flushed_index(GROUP), new.applied.index);
    assert_eq!(db.value(&key(5)), None);
    assert_eq!(db.value(&key(15)).unwrap(), b"new");
    db.write_buffered_changes().unwrap();
    assert_eq!(db.value(b"buffered"), None);
    db.crash_and_reopen();
    assert_eq!(state_of(&db), new);
}

#[test]
fn the_log_and_the_client_sessions_continue_after_an_install() {
    let mut sender = store_with(0..3, b"new");
    let session = sender.apply(Batch::open_session()).session_id();
    let mut db = store_with(0..2, b"old");
    replace_state(&db, &state_of(&sender));
    db.crash_and_reopen();

    // The receiver continues with the next log entry of the sender.
    db.log_builder = LogBuilder::starting_after(GROUP, sender.applied());
    // A session numbers its requests, starting with sequence number 1.
    let reply = db.apply(Batch::in_session(session).sequence(1).put(b"k", b"v"));
    assert_eq!((reply.status, reply.last_sequence), (APPLIED, 1));
}

#[test]
fn a_staged_state_is_invisible_and_is_deleted_after_a_crash() {
    let new = incoming_state();
    let mut db = store_with(1..2, b"old");
    let staged = db.store().create_staged_state();
    db.stage_rows(&staged, &new.rows[..5]).unwrap();
    assert_eq!(db.value(&key(1)).unwrap(), b"old");
    db.apply(Batch::new().put(&key(2), b"later"));
    assert_eq!(db.value(&key(2)).unwrap(), b"later");

    db.flush(); // Makes the staged rows survive the crash.
    db.crash_and_reopen();
    assert_eq!(db.value(&key(2)).unwrap(), b"later");
    assert_eq!(db.applied().index, 2);
    let count_with_staged_rows = estimated_row_count(&db);
    delete_unowned_rows_and_flush(&db);
    assert!(estimated_row_count(&db) < count_with_staged_rows);
    replace_state(&db, &new);
    assert_eq!(state_of(&db), new);
}

#[test]
fn the_rows_of_a_discarded_state_do_not_appear_in_the_next_one() {
    let new = incoming_state();
    let db = store_with(1..2, b"old");
    let staged = db.store().create_staged_state();
    let discarded = state_of(&store_with(50..60, b"discarded"));
    db.stage_rows(&staged, &discarded.rows).unwrap();
    db.store().discard_staged_state(staged);
    replace_state(&db, &new);
    db.delete_unowned_rows();
    assert_eq!(state_of(&db), new);
}

#[test]
fn a_replaced_state_is_kept_while_it_has_readers() {
    let db = store_with(0..30, b"old");
    // Moves the old rows into SST files. Deleting those too early would break the readers below.
    db.flush();
    let (old, new) = (state_of(&db), incoming_state());
    let rocksdb_snapshot = db.read_snapshot();
    let mut export = db.store().export(GROUP).unwrap();
    replace_state(&db, &new);
    db.delete_unowned_rows();

    let entry = db
        .read_in_snapshot(&rocksdb_snapshot, &[key(25)])
        .entries
        .remove(0);
    assert_eq!(entry.unwrap().value.unwrap(), b"old");
    assert_eq!(collect_rows(&mut export), old.rows);
    assert_eq!(export.applied(), old.applied);

    let count_with_old_rows = estimated_row_count(&db);
    drop((rocksdb_snapshot, export));
    delete_unowned_rows_and_flush(&db);
    assert!(estimated_row_count(&db) < count_with_old_rows);
    assert_eq!(state_of(&db), new);
}

#[test]
fn each_step_of_an_install_can_be_retried_after_a_failed_write() {
    let new = incoming_state();
    let db = TestStore::new();
    let store = db.store();
    let fail_once_and_retry = |step: &dyn Fn() -> Result<(), StoreError>| {
        db.disk.fail_next_writes(1);
        assert!(matches!(step(), Err(StoreError::Io { .. })));
        step().unwrap();
    };

    let staged = store.create_staged_state();
    for chunk in new.rows.chunks(ROWS_PER_CHUNK) {
        fail_once_and_retry(&|| store.stage_rows(&staged, chunk));
    }
    fail_once_and_retry(&|| {
        let all_keys = KeyRange::default();
        store.install_state(GROUP, &staged, all_keys, new.applied, Some(&LOG_BASE))
    });
    assert_eq!(state_of(&db), new);
    assert_eq!(
        store.pending_log_bases().unwrap(),
        [(GROUP, LOG_BASE.clone())]
    );
    fail_once_and_retry(&|| store.delete_log_base(GROUP));
    assert_eq!(store.pending_log_bases().unwrap(), []);
}

const KEYS_IN_BOTH_STATES: Range<u32> = 0..80;

/// Reads all keys at once, and checks that the values are all old or all new.
fn assert_state_is_unmixed(store: &Store, tier: ReadTier, old: &State) {
    // A key that is in both states must never appear to be absent.
    assert_ne!(store.get_from_memory(GROUP, &key(40)), MemoryRead::Absent);
    let keys: Vec<_> = KEYS_IN_BOTH_STATES.map(key).collect();
    let request = encode_read_request(&as_slices(&keys));
    let snapshot = store.read_snapshot(GROUP).unwrap();
    let Some(result) = store.read_from_tier(&snapshot, &request, tier).unwrap() else {
        return; // A memory-only read has missed the cache.
    };
    // The two states differ in their revision, the number of commands that they have applied.
    let is_old = result.revision == old.applied.revision;
    let expected = if is_old { b"old" } else { b"new" };
    for entry in result.entries {
        assert_eq!(entry.unwrap().value.unwrap(), expected);
    }
}

#[test]
fn concurrent_readers_never_see_a_mix_of_old_and_new_state() {
    // The different numbers of sessions give the two states different revisions.
    let old = &state_of(&with_sessions(3, store_with(KEYS_IN_BOTH_STATES, b"old")));
    let new = &state_of(&with_sessions(9, store_with(KEYS_IN_BOTH_STATES, b"new")));
    let db = TestStore::new();
    replace_state(&db, old);
    let store = db.store();
    thread::scope(|scope| {
        let readers = [ReadTier::Memory, ReadTier::All].map(|tier| {
            scope.spawn(move || (0..2_000).for_each(|_| assert_state_is_unmixed(store, tier, old)))
        });
        while !readers.iter().all(|reader| reader.is_finished()) {
            for state in [new, old] {
                replace_state(&db, state);
                store.delete_unowned_rows();
            }
        }
    });
}
