//! Replacing a group's state, as a snapshot installation does. Readers see either the old state or
//! the new one.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use eraft_core::store::{Applied, Peek, Scope, Store, StoreError, Successor, Tier};

use crate::support::batches::{Batch, GROUP, Log, read_batch, read_result, views};
use crate::support::stores::*;

type Rows = Vec<(Vec<u8>, Vec<u8>)>;

/// Returns the rows and the applied position of a state with `sessions` sessions, in which every
/// key has `value`.
fn state(value: &[u8], keys: std::ops::Range<u32>, sessions: u64) -> (Rows, Applied) {
    let mut m = Machine::new();
    for _ in 0..sessions {
        m.one(Batch::register());
    }
    for key in keys {
        m.one(Batch::new().put(format!("key-{key:03}").as_bytes(), value));
    }
    rows_of(m.store())
}

fn rows_of(store: &Store) -> (Rows, Applied) {
    let mut export = store.export(GROUP).unwrap();
    let mut found = Rows::new();
    // Exports one row per call, which also tests resuming after each row.
    while !export
        .rows(&mut |key, value| {
            found.push((key.to_vec(), value.to_vec()));
            true
        })
        .unwrap()
    {}
    (found, export.applied())
}

fn add(store: &Store, successor: &Successor, rows: &[(Vec<u8>, Vec<u8>)]) {
    let mut rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
    store.add_rows(successor, &mut rows).unwrap();
}

fn replace(store: &Store, (rows, applied): &(Rows, Applied)) {
    let successor = store.successor();
    for some in rows.chunks(7) {
        add(store, &successor, some);
    }
    store
        .succeed(GROUP, &successor, Scope::default(), *applied, b"")
        .unwrap();
}

#[test]
fn what_goes_out_comes_in_whatever_was_there() {
    let new = state(b"new", 10..60, 5);
    assert!(new.0.iter().all(|(key, value)| Store::is_row(key, value)));
    let mut m = Machine::new();
    for key in 0..30u32 {
        m.one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    // An executed but unwritten record is discarded too.
    let mut log = m.log;
    let record = log.record(&[Batch::new().put(b"key-900", b"pending")]);
    m.store()
        .evaluate(GROUP, &mut views(&record), BLIND, &mut Vec::new())
        .unwrap();
    assert_eq!(m.get(b"key-005").unwrap().1, b"old"); // The key is now in the row cache.
    assert_eq!(m.get(b"key-015").unwrap().1, b"old");
    replace(m.store(), &new);
    assert_eq!(rows_of(m.store()), new);
    assert_eq!(
        (m.store().applied(GROUP), m.store().flushed(GROUP)),
        (new.1, new.1.index)
    );
    assert_eq!(m.get(b"key-005"), None);
    assert_eq!(m.get(b"key-015").unwrap().1, b"new");
    m.store().write(GROUP, false).unwrap();
    assert_eq!(m.get(b"key-900"), None);
    m.reopen();
    assert_eq!(rows_of(m.store()), new);
    // The log continues after the new state, and the session that was registered at revision 1 is
    // usable.
    m.log = Log {
        index: new.1.index,
        term: 1,
        next_revision: new.1.revision + 1,
        ..Log::default()
    };
    m.records.clear();
    let reply = m.one(Batch::of(1, 1, 0).put(b"key-999", b"x"));
    assert_eq!((reply.status, reply.last_sequence), (0, 1));
}

#[test]
fn until_it_succeeds_the_old_state_is_there_and_a_crash_leaves_nothing_of_the_new_one() {
    let new = state(b"new", 0..20, 3);
    let mut m = Machine::new();
    m.one(Batch::new().put(b"key-001", b"old"));
    let successor = m.store().successor();
    add(m.store(), &successor, &new.0[..5]);
    assert_eq!(m.get(b"key-001").unwrap().1, b"old");
    m.one(Batch::new().put(b"key-002", b"later"));
    assert_eq!(m.get(b"key-002").unwrap().1, b"later");
    m.store().flush().unwrap();
    m.reopen();
    assert_eq!(m.get(b"key-002").unwrap().1, b"later");
    assert_eq!(m.store().applied(GROUP).index, 2);
    let rows = m.store().status().keys_estimate;
    m.store().clear_left().unwrap();
    m.store().flush().unwrap();
    assert!(m.store().status().keys_estimate < rows);
    // A staged state that is abandoned is deleted too.
    let successor = m.store().successor();
    add(m.store(), &successor, &new.0);
    m.store().give_up(successor);
    m.store().clear_left().unwrap();
    replace(m.store(), &new);
    assert_eq!(rows_of(m.store()), new);
}

#[test]
fn what_was_replaced_stays_as_long_as_somebody_reads_it() {
    let mut m = Machine::new();
    for key in 0..30u32 {
        m.one(Batch::new().put(format!("key-{key:03}").as_bytes(), b"old"));
    }
    m.store().flush().unwrap();
    let view = m.store().view(GROUP).unwrap();
    let old = rows_of(m.store());
    let mut export = m.store().export(GROUP).unwrap();
    let new = state(b"new", 0..20, 3);
    replace(m.store(), &new);
    m.store().clear_left().unwrap();
    let mut out = Vec::new();
    let batch = read_batch(&[b"key-025"], false);
    assert!(m.store().read(&view, &batch, Tier::All, &mut out).unwrap());
    let found = read_result(&out).1.remove(0).expect("there");
    assert_eq!(found.value.as_deref(), Some(&b"old"[..]));
    let mut found = Rows::new();
    let mut take = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        false
    };
    assert!(export.rows(&mut take).unwrap());
    assert_eq!((found, export.applied()), old);
    let rows = m.store().status().keys_estimate;
    drop((view, export));
    m.store().clear_left().unwrap();
    m.store().flush().unwrap();
    assert!(m.store().status().keys_estimate < rows);
    assert_eq!(rows_of(m.store()), new);
}

