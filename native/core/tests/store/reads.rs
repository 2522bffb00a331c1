//! Reads and scans: read snapshots, memory-only reads, paging and pinned scans.

use std::sync::Arc;

use eraft_core::command::limits;
use eraft_core::store::{Peek, StoreError, Tier};

use crate::support::batches::{self, Batch, Entry, GROUP, Scan, read_batch, read_result};
use crate::support::stores::Machine;

fn filled(keys: u32) -> Machine {
    let mut m = Machine::new();
    for chunk in (0..keys).collect::<Vec<_>>().chunks(1000) {
        m.one(
            chunk
                .iter()
                .fold(Batch::new(), |batch, n| batch.put(&key(*n), &[b'v'; 100])),
        );
    }
    m
}

fn key(n: u32) -> Vec<u8> {
    format!("key{n:06}").into_bytes()
}

#[test]
fn a_view_does_not_change() {
    let mut m = Machine::new();
    m.one(Batch::new().put(b"a", b"1").put(b"b", b"2"));
    let view = m.store().view(GROUP).unwrap();
    m.one(Batch::new().put(b"a", b"3").delete(b"b"));
    let mut out = b"before".to_vec();
    assert!(
        m.store()
            .read(
                &view,
                &read_batch(&[b"a", b"b", b"c"], false),
                Tier::Memory,
                &mut out
            )
            .unwrap()
    );
    let entries = vec![Entry::of(1, b"1"), Entry::of(2, b"2"), None];
    assert_eq!(read_result(&out[6..]), (2, entries));
    assert_eq!(m.read(&[b"a", b"b"]), (4, vec![Entry::of(3, b"3"), None]));
}

#[test]
fn a_view_outlives_its_store() {
    let mut m = filled(10);
    let view = m.store().view(GROUP).unwrap();
    let store = Arc::new(m.store.take().unwrap());
    let other = view.clone();
    let reader = std::thread::spawn(move || {
        let mut out = Vec::new();
        store
            .read(&other, &read_batch(&[&key(1)], false), Tier::All, &mut out)
            .unwrap();
        read_result(&out).1.len()
    });
    assert_eq!(reader.join().unwrap(), 1);
    assert_eq!((view.revision(), view.group()), (10, GROUP));
}

#[test]
fn existence_alone() {
    let m = filled(40);
    let keys: Vec<_> = (35..45).map(key).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let mut out = Vec::new();
    assert!(
        m.store()
            .read(
                &m.store().view(GROUP).unwrap(),
                &read_batch(&keys, true),
                Tier::All,
                &mut out
            )
            .unwrap()
    );
    let (_, entries) = read_result(&out);
    let revisions: Vec<_> = entries
        .iter()
        .flatten()
        .map(|entry| entry.revision)
        .collect();
    assert_eq!(revisions, [36, 37, 38, 39, 40]);
    assert!(
        entries
            .iter()
            .flatten()
            .all(|entry| entry.value.as_deref() == Some(b""))
    );
    let (revision, none) = m.read(&[]);
    assert_eq!((revision, none.len()), (40, 0));
}

/// Nothing is cached after a restart. A memory-only read reports a miss and writes no output, and a
/// full read of the same snapshot succeeds.
#[test]
fn what_is_not_in_memory_is_left_to_others() {
    let mut m = filled(20_000);
    m.store().flush().unwrap();
    m.reopen();
    let many: Vec<_> = (0..100).map(|n| key(n * 150)).collect();
    let many: Vec<&[u8]> = many.iter().map(|key| &key[..]).collect();
    for keys in [&many[1..2], &many] {
        let view = m.store().view(GROUP).unwrap();
        let mut out = b"before".to_vec();
        let batch = read_batch(keys, false);
        assert!(
            !m.store()
                .read(&view, &batch, Tier::Memory, &mut out)
                .unwrap()
        );
        assert_eq!(out, b"before");
        assert_eq!(
            m.store().peek(GROUP, keys[keys.len() - 1], &mut out),
            Ok(Peek::NotInMemory)
        );
        assert!(m.store().read(&view, &batch, Tier::All, &mut out).unwrap());
        assert!(read_result(&out[6..]).1.iter().all(Option::is_some));
        let mut cached = Vec::new();
        assert!(
            m.store()
                .read(&view, &batch, Tier::Memory, &mut cached)
                .unwrap()
        );
        assert_eq!(cached, out[6..]);
        drop(view); // The snapshot keeps the database files open.
        m.reopen();
    }
}

