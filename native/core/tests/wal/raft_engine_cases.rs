//! Tests the fault cases from TiKV's raft-engine that the other WAL tests do not cover: read
//! errors, errors during recovery, stale bytes at the end of the log, and empty batches.
//!
//! Here a frame is limited to about 1 KiB, and a segment to 8 KiB.

use eraft_core::sys::Fault;
use eraft_core::wal::layout::{FRAME_OVERHEAD_BYTES, FRAME_TRAILER_BYTES};
use eraft_core::wal::*;

use crate::support::wal_driver::{Action, WalDriver};
use crate::support::wals::*;

/// From raft-engine's `read_error`.
#[test]
fn a_failed_read_does_not_fail_the_wal() {
    let wal = TestWal::new();
    let log = entries(GROUP_1, 1..=60); // More than the WAL caches in memory.
    wal.submit_and_run_until_idle(log);
    let operations_per_read = wal.disk.count_operations(|| wal.assert_contains(log));
    assert!(operations_per_read > 1, "the read must go to the disk");

    for n in 1..=operations_per_read {
        wal.disk.fail_nth_next_operation(n, Fault::Error);
        let failed = wal.read_entries(GROUP_1, 1..=60);
        assert!(matches!(failed, Err(WalError::Io { .. })), "{failed:?}");
        assert_eq!(wal.failure(), None, "operation {n}");
        wal.assert_contains(log);
    }
    wal.write_durably(entry(GROUP_1, 61));
}

/// A `WalDriver` performs actions on a WAL, and checks after each restart that no durable write is
/// lost. This one's WAL lost power in the middle of an append, and has not been reopened.
fn driver_after_power_loss() -> WalDriver {
    let append = |group, count, payload_bytes| Action::Append {
        group,
        count,
        payload_bytes,
    };
    // An arbitrary workload that leaves replaced and compacted entries in several segments.
    let mut actions = Vec::new();
    for group in [GROUP_1, GROUP_2].repeat(15) {
        actions.extend([
            append(group, /* count */ 4, /* payload_bytes */ 120),
            Action::ReplaceSuffix {
                group: GROUP_1,
                removed_count: 3,
                appended_count: 2,
            },
            Action::Compact {
                group: GROUP_1,
                durable_entries_kept: 30,
            },
            Action::RunUntilIdle,
        ]);
    }
    let append_that_needs_two_frames =
        append(GROUP_1, /* count */ 6, /* payload_bytes */ 150);
    let write_one_frame = Action::RunSteps { count: 1 };
    actions.extend([append_that_needs_two_frames, write_one_frame]);
    let mut driver = WalDriver::after_performing(&actions);
    driver.kill();
    let seed = 5; // Selects the unsynced writes that survive.
    driver.disk = driver.disk.after_power_loss_with_seed(seed);
    driver
}

/// From raft-engine's `error_during_repair`.
#[test]
fn a_recovery_that_fails_at_any_operation_can_be_retried() {
    let fault_free = driver_after_power_loss().disk;
    let operations = fault_free.count_operations(|| {
        TestWal::open(&fault_free, default_options()).unwrap();
    });
    assert!(operations > 20, "the recovery is too short: {operations}");
    let mut failed_recoveries = 0;
    for operation in 1..=operations {
        // `Short` makes a write store only a part of its bytes, which is not an error.
        for fault in [Fault::Error, Fault::Full, Fault::Short] {
            let context = format!("{fault:?} at operation {operation}");
            let mut driver = driver_after_power_loss();

            // A retry can fail too, at the same point or earlier. Each of these three recoveries
            // starts from the files that the previous one left behind.
            let earlier_operation = 1 + operation / 2;
            for failing_operation in [operation, operation, earlier_operation] {
                driver
                    .disk
                    .fail_nth_next_operation(failing_operation, fault);
                // Recovery may succeed: it tolerates some faults, such as a short write.
                if let Err(error) = TestWal::open(&driver.disk, default_options()) {
                    assert!(matches!(error, WalError::Io { .. }), "{context}: {error}");
                    failed_recoveries += 1;
                }
            }

            // Without faults, recovery must succeed, and the recovered log must survive a power
            // loss.
            let seed = operation; // Selects the unsynced writes that survive.
            driver.restart_with_all_writes_synced().expect(&context);
            driver.restart_after_power_loss(seed).expect(&context);
            let new_write = Action::MultiGroupBatch { payload_bytes: 50 };
            driver.perform(&new_write).expect(&context);
        }
    }
    assert!(failed_recoveries > 0);
}

