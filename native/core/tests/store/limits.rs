//! Limits on apply batches, records, range deletions and replies.

use eraft_core::command::limits;
use eraft_core::store::StoreLimits;

use crate::support::batches::{Batch, GROUP, Log, Reply, Row, replies, views};
use crate::support::stores::{BLIND, Machine, WITH_RESULTS};

/// A record may read 64 MiB of values, plus the one value that crosses the limit.
#[test]
fn a_record_of_large_appends_is_bounded() {
    let key = |n: usize| format!("k{n:04}").into_bytes();
    let mut m = Machine::new();
    for n in 0..80 {
        m.one(Batch::new().put(&key(n), &vec![b'x'; limits::VALUE_BYTES_MAX - 8]));
    }
    let appends = (0..80).fold(Batch::new(), |batch, n| batch.append(&key(n), b"y"));
    let rows = m.one(appends.put(&key(0), b"").increment(&key(0), 1)).rows;
    let status: Vec<u8> = rows.iter().map(|row| row.status).collect();
    assert_eq!(status, [vec![0; 65], vec![4; 15], vec![0, 4]].concat());
    assert_eq!(
        m.value(&key(0)),
        Some(vec![]),
        "a plain put is never rejected"
    );
}

/// Thousands of appends to one large value keep only one copy of it in memory.
#[test]
fn appends_to_one_large_value_share_its_bytes() {
    let mut m = Machine::new();
    m.one(Batch::new().put(b"log", &vec![b'x'; 900_000]));
    let appends = |_| (0..10_000).fold(Batch::new(), |batch, _| batch.append(b"log", b"y"));
    let record = m.log.record(&[0, 1].map(appends));
    m.store()
        .evaluate(GROUP, &mut views(&record), BLIND, &mut Vec::new())
        .unwrap();
    let held = m.store().open_bytes(GROUP);
    assert!(held < 2_000_000, "{held}");
    m.store().write(GROUP, false).unwrap();
    assert_eq!(m.value(b"log").unwrap().len(), 920_000);
}

/// A transaction that exceeds the budget by itself would fail again, so it gets a permanent error.
/// The commands after it get a retryable one.
#[test]
fn looks_at_a_large_value_are_bounded() {
    let mut m = Machine::new();
    m.one(Batch::new().put(b"large", &vec![b'x'; 1 << 20]));
    let many = Batch::new().transact(101).absent(b"large");
    let many = (0..99).fold(many, |batch, _| batch.exists(b"large"));
    let batch = many
        .put(b"a", b"1")
        .transact(2)
        .absent(b"large")
        .put(b"b", b"1");
    let rows = m.one(batch.delete_previous(b"large").put(b"c", b"1")).rows;
    assert_eq!(rows, [3, 4, 4, 0].map(Row::status));
    assert_eq!((m.value(b"a"), m.value(b"b")), (None, None));
    assert!(m.value(b"large").is_some() && m.value(b"c").is_some());
}

/// Every key that a range deletion scans counts towards the budget, even if it is already deleted.
/// The number of ranges is limited too.
#[test]
fn the_ranges_of_a_record_are_bounded() {
    let mut m = Machine::new();
    let key = |n: u32| [&n.to_be_bytes()[..], &[b'k'; 40]].concat();
    let fill = (0..8000).fold(Batch::new(), |batch, n| batch.put(&key(n), b"v"));
    m.one(fill.clone());
    let ranges = |from: &[u8]| {
        (0..16).fold(Batch::new(), |batch, _| {
            batch.delete_range(from, b"", -1, false)
        })
    };
    let status = |replies: Vec<Reply>| -> Vec<u8> {
        let rows = replies.into_iter().flat_map(|reply| reply.rows);
        rows.map(|row| row.status).collect()
    };
    // Each range scans 8,000 keys, which cost 44 bytes plus 256 bytes of overhead each.
    let walks = (64usize << 20).div_ceil(8000 * 300);
    let found = status(m.apply(&[ranges(b""), ranges(b"")]));
    assert_eq!(found, [vec![0; walks], vec![4; 32 - walks]].concat());
    let found = status(m.apply(&[(); 5].map(|()| ranges(b"x"))));
    assert_eq!(found, [vec![0; 64], vec![4; 16]].concat());
}