#[test]
fn peek_sees_the_present() {
    let mut m = filled(3);
    let mut out = b"+".to_vec();
    assert_eq!(m.store().peek(GROUP, &key(1), &mut out), Ok(Peek::Found));
    assert_eq!(out.len(), 101);
    assert_eq!(
        m.store().peek(GROUP, b"nothing", &mut out),
        Ok(Peek::Absent)
    );
    m.one(Batch::new().delete(&key(1)));
    assert_eq!(m.store().peek(GROUP, &key(1), &mut out), Ok(Peek::Absent));
}

#[test]
fn values_beyond_the_reply_are_left_out() {
    let mut m = Machine::new();
    for n in 0..5 {
        m.one(Batch::new().put(&key(n), &vec![b'x'; limits::VALUE_BYTES_MAX]));
    }
    m.one(Batch::new().put(&key(5), b"small"));
    let keys: Vec<_> = (0..6).map(key).collect();
    let (_, entries) = m.read(&keys.iter().map(|key| &key[..]).collect::<Vec<_>>());
    let there: Vec<_> = entries
        .iter()
        .flatten()
        .map(|entry| entry.value.is_some())
        .collect();
    assert_eq!(there, [true, true, true, false, false, true]);
}

#[test]
fn malformed_reads_are_requests_errors() {
    let m = filled(1);
    let mut out = Vec::new();
    let wire = |found: Result<_, StoreError>| found.map(|_: bool| ()).unwrap_err().wire();
    assert_eq!(
        wire(m.store().read(
            &m.store().view(GROUP).unwrap(),
            b"garbage",
            Tier::All,
            &mut out
        )),
        25
    );
    assert_eq!(
        wire(m.store().read(
            &m.store().view(GROUP).unwrap(),
            &read_batch(&[b""], false),
            Tier::All,
            &mut out
        )),
        20
    );
    assert_eq!(
        m.store()
            .scan(GROUP, b"garbage", 0, &mut out)
            .unwrap_err()
            .wire(),
        25
    );
    assert!(out.is_empty());
}

#[test]
fn pages_follow_each_other_both_ways() {
    let m = filled(2500);
    for (reverse, keys_only) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut scan = Scan {
            reverse,
            keys_only,
            limit: 400,
            page_bytes: 20_000,
            ..Scan::default()
        };
        let mut found = Vec::new();
        loop {
            let page = m.scan(&scan);
            assert!(page.entries.len() <= 400);
            found.extend(page.entries.iter().map(|entry| entry.key.clone()));
            if !page.more {
                break;
            }
            let last = found.last().unwrap().clone();
            if reverse {
                scan.end = last
            } else {
                scan.first = [&last[..], &[0]].concat()
            }
        }
        let mut wanted: Vec<_> = (0..2500).map(key).collect();
        if reverse {
            wanted.reverse();
        }
        assert!(found == wanted, "reverse {reverse}");
    }
}