/// Finds the frames by their magic number. Omits the last one, because no later frame marks its
/// end.
fn frames_in(file: &[u8]) -> Vec<&[u8]> {
    const FRAME_ALIGNMENT: usize = 8;
    const FRAME_MAGIC: &[u8] = b"eFRM";
    const MAGIC_OFFSET: usize = 4;
    let starts: Vec<usize> = (0..file.len().saturating_sub(FRAME_OVERHEAD_BYTES))
        .step_by(FRAME_ALIGNMENT)
        .filter(|start| file[start + MAGIC_OFFSET..].starts_with(FRAME_MAGIC))
        .collect();
    starts
        .windows(2)
        .map(|pair| &file[pair[0]..pair[1]])
        .collect()
}

/// From raft-engine's `recycle_with_stale_logbatch_at_tail`. A reused segment file is full of valid
/// old frames, and one may start exactly at the end of the log.
#[test]
fn valid_stale_frames_after_the_end_of_the_log_are_ignored() {
    // Compaction frees old segment files for reuse.
    const ENTRIES_KEPT: u64 = 60;
    let append_and_compact = |wal: &TestWal, index: u64, term| {
        wal.write_durably(entry(GROUP_1, index).term(term));
        wal.compact_through(GROUP_1, index.saturating_sub(ENTRIES_KEPT));
    };
    let wal = TestWal::new();
    (1..=150).for_each(|index| append_and_compact(&wal, index, /* term */ 1));
    // A stale frame may have been written before or after the last restart.
    let wal = wal.kill_and_reopen();
    (151..=300).for_each(|index| append_and_compact(&wal, index, /* term */ 2));
    let disk = wal.kill_and_get_disk();
    let newest = newest_segment(&disk);
    let last_entry = entry(GROUP_1, 300).term(2).encode();
    let end_of_log = newest.offset_of(&last_entry) + last_entry.len() + FRAME_TRAILER_BYTES;
    let recover_state_and_entries = |disk| {
        let wal = TestWal::open(&disk, default_options()).unwrap();
        let first_index = wal.recovered(GROUP_1).compacted_index + 1;
        let entries = wal.read_entries(GROUP_1, first_index..=300).unwrap();
        (wal.recovered_groups, entries)
    };
    // Recovery changes the disk, so each recovery gets its own complete copy.
    let expected = recover_state_and_entries(disk.copy_with_all_writes_synced());

    // Simulates a stale frame by copying each existing frame, in turn, to the end of the log.
    let files = wal_files(&disk);
    let stale_frames: Vec<&[u8]> = files.values().flat_map(|file| frames_in(file)).collect();
    assert!(stale_frames.len() > 100, "{}", stale_frames.len());
    for stale_frame in stale_frames {
        let with_stale_frame = disk.copy_with_all_writes_synced();
        with_stale_frame.overwrite_at(&newest.path, end_of_log, stale_frame);
        assert_eq!(recover_state_and_entries(with_stale_frame), expected);
    }
}

#[test]
fn an_empty_batch_on_an_idle_wal_is_durable_immediately() {
    let wal = TestWal::new();
    let seq = wal.submit(Batch::default());
    assert!(wal.is_durable(seq));
}

/// From raft-engine's `concurrent_write_empty_log_batch`.
#[test]
fn empty_batches_can_be_submitted_concurrently_with_others() {
    let wal = &TestWal::with_options(options_with_threads());
    std::thread::scope(|scope| {
        for group in ALL_GROUPS {
            scope.spawn(move || {
                for index in 1..=100 {
                    let entry_seq = wal.submit(entry(group, index));
                    let empty_batch_seq = wal.submit(Batch::default());
                    // An empty batch gets the number of the latest submission by any thread.
                    assert!(empty_batch_seq >= entry_seq);
                }
            });
        }
    });
    wal.close().unwrap();

    let wal = wal.open_copy_after_power_loss();
    let last_indexes: Vec<u64> = wal
        .recovered_groups
        .iter()
        .map(|log| log.last_index)
        .collect();
    assert_eq!(last_indexes, [100, 100, 100]);
}
