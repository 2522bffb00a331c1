//! Fault cases from TiKV's raft-engine that the other WAL tests do not cover: read errors, errors
//! during recovery, stale bytes at the end of the log, and empty batches. Each test's comment
//! starts with the name of the raft-engine test.
//!
//! A *frame* is one write to a segment. It carries a *salt*, which must differ for each open, so
//! that recovery can tell it from stale data.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem, OpenMode};
use eraft_core::wal::*;

use crate::support::wal_driver::{Action, WalDriver};
use crate::support::wals::*;

/// `read_error`: a disk error fails only the read that hit it. Later reads and writes succeed.
#[test]
fn a_failed_read_does_not_fail_the_wal() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    let seq = wal
        .submit(entries(/* group */ 1, 1..=60, /* term */ 1))
        .unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    let all_records = entries(1, 1..=60, 1).records;
    let before = fs.operation_count();
    assert_eq!(
        wal.read(
            /* group */ 1,
            /* from */ 1,
            /* to */ 60,
            usize::MAX
        )
        .unwrap(),
        all_records
    );
    let operations = fs.operation_count() - before;
    assert!(operations > 1, "most records are read from disk");
    for operation in 1..=operations {
        fs.fail_at(fs.operation_count() + operation, Fault::Error);
        let failed = wal.read(1, 1, 60, usize::MAX);
        assert!(matches!(failed, Err(WalError::Io { .. })), "{failed:?}");
        assert_eq!(wal.failure(), None, "read {operation}");
        assert_eq!(wal.read(1, 1, 60, usize::MAX).unwrap(), all_records);
    }
    let seq = wal.submit(entries(1, 61..=61, 1)).unwrap();
    step_until_durable(&wal, seq);
}

/// Returns a driver, which checks each recovery against a model. Its WAL has seen appends, replaced
/// entries and compactions, and has written only a part of the last append.
fn driver_with_unfinished_append() -> WalDriver {
    let mut driver = WalDriver::new(MemoryFileSystem::new());
    driver.open().unwrap();
    for round in 0..30 {
        let appended = Action::Append {
            group: 1 + round % 2,
            count: 4,
            bytes: 120,
        };
        // `back` counts entries from the end of the log.
        let replaced = Action::Replace {
            group: 1,
            back: 3,
            count: 2,
        };
        let compacted = Action::Compact { group: 1, back: 30 };
        for action in [appended, replaced, compacted, Action::RunUntilIdle] {
            driver.perform(&action).unwrap();
        }
    }
    let last = Action::Append {
        group: 1,
        count: 6,
        bytes: 150,
    };
    driver.perform(&last).unwrap();
    // One step of the WAL's background work writes at most one frame, too little for this append.
    driver.perform(&Action::Step { count: 1 }).unwrap();
    driver
}

/// `error_during_repair`: recovery may fail repeatedly at any operation, and a later attempt still
/// recovers everything.
#[test]
fn a_recovery_that_fails_at_any_operation_can_be_retried() {
    // `crash(seed)` returns the disk as a power loss would leave it.
    let fault_free = driver_with_unfinished_append().fs.crash(5);
    let before = fault_free.operation_count();
    // Salts from `1 << 40` differ from the small ones that the driver uses.
    drop(open(&fault_free, 1 << 40).unwrap());
    let operations = fault_free.operation_count() - before;
    assert!(operations > 20, "{operations}");
    let mut failed_opens = 0;
    for operation in 1..=operations {
        // An I/O error, a full disk and a short write.
        for fault in [Fault::Error, Fault::Full, Fault::Short] {
            let mut driver = driver_with_unfinished_append();
            // Drops the WAL without closing it, as if the process was killed.
            driver.wal = None;
            let fs = driver.fs.crash(5);
            // Three recoveries in a row hit the fault: twice at this operation, then earlier.
            for (attempt, fail_offset) in [operation, operation, 1 + operation / 2]
                .into_iter()
                .enumerate()
            {
                fs.fail_at(fs.operation_count() + fail_offset, fault);
                let opened = open(&fs, (1 << 40) + attempt as u64);
                if let Err(error) = opened {
                    assert!(matches!(error, WalError::Io { .. }), "{operation}: {error}");
                    failed_opens += 1;
                }
            }
            let fail_test = |error| panic!("operation {operation}, {fault:?}: {error}");
            // The WAL recovers, survives a power loss, and accepts a batch that mixes several
            // groups. `clean_copy` copies the disk, with all writes durable.
            driver.restart(fs.clean_copy()).unwrap_or_else(fail_test);
            driver
                .perform(&Action::PowerLoss { seed: operation })
                .unwrap_or_else(fail_test);
            driver
                .perform(&Action::Mixed { bytes: 50 })
                .unwrap_or_else(fail_test);
        }
    }
    assert!(failed_opens > 0);
}