#[test]
fn pages_are_bounded_in_bytes_but_never_empty() {
    let mut m = Machine::new();
    m.one(
        Batch::new()
            .put(b"a", &[0; 5000])
            .put(b"b", &[0; 10])
            .put(b"c", &[0; 10]),
    );
    let sizes = |page_bytes| {
        let mut out = Vec::new();
        m.store()
            .scan(
                GROUP,
                &Scan {
                    page_bytes,
                    ..Scan::default()
                }
                .encode(),
                0,
                &mut out,
            )
            .unwrap();
        (batches::scan_page(&out).entries.len(), out.len())
    };
    assert_eq!(sizes(0).0, 1);
    let (entries, bytes) = sizes(u32::MAX);
    assert_eq!(entries, 3);
    assert_eq!(sizes(bytes as u32), (3, bytes));
    assert_eq!(sizes(bytes as u32 - 1).0, 2);
}

#[test]
fn a_pinned_view_stays_as_it_was_until_its_last_page() {
    let mut m = filled(5);
    let first = m.scan(&Scan {
        limit: 2,
        snapshot: 1,
        ..Scan::default()
    });
    assert!(first.more && first.snapshot > 1 && first.snapshot < 1 << 53);
    m.one(Batch::new().delete_range(b"", b"", -1, false));
    let rest = Scan {
        first: b"key000002".to_vec(),
        limit: 2,
        snapshot: first.snapshot,
        ..Scan::default()
    };
    let second = m.scan(&rest);
    assert_eq!(
        (second.keys().len(), second.revision, second.snapshot),
        (2, 5, first.snapshot)
    );
    let last = m.scan(&Scan {
        limit: 3,
        ..rest.clone()
    });
    assert_eq!((last.keys().len(), last.more, last.snapshot), (3, false, 0));
    assert_eq!(m.store().status().views, 0);
    assert_eq!(m.try_scan(&rest, 0).err(), Some(StoreError::SnapshotLost));
    assert_eq!(m.scan(&Scan::default()).keys().len(), 0);
    // A scan that fits into one page pins no snapshot.
    let only = m.scan(&Scan {
        snapshot: 1,
        ..Scan::default()
    });
    assert_eq!(
        (only.more, only.snapshot, m.store().status().views),
        (false, 0, 0)
    );
}

/// A large value is fetched once per request, however often its key is repeated. Keys beyond the
/// fetch limit are left for a later request.
#[test]
fn what_a_request_costs_follows_from_what_is_there() {
    let mut m = Machine::new();
    let large = vec![b'x'; 1 << 20];
    for key in 0..40u8 {
        m.one(Batch::new().put(&[key], &large));
    }
    let view = m.store().view(GROUP).unwrap();
    let read = |keys: &[&[u8]], no_values: bool| {
        let (mut out, batch) = (Vec::new(), read_batch(keys, no_values));
        assert!(m.store().read(&view, &batch, Tier::All, &mut out).unwrap());
        let entries = read_result(&out).1.into_iter();
        entries.map(Option::unwrap).collect::<Vec<Entry>>()
    };
    let same = vec![&[7u8][..]; 16_384];
    let entries = read(&same, false);
    assert_eq!(entries.iter().filter(|e| e.value.is_some()).count(), 3);
    assert!(entries.iter().all(|entry| entry.revision == 8));
    assert!(read(&same, true).iter().all(|entry| entry.revision == 8));
    let keys: Vec<[u8; 1]> = (0..40u8).map(|key| [key]).collect();
    let keys: Vec<&[u8]> = keys.iter().map(|key| &key[..]).collect();
    let revisions: Vec<u64> = read(&keys, false).iter().map(|e| e.revision).collect();
    let looked_at: Vec<u64> = (1..=32).chain([0; 8]).collect();
    assert_eq!(revisions, looked_at, "revision 0 means that the key must be requested again");
    assert!(read(&keys, true).iter().all(|entry| entry.revision > 0));
    // An inline read is limited by the caller's byte budget.
    let (mut room, mut out) = (3 << 20, Vec::new());
    let one = read_batch(&[&[39]], false);
    let mut fits = || {
        let store = m.store();
        store.read_within(&view, &one, &mut room, &mut out).unwrap()
    };
    assert_eq!([(); 4].map(|()| fits()), [true, true, false, false]);
}
