//! On a full disk the WAL does not fail: writes wait, reads continue, and writing resumes when
//! space is free. The WAL preallocates its segment files, so writes start to wait only when those
//! files are full.
//!
//! By default, an entry takes 160 bytes and a segment 8 KiB. The WAL is *idle* when a step can do
//! nothing, even if writes are waiting for space.

use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::*;

use crate::support::deferred_free_fs::DeferredFreeFs;
use crate::support::wal_driver::{Action, WalDriver};
use crate::support::wals::*;

const MIB: u64 = 1 << 20;

#[test]
fn writes_wait_until_space_returns() {
    let wal = TestWal::new();
    wal.run_until_idle(); // Preallocates the next segment.
    wal.disk.limit_free_bytes(0);

    let mut last_seq = 0;
    for index in 1..=200 {
        last_seq = wal.submit_and_run_until_idle(entry(GROUP_1, index));
    }

    assert!(wal.progress().disk_full && !wal.is_durable(last_seq));
    assert!(
        last_durable_index(&wal) > 30,
        "the first writes fit into preallocated segments"
    );
    assert_eq!(wal.failure(), None);
    wal.assert_idle();
    // The waiting entries are readable too, from the tail.
    wal.assert_contains(entries(GROUP_1, 1..=200));
    let (from, to) = (200, 200);
    let (_, last_index) = wal.tail_chunks(GROUP_1, from, to, NO_BYTE_LIMIT).unwrap();
    assert_eq!(last_index, 200);

    wal.disk.set_capacity(None);
    wal.run_until_durable(last_seq);

    assert!(!wal.progress().disk_full);
    let mut expected = WalModel::default();
    expected.apply(entries(GROUP_1, 1..=200));
    wal.open_copy_after_power_loss()
        .compare_recovered_state_with(&expected)
        .unwrap();
}

fn last_durable_index<Disk>(wal: &TestWal<Disk>) -> u64 {
    wal.durable_group(GROUP_1).unwrap().last_index
}

/// The WAL must write metadata before it deletes a segment, and reserves space for that. The test
/// uses tiny entries, so that they fill all space except this reserve.
#[test]
fn compaction_frees_space_on_a_full_disk() {
    let wal = TestWal::new();
    wal.run_until_idle(); // Preallocates the next segment.
    wal.disk.set_capacity(Some(5 * SEGMENT_BYTES));
    let mut last_index = 0;
    for _ in 0..20 {
        while !wal.has_write_waiting_for_space() {
            last_index += 1;
            wal.submit_and_run_until_idle(entry(GROUP_1, last_index).payload_bytes(8));
        }
        assert!(last_durable_index(&wal) < last_index);

        wal.compact_through(GROUP_1, last_durable_index(&wal));
        wal.run_until_idle();

        assert_eq!(last_durable_index(&wal), last_index);
    }
    let wal = wal.open_copy_after_power_loss();
    assert_eq!(wal.recovered(GROUP_1).last_index, last_index);
}

/// The WAL normally keeps a deleted segment open and shrinks it gradually, because freeing a large
/// file at once can stall the disk. On `DeferredFreeFs`, as on a real disk, such a file still takes
/// up space.
#[test]
fn deleted_segments_are_freed_immediately_when_the_disk_is_full() {
    const LARGE_SEGMENT_BYTES: u64 = 2 * MIB;
    const PAYLOAD_BYTES: u64 = 30_000;
    let too_little_for_a_segment = 4096;
    let capacity = 6 * LARGE_SEGMENT_BYTES + too_little_for_a_segment;
    let disk = DeferredFreeFs::new(capacity);
    let options = WalOptions {
        frame_bytes_max: 64 * 1024,
        ..options_with_segment_bytes(LARGE_SEGMENT_BYTES)
    };
    let wal = TestWal::open(&disk, options).unwrap();
    wal.run_until_idle();
    let mut index = 0;
    let mut submit_entries = |count: u64| {
        let seqs = (0..count).map(|_| {
            index += 1;
            wal.submit(entry(GROUP_1, index).payload_bytes(PAYLOAD_BYTES as usize))
        });
        seqs.max().unwrap()
    };
    while !wal.progress().disk_full {
        submit_entries(10);
        wal.run_until_idle();
    }
    wal.compact_through(GROUP_1, last_durable_index(&wal));
    // Stops when two segments are deleted, but not yet shrunk.
    while disk.removed_but_open_bytes() < 2 * LARGE_SEGMENT_BYTES {
        assert!(wal.step());
    }

    // The disk has room for six segments. These entries need more than four, so they fit only if
    // space from the two deleted segments is freed.
    let last_seq = submit_entries(4 * LARGE_SEGMENT_BYTES / PAYLOAD_BYTES + 1);
    wal.run_until_durable(last_seq);

    assert_eq!(disk.removed_but_open_bytes(), 0);
    assert!(!wal.progress().disk_full);
}

