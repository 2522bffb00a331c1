//! Segment sizes: a small WAL uses little space, and a full disk still has space for votes.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::logs::*;

const KIB: u64 = 1024;

fn growing(salt: u64) -> WalOptions {
    WalOptions {
        segment_bytes: 2048 * KIB,
        segment_bytes_first: Some(16 * KIB),
        frame_bytes_max: 64 * KIB as usize,
        ..options(salt)
    }
}

#[test]
fn segments_grow_with_the_log() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing(1)).unwrap();
    step_until_durable(&wal, wal.submit(entries(1, 1..=1, 1)).unwrap());
    settle(&wal);
    assert_eq!(fs.used(), 2 * 16 * KIB); // The active segment and one preallocated segment.
    let mut index = 1;
    while fs.used() < 8192 * KIB {
        index += 1;
        let records = entry(1, index, 1, 3000);
        let ticket = wal.submit(Batch {
            records,
            ..Batch::default()
        });
        step_until_durable(&wal, ticket.unwrap());
        settle(&wal);
        let status = wal.status();
        let written = 3000 * index + 32 * KIB;
        assert!(
            fs.used() < (5 * written).min(written + 5000 * KIB),
            "{status:?}"
        );
    }
    assert!(wal.status().segments < 12);
    drop(wal);
    let (_, groups) = open_with(&fs.crash(1), growing(2)).unwrap();
    assert_eq!(groups[0].last_index, index);
}

/// Each open starts a new segment. Its size must follow the bytes written, not the bytes allocated.
#[test]
fn a_small_log_stays_small_however_often_it_is_opened() {
    let mut fs = MemoryFileSystem::new();
    for opening in 1..=20 {
        let (wal, _) = open_with(&fs, growing(opening)).unwrap();
        step_until_durable(&wal, wal.submit(entries(1, opening..=opening, 1)).unwrap());
        settle(&wal);
        wal.close().unwrap();
        drop(wal);
        fs = fs.crash(opening);
    }
    assert!(fs.used() < 1000 * KIB, "{} KiB", fs.used() / KIB);
}

#[test]
fn a_large_record_gets_a_long_segment_at_once() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing(1)).unwrap();
    settle(&wal);
    let records = entry(1, 1, 1, 900 * KIB as usize);
    let ticket = wal.submit(Batch {
        records: records.clone(),
        ..Batch::default()
    });
    step_until_durable(&wal, ticket.unwrap());
    drop(wal);
    let (wal, _) = open_with(&fs.crash(1), growing(2)).unwrap();
    assert_eq!(wal.read(1, 1, 1, usize::MAX).unwrap(), records);
}

/// On a full disk, the entries that a follower receives must not use the space that its next vote
/// needs.
#[test]
fn a_full_disk_keeps_room_for_votes() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing(1)).unwrap();
    settle(&wal);
    fs.set_capacity(Some(fs.used()));
    let mut last = 0;
    for index in 1..=100 {
        last = wal.submit(entries(1, index..=index, 1)).unwrap();
        settle(&wal);
        for term in 0..3 {
            wal.submit(hard_state(1, 10 * index + term, 2, 0)).unwrap();
            settle(&wal);
        }
        if wal.status().disk_full && wal.durable() < last {
            break;
        }
    }
    assert!(wal.durable() < last && wal.failure().is_none());
    for term in 2000..2010 {
        let ticket = wal.submit(hard_state(1, term, 3, 0)).unwrap();
        settle(&wal);
        assert!(wal.durable_votes() >= ticket, "term {term}");
    }
    let crashed = fs.crash(7);
    fs.set_capacity(None);
    step_until_durable(&wal, last);
    let (_, groups) = open_with(&crashed, growing(2)).unwrap();
    assert_eq!(groups[0].hard_state.term, 2009);
}

#[test]
fn a_short_log_stays_in_short_segments() {
    let fs = MemoryFileSystem::new();
    let options = WalOptions {
        short_log_bytes: 256 * KIB,
        ..growing(1)
    };
    let (wal, _) = open_with(&fs, options).unwrap();
    for index in 1..=40 {
        let batch = Batch {
            records: entry(1, index, 1, 3000),
            ..Batch::default()
        };
        step_until_durable(&wal, wal.submit(batch).unwrap());
        settle(&wal);
    }
    assert!(wal.status().segments >= 8);
}