#[test]
fn a_refused_write_is_done_again() {
    let new = state(b"new", 0..20, 3);
    let m = Machine::new();
    let retry = |what: &dyn Fn() -> Result<(), StoreError>| {
        m.disk.refuse_writes(1);
        assert!(matches!(what(), Err(StoreError::Io { .. })));
        what().unwrap();
    };
    let successor = m.store().successor();
    for some in new.0.chunks(7) {
        retry(&|| {
            let mut some = some.iter().map(|(key, value)| (&key[..], &value[..]));
            m.store().add_rows(&successor, &mut some)
        });
    }
    retry(&|| {
        m.store()
            .succeed(GROUP, &successor, Scope::default(), new.1, b"note")
    });
    assert_eq!(rows_of(m.store()), new);
    assert_eq!(m.store().notes().unwrap(), [(GROUP, b"note".to_vec())]);
    retry(&|| m.store().forget_note(GROUP));
    assert_eq!(m.store().notes().unwrap(), []);
}

#[test]
fn readers_beside_it_never_see_a_mixture() {
    let old = state(b"old", 0..80, 3);
    let new = state(b"new", 0..80, 9);
    let m = Machine::new();
    replace(m.store(), &old);
    let (done, seen) = (AtomicBool::new(false), AtomicU64::new(0));
    let keys: Vec<Vec<u8>> = (0..80)
        .map(|key| format!("key-{key:03}").into_bytes())
        .collect();
    let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
    thread::scope(|scope| {
        for tier in [Tier::Memory, Tier::All] {
            let (store, done, seen, keys) = (m.store(), &done, &seen, &keys);
            scope.spawn(move || {
                while !done.load(Ordering::Relaxed) {
                    let mut out = Vec::new();
                    match store.peek(GROUP, keys[40], &mut out) {
                        Ok(Peek::Found | Peek::NotInMemory) => {}
                        other => panic!("{other:?}"),
                    }
                    let view = store.view(GROUP).unwrap();
                    out.clear();
                    if !store
                        .read(&view, &read_batch(keys, false), tier, &mut out)
                        .unwrap()
                    {
                        continue;
                    }
                    let (revision, entries) = read_result(&out);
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
                    seen.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        for round in 0..60 {
            replace(m.store(), if round % 2 == 0 { &new } else { &old });
            m.store().clear_left().unwrap();
        }
        while seen.load(Ordering::Relaxed) < 100 {
            thread::yield_now();
        }
        done.store(true, Ordering::Relaxed);
    });
}
