//! The sizes of the WAL's segment files: a small WAL uses little space, and a full disk still has
//! space for votes.
//!
//! Batches are built by `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`. `entry(group, index, term, payload_bytes)` encodes one log entry, a *record*.
//!
//! The WAL has no threads here: `step_until_durable` and `run_until_idle` do its work. `fs.crash`
//! returns a copy of the disk after a power loss, in which a seed picks the writes that survive.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::wals::*;

const KIB: u64 = 1024;
const PAYLOAD_BYTES: u64 = 3000;

/// Returns options with segments that grow from 16 KiB to 2 MiB. `salt` must differ for each open,
/// so that stale bytes in a reused segment file are not taken for new data.
fn growing_options(salt: u64) -> WalOptions {
    WalOptions {
        segment_bytes: 2048 * KIB,
        segment_bytes_first: Some(16 * KIB),
        // A frame is one write to a segment. It takes no more records once it has this size.
        frame_bytes_max: 64 * KIB as usize,
        ..options(salt)
    }
}

#[test]
fn segments_grow_with_the_log() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing_options(/* salt */ 1)).unwrap();
    step_until_durable(&wal, wal.submit(entries(1, 1..=1, 1)).unwrap());
    run_until_idle(&wal);
    assert_eq!(fs.used_bytes(), 2 * 16 * KIB); // The active segment and one preallocated segment.
    let mut index = 1;
    while fs.used_bytes() < 8192 * KIB {
        index += 1;
        let records = entry(1, index, 1, PAYLOAD_BYTES as usize);
        let seq = wal.submit(Batch {
            records,
            ..Batch::default()
        });
        step_until_durable(&wal, seq.unwrap());
        run_until_idle(&wal);
        let status = wal.status();
        // The payloads, plus the two initial segments.
        let written = PAYLOAD_BYTES * index + 32 * KIB;
        // Preallocated space makes the files larger than `written`, but only by a limited amount.
        assert!(fs.used_bytes() < 5 * written, "{status:?}");
        assert!(fs.used_bytes() < written + 5000 * KIB, "{status:?}");
    }
    assert!(wal.status().segments < 12);
    drop(wal);
    let crashed = fs.crash(/* seed */ 1);
    let (_, groups) = open_with(&crashed, growing_options(/* salt */ 2)).unwrap();
    assert_eq!(groups[0].last_index, index);
}

/// Opening the WAL starts a new segment. That segment's size must depend on the bytes written so
/// far, not on the bytes allocated.
#[test]
fn a_small_wal_stays_small_across_many_restarts() {
    let mut fs = MemoryFileSystem::new();
    for run in 1..=20 {
        // `run` serves as the salt, the log index and the seed.
        let (wal, _) = open_with(&fs, growing_options(run)).unwrap();
        step_until_durable(&wal, wal.submit(entries(1, run..=run, 1)).unwrap());
        run_until_idle(&wal);
        wal.close().unwrap();
        drop(wal);
        fs = fs.crash(/* seed */ run);
    }
    assert!(
        fs.used_bytes() < 1000 * KIB,
        "{} KiB",
        fs.used_bytes() / KIB
    );
}

#[test]
fn a_large_record_immediately_gets_a_large_enough_segment() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing_options(/* salt */ 1)).unwrap();
    run_until_idle(&wal);
    let records = entry(1, 1, 1, 900 * KIB as usize);
    let seq = wal.submit(Batch {
        records: records.clone(),
        ..Batch::default()
    });
    step_until_durable(&wal, seq.unwrap());
    drop(wal);
    let crashed = fs.crash(/* seed */ 1);
    let (wal, _) = open_with(&crashed, growing_options(/* salt */ 2)).unwrap();
    let (group, from, to, bytes_max) = (1, 1, 1, usize::MAX);
    assert_eq!(wal.read(group, from, to, bytes_max).unwrap(), records);
}

/// On a full disk, the entries that a follower receives must not use the space that its next vote
/// needs.
#[test]
fn votes_can_be_written_on_a_full_disk() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, growing_options(/* salt */ 1)).unwrap();
    run_until_idle(&wal);
    fs.set_capacity(Some(fs.used_bytes()));
    // `submit` returns a sequence number, and `durable_seq` is the latest one that is durable.
    let mut last_entry_seq = 0;
    for index in 1..=100 {
        last_entry_seq = wal.submit(entries(1, index..=index, 1)).unwrap();
        run_until_idle(&wal);
        // Three votes follow each entry, in terms that keep rising.
        for term in 10 * index..10 * index + 3 {
            wal.submit(hard_state(1, term, 2, 0)).unwrap();
            run_until_idle(&wal);
        }
        if wal.status().disk_full && wal.durable_seq() < last_entry_seq {
            break;
        }
    }
    // The last entry is waiting for space, and votes must become durable ahead of it.
    // `durable_votes_seq` is the sequence number up to which all votes are durable.
    assert!(wal.durable_seq() < last_entry_seq && wal.failure().is_none());
    for term in 2000..2010 {
        let seq = wal.submit(hard_state(1, term, 3, 0)).unwrap();
        run_until_idle(&wal);
        assert!(wal.durable_votes_seq() >= seq, "term {term}");
    }
    // This copy of the disk, taken while it is still full, must have the last vote.
    let crashed = fs.crash(/* seed */ 7);
    // On the original disk, the waiting entry is written once there is space.
    fs.set_capacity(None);
    step_until_durable(&wal, last_entry_seq);
    let (_, groups) = open_with(&crashed, growing_options(/* salt */ 2)).unwrap();
    assert_eq!(groups[0].hard_state.term, 2009);
}

/// Segments keep their initial size while the log is shorter than `growth_threshold_bytes` (the
/// `short_log_bytes` of this test's name).
#[test]
fn a_log_below_short_log_bytes_uses_small_segments() {
    let fs = MemoryFileSystem::new();
    let options = WalOptions {
        growth_threshold_bytes: 256 * KIB,
        ..growing_options(/* salt */ 1)
    };
    let (wal, _) = open_with(&fs, options).unwrap();
    for index in 1..=40 {
        let batch = Batch {
            records: entry(1, index, 1, PAYLOAD_BYTES as usize),
            ..Batch::default()
        };
        step_until_durable(&wal, wal.submit(batch).unwrap());
        run_until_idle(&wal);
    }
    // 120 KB of payloads need this many segments only if each still has 16 KiB.
    assert!(wal.status().segments >= 8);
}