#[test]
fn a_wal_opens_on_a_full_disk() {
    let wal = TestWal::new();
    wal.submit_and_run_until_idle(entries(GROUP_1, 1..=30));
    wal.disk.limit_free_bytes(0);
    let reopen_and_read = |wal: TestWal| {
        let wal = wal.kill_and_reopen();
        assert_eq!(wal.recovered(GROUP_1).last_index, 30);
        wal.run_until_idle();
        wal.assert_contains(entries(GROUP_1, 1..=30));
        wal
    };

    // The WAL begins a new segment at each restart. The first time, it has a preallocated file.
    let mut wal = reopen_and_read(wal);
    // After later restarts it has no space for a segment, but still serves reads.
    for _ in 0..3 {
        wal = reopen_and_read(wal);
        assert!(wal.progress().disk_full);
    }

    let wal = wal.kill_and_reopen();
    let seq = wal.submit(entry(GROUP_1, 31));
    wal.assert_idle(); // The entry is waiting for space.
    wal.disk.set_capacity(None);
    wal.run_until_durable(seq);
    assert_eq!(
        wal.open_copy_after_power_loss()
            .recovered(GROUP_1)
            .last_index,
        31
    );
}

#[test]
fn a_log_compacted_as_fast_as_it_grows_needs_no_new_file() {
    let wal = TestWal::new();
    let entries_kept = 2 * SEGMENT_BYTES / ENTRY_BYTES as u64;
    let append_and_compact = |index: u64| {
        let seq = wal.submit_and_run_until_idle(entry(GROUP_1, index));
        assert!(wal.is_durable(seq) && !wal.progress().disk_full);
        wal.compact_through(GROUP_1, index.saturating_sub(entries_kept));
    };

    // Once the log has reached its steady size, the WAL reuses the files of compacted segments.
    (1..=500).for_each(append_and_compact);
    wal.disk.limit_free_bytes(0);
    (501..=2000).for_each(append_and_compact);
}

#[test]
fn closing_with_queued_writes_on_a_full_disk_returns_an_error() {
    let disk = MemoryFileSystem::new();
    for options in [default_options(), options_with_threads()] {
        let wal = TestWal::open(&disk, options).unwrap();
        disk.limit_free_bytes(0);
        // The second iteration continues the log that the first one left on the disk.
        let next = wal.group(GROUP_1).map_or(1, |log| log.last_index + 1);
        let more_than_is_preallocated = entries(GROUP_1, next..=next + 400);
        wal.submit(more_than_is_preallocated);

        assert!(wal.close().unwrap_err().is_resource_exhausted());
        disk.set_capacity(None);
    }
}

/// The WAL retries an operation (a file system call) that fails with ENOSPC, with two exceptions. A
/// failed sync is fatal, because it may have lost data. During `open`, the error goes to the
/// caller. At each restart, `WalDriver` checks that no write reported as durable was lost.
#[test]
fn enospc_at_any_operation_fails_the_wal_only_in_a_sync_or_at_startup() {
    let append = Action::Append {
        group: GROUP_1,
        count: 3,
        payload_bytes: 200,
    };
    let append_and_write = [append, Action::RunUntilIdle];
    let actions = vec![append_and_write; 40].concat();
    let mut was_ever_reported_full = false;
    for operation in 1..=WalDriver::after_performing(&actions).disk.operation_count() {
        let mut driver = WalDriver::new(&MemoryFileSystem::new());
        driver.disk.fail_at(operation, Fault::Full);

        let outcome = driver.open().and_then(|()| {
            actions.iter().try_for_each(|action| {
                driver.perform(action)?;
                was_ever_reported_full |= driver.wal().progress().disk_full;
                Ok(())
            })
        });

        if let Err(error) = outcome {
            let sync_failed =
                matches!(error, WalError::Io { operation: name, .. } if name == "sync");
            let at_startup = !driver.is_open() && error.is_resource_exhausted();
            assert!(sync_failed || at_startup, "operation {operation}: {error}");
        }
        let seed = operation; // Selects the unsynced writes that survive.
        driver.restart_after_power_loss(seed).unwrap();
    }
    assert!(was_ever_reported_full);
}

fn count_steps_until_idle(wal: &TestWal) -> usize {
    (0..).take_while(|_| wal.step()).count()
}

/// The WAL preallocates or frees only one 1 MiB chunk of a file per step, so that writes can run in
/// between.
#[test]
fn large_segments_are_preallocated_and_freed_in_chunks() {
    const CHUNKS_PER_SEGMENT: usize = 4;
    let wal = TestWal::with_options(WalOptions {
        frame_bytes_max: MIB as usize,
        ..options_with_segment_bytes(CHUNKS_PER_SEGMENT as u64 * MIB)
    });
    wal.run_until_idle();
    let large_entry = |index| entry(GROUP_1, index).payload_bytes(400_000);
    let file_count = || wal.disk.paths().len();

    let mut last_index = 0;
    let peak_file_count = file_count() + 5;
    while file_count() < peak_file_count {
        let files_before = file_count();
        last_index += 1;
        wal.write_durably(large_entry(last_index));
        // The entry is written, so the remaining steps preallocate the next file, if one is needed.
        let steps = count_steps_until_idle(&wal);
        let created_files = file_count() - files_before;
        assert!(steps >= created_files * CHUNKS_PER_SEGMENT, "{steps}");
    }

    wal.compact_through(GROUP_1, last_index - 1);
    let steps = count_steps_until_idle(&wal);
    let removed_files = peak_file_count - file_count();
    // Fewer than five files go away: the WAL keeps the segments that it still uses, and some
    // compacted ones for reuse.
    assert!(removed_files >= 2, "{removed_files}");
    assert!(steps >= removed_files * CHUNKS_PER_SEGMENT, "{steps}");
    wal.open_copy_after_power_loss()
        .assert_contains(large_entry(last_index));
}
