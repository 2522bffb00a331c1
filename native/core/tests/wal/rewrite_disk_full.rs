//! Rewrites must also work on a full disk, so the WAL reserves space for them, and separately for
//! votes. In these tests, an entry takes 160 bytes, and a segment 8 KiB.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::WalError;

use crate::support::wal_driver::*;
use crate::support::wals::*;

const BUSY_GROUP: u32 = 1;
/// Writes its entries at the start of a test, and never compacts them.
const IDLE_GROUP: u32 = 2;

fn wal_on_small_disk(idle_group_entries: Entries) -> TestWal {
    let wal = TestWal::new();
    wal.submit_and_run_until_idle(idle_group_entries);
    wal.disk.set_capacity(Some(10 * SEGMENT_BYTES));
    wal
}

struct Appended {
    index: u64,
    /// The sequence number by which the WAL reports the write as durable.
    seq: u64,
}

/// Appends to the busy group until `is_done`, and returns the last entry.
fn append_until(wal: &TestWal, is_done: impl Fn(&TestWal) -> bool) -> Appended {
    loop {
        let index = wal.group(BUSY_GROUP).map_or(1, |log| log.last_index + 1);
        let seq = wal.submit_and_run_until_idle(entry(BUSY_GROUP, index));
        if is_done(wal) {
            return Appended { index, seq };
        }
    }
}

#[test]
fn an_idle_group_does_not_keep_the_disk_full() {
    for idle_group_entries in [entry(IDLE_GROUP, 1), entries(IDLE_GROUP, 1..=5)] {
        let wal = wal_on_small_disk(idle_group_entries);
        // Freeing space must work repeatedly, not only the first time that the disk fills up.
        for _ in 0..5 {
            let waiting = append_until(&wal, TestWal::has_write_waiting_for_space);

            wal.compact_through(BUSY_GROUP, waiting.index - 1);
            wal.run_until_idle();

            assert!(wal.is_durable(waiting.seq));
        }
    }
}

/// A new leader's entry replaces the end of the idle group's log. While that entry is queued, the
/// WAL cannot rewrite this log, and so cannot free space. If the entry waited for space, that would
/// be a deadlock. The WAL therefore lets it use the space that is reserved for rewrites.
#[test]
fn a_queued_suffix_replacement_does_not_keep_the_disk_full() {
    let wal = wal_on_small_disk(entries(IDLE_GROUP, 1..=3).term(1));
    let waiting = append_until(&wal, TestWal::has_write_waiting_for_space);
    let replacement_seq = wal.submit(entry(IDLE_GROUP, 2).term(2));

    wal.compact_through(BUSY_GROUP, waiting.index - 1);
    wal.run_until_idle();

    assert!(wal.is_durable(replacement_seq));
}

/// Callers stop writing while the disk is reported as full, so the WAL must rewrite and delete
/// segments without being prompted by a write.
#[test]
fn space_is_freed_even_if_no_write_is_queued() {
    let wal = wal_on_small_disk(entry(IDLE_GROUP, 1));
    let last = append_until(&wal, |wal| wal.progress().disk_full);
    // The WAL reports a full disk as soon as it cannot preallocate the next segment, before any
    // write has to wait.
    assert_eq!(wal.progress().queued_bytes, 0);
    wal.assert_idle(); // No rewrite or deletion is pending either.

    wal.compact_through(BUSY_GROUP, last.index);
    wal.run_until_idle();

    assert!(!wal.progress().disk_full);
    // The full disk held up to ten segments. Most of them must be gone.
    assert!(wal.status().segments <= 2, "{:?}", wal.status());
}

#[test]
fn a_rewrite_does_not_use_the_space_reserved_for_votes() {
    let wal = TestWal::new();
    // These entries fill most of a segment, so their rewrite could use up all remaining space.
    let idle_group_entries = entries(IDLE_GROUP, 1..=48);
    wal.submit_and_run_until_idle(idle_group_entries);
    for index in 1..=150 {
        wal.write_durably(entry(BUSY_GROUP, index));
    }
    wal.run_until_idle(); // Finishes any preallocation while there is still space.
    wal.disk.limit_free_bytes(0);
    // Most of the WAL is now obsolete, which makes the idle group's entries due for a rewrite.
    wal.compact_through(BUSY_GROUP, 149);
    append_until(&wal, TestWal::has_write_waiting_for_space);

    for term in 2..=6 {
        let seq = wal.submit_and_run_until_idle(hard_state(BUSY_GROUP).term(term).vote_for(1));
        // The vote overtakes the entry that waits for space. `is_durable` would require both.
        assert!(wal.is_vote_durable(seq), "term {term}");
    }
}

/// An `Action` is a step for a `WalDriver`, which performs it on a WAL and on a reference model. At
/// each restart, the driver checks the recovered WAL against the model.
fn append_five_entries(group: u32) -> Action {
    Action::Append {
        group,
        count: 5,
        payload_bytes: 100,
    }
}

fn fill_and_compact_three_times(driver: &mut WalDriver) -> Result<(), WalError> {
    driver.open_and_perform(&[append_five_entries(IDLE_GROUP), Action::RunUntilIdle])?;
    driver.disk.set_capacity(Some(4 * SEGMENT_BYTES));
    for _ in 0..3 {
        while !driver.wal().has_write_waiting_for_space() {
            driver.perform_all(&[append_five_entries(BUSY_GROUP), Action::RunUntilIdle])?;
        }
        let compact = Action::Compact {
            group: BUSY_GROUP,
            durable_entries_kept: 1,
        };
        driver.perform_all(&[compact, Action::RunUntilIdle])?;
        assert!(!driver.wal().has_write_waiting_for_space());
    }
    Ok(())
}

#[test]
fn rewrites_on_a_full_disk_survive_a_power_loss_at_any_disk_operation() {
    let fault_free = MemoryFileSystem::new();
    fill_and_compact_three_times(&mut WalDriver::new(&fault_free)).unwrap();

    // The disk stops working in the middle of the workload. `seed` decides which unsynced writes
    // survive the restart.
    with_power_loss_at_each_operation(fault_free.operation_count(), |driver, seed| {
        let _interrupted = fill_and_compact_three_times(driver);
        driver.restart_after_power_loss(seed).unwrap();
        // The recovered WAL must accept new writes, and keep them through another power loss.
        driver.disk.set_capacity(None);
        let more_writes = [
            append_five_entries(BUSY_GROUP),
            append_five_entries(IDLE_GROUP),
            Action::RunUntilIdle,
        ];
        driver.perform_all(&more_writes).unwrap();
        driver.restart_after_power_loss(seed).unwrap();
    });
}