/// Returns the offsets of the frames in a segment. Frames are 8-byte aligned, have the magic `eFRM`
/// at byte 4, and are at least 88 bytes long.
fn frame_offsets(bytes: &[u8]) -> Vec<usize> {
    let offsets = (0..bytes.len().saturating_sub(88)).step_by(8);
    offsets
        .filter(|&offset| &bytes[offset + 4..offset + 8] == b"eFRM")
        .collect()
}

/// `recycle_with_stale_logbatch_at_tail`: a recycled segment is full of valid old frames, and one
/// may start exactly at the end of the log. Recovery must ignore it, whichever segment or earlier
/// run it comes from.
#[test]
fn valid_stale_frames_after_the_end_of_the_log_are_ignored() {
    let fs = MemoryFileSystem::new();
    let mut last = 0;
    for salt in 1..=2 {
        let (wal, _) = open(&fs, salt).unwrap();
        for index in last + 1..=last + 150 {
            let term = salt;
            let seq = wal.submit(entries(1, index..=index, term)).unwrap();
            step_until_durable(&wal, seq);
            wal.compact(1, index.saturating_sub(60));
        }
        last += 150; // The WAL is dropped without being closed.
    }
    let files = files(&fs);
    let newest = files.keys().rfind(|name| name.ends_with(".log")).unwrap();
    let record = entry(1, last, /* term */ 2, /* payload_bytes */ 100);
    let written = files[newest]
        .windows(record.len())
        .position(|window| window == record);
    let trailer = layout::FRAME_TRAILER_BYTES;
    let end = written.expect("the last record is in the newest file") + record.len() + trailer;
    let (all_records, expected) = {
        let (wal, groups) = open(&fs.clean_copy(), 3).unwrap();
        let first = groups[0].compacted_index + 1;
        (wal.read(1, first, last, usize::MAX).unwrap(), groups)
    };
    let mut tried = 0;
    for bytes in files.values() {
        for pair in frame_offsets(bytes).windows(2) {
            // Copies one existing frame to just after the end of the log.
            let old = &bytes[pair[0]..pair[1]];
            let corrupted = fs.clean_copy();
            let path = Path::new(DIR).join(newest);
            let file = corrupted.open(&path, OpenMode::Write).unwrap();
            file.write_at(end as u64, &[IoSlice::new(old)]).unwrap();
            let (wal, groups) = open(&corrupted, 3).unwrap();
            assert_eq!(groups, expected, "a frame of {} bytes", old.len());
            let first = groups[0].compacted_index + 1;
            assert_eq!(wal.read(1, first, last, usize::MAX).unwrap(), all_records);
            tried += 1;
        }
    }
    assert!(tried > 100, "{tried}");
}

/// `concurrent_write_empty_log_batch`: an empty batch is durable once all earlier submissions are,
/// and does not affect other batches.
#[test]
fn empty_batches_can_be_submitted_concurrently_with_others() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let empty_seq = wal.submit(Batch::default()).unwrap();
    assert!(
        empty_seq <= wal.durable_seq(),
        "an empty batch is durable immediately"
    );
    let threaded = WalOptions {
        threads: true,
        ..options(2)
    };
    drop(wal);
    let (wal, _) = open_with(&fs, threaded).unwrap();
    std::thread::scope(|scope| {
        for group in 1..=3 {
            let wal = &wal;
            scope.spawn(move || {
                for index in 1..=100 {
                    let seq = wal.submit(entries(group, index..=index, 1)).unwrap();
                    assert!(wal.submit(Batch::default()).unwrap() >= seq);
                }
            });
        }
    });
    wal.close().unwrap();
    drop(wal);
    let (_, groups) = open(&fs.crash(1), 3).unwrap();
    assert_eq!(
        groups
            .iter()
            .map(|group| group.last_index)
            .collect::<Vec<_>>(),
        [100; 3]
    );
}