/// The cost of a record must be the same on every replica. A value that the previous record deleted
/// or appended to costs the same whether it comes from the overlay or from RocksDB.
#[test]
fn the_bound_of_a_record_does_not_depend_on_bursts() {
    const LARGE: usize = (1 << 20) - 16;
    let key = |n: usize| [b'k', n as u8];
    let mut log = Log::default();
    let mut records: Vec<_> = (0..63)
        .map(|n| log.record(&[Batch::new().put(&key(n), &vec![b'x'; LARGE])]))
        .collect();
    let more_than_half = vec![b'y'; 600 << 10];
    records.push(
        log.record(&[Batch::new()
            .append(&key(0), b"1")
            .delete(b"gone")
            .append(b"gone", b"")
            .delete(b"gone")]),
    );
    // After 63 large values, the budget allows the first append to `gone` and one more, which
    // copies the value.
    let appends = (0..63).fold(Batch::new(), |batch, n| batch.append(&key(n), b"2"));
    records.push(
        log.record(&[
            appends,
            Batch::new()
                .append(b"gone", &more_than_half)
                .append(b"gone", b"3")
                .append(b"gone", b"4"),
        ]),
    );
    let state = |last_burst: usize| {
        let m = Machine::new();
        for record in &records[..records.len() - last_burst] {
            m.store()
                .apply(GROUP, &mut views(record), BLIND, &mut Vec::new())
                .unwrap();
        }
        let mut out = Vec::new();
        let rest = records[records.len() - last_burst..].concat();
        m.store()
            .apply(GROUP, &mut views(&rest), WITH_RESULTS, &mut out)
            .unwrap();
        let statuses = |rows: &[Row]| rows.iter().map(|row| row.status).collect::<Vec<_>>();
        let replies = replies(&out).pop().unwrap().1;
        [statuses(&replies[0].rows), statuses(&replies[1].rows)]
    };
    let alone = state(1);
    assert_eq!(alone[1], [0, 0, 4]);
    assert_eq!(state(2), alone);
}

#[test]
fn a_large_burst_ends_early_at_a_record() {
    let mut m = Machine::new();
    let value = vec![b'x'; 1 << 20];
    for n in 0..100u8 {
        let record = m.log.record(&[Batch::new().put(&[n], &value)]);
        m.records.push(record);
    }
    let bytes = m.records.concat();
    let mut taken = 0;
    let mut records = views(&bytes).inspect(|_| taken += 1);
    let applied = m
        .store()
        .apply(GROUP, &mut records, BLIND, &mut Vec::new())
        .unwrap();
    drop(records);
    assert_eq!(applied.index, 64);
    assert_eq!(taken, 64, "every record taken from the iterator is applied");
    assert_eq!(m.applied(), applied);
    let rest = m.records[64..].concat();
    assert_eq!(
        m.store()
            .apply(GROUP, &mut views(&rest), BLIND, &mut Vec::new())
            .unwrap()
            .index,
        100
    );
}

/// The keys of a large range are buffered in many chunks, and must stay intact.
#[test]
fn a_large_range_is_deleted_whole() {
    let limits = StoreLimits {
        delete_range_keys_max: 20_000,
        ..StoreLimits::default()
    };
    let mut m = Machine::with(limits);
    let key = |n: u32| [&n.to_be_bytes()[..], &[b'k'; 40]].concat();
    for chunk in 0..2 {
        m.one((0..8000).fold(Batch::new(), |batch, n| {
            batch.put(&key(chunk * 8000 + n), b"v")
        }));
    }
    let ranges = Batch::new()
        .delete_range(&key(5), &key(10_000), -1, false)
        .delete_range(&key(12_000), b"", 1000, true)
        .delete_range(b"", b"", 2, false)
        .append(&key(4), b"+");
    assert_eq!(m.one(ranges).rows, [9995, 1000, 2, 2].map(Row::number));
    let left = m.entries();
    assert_eq!(left.len(), 16_000 - 9995 - 1000 - 2);
    assert_eq!(
        (&left[0].0, &left[3].0, &left.last().unwrap().0),
        (&key(2), &key(10_000), &key(14_999))
    );
}

/// A reply must fit into one client frame. Values that do not fit are marked as omitted, but their
/// revisions are returned.
#[test]
fn values_beyond_the_reply_are_left_out() {
    let mut m = Machine::new();
    let large = vec![b'x'; limits::VALUE_BYTES_MAX];
    for key in 0..5u8 {
        m.one(Batch::new().put(&[key], &large));
    }
    let rows = m
        .one((0..5u8).fold(Batch::new(), |batch, key| batch.delete_previous(&[key])))
        .rows;
    let present: Vec<_> = rows
        .iter()
        .map(|row| row.entry.as_ref().unwrap())
        .map(|entry| (entry.revision, entry.value.is_some()))
        .collect();
    assert_eq!(
        present,
        [(1, true), (2, true), (3, true), (4, false), (5, false)]
    );
}
