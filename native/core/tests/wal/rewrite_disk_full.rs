//! On a full disk, the WAL *rewrites* the live records of idle Raft groups: it copies them to the
//! newest segment, so that old segments can be freed. In these tests, group 1 is busy and group 2
//! is idle. They submit `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::wal_driver::{Action, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

/// Submits one entry of term 1, and returns the WAL sequence number of the write.
fn submit_entry(wal: &Wal, group: u32, index: u64) -> u64 {
    wal.submit(entries(group, index..=index, 1)).unwrap()
}

fn is_blocked(wal: &Wal) -> bool {
    wal.status().disk_full && wal.status().queued_bytes > 0
}

#[test]
fn an_idle_group_does_not_keep_the_disk_full() {
    for idle_entries in [1, 5] {
        let fs = MemoryFileSystem::new();
        let (wal, _) = open(&fs, 1).unwrap();
        let seq = wal.submit(entries(2, 1..=idle_entries, 1)).unwrap();
        step_until_durable(&wal, seq);
        run_until_idle(&wal);
        fs.set_capacity(Some(10 * SEGMENT_BYTES));
        let (mut index, mut last_seq) = (0, 0);
        for _ in 0..5 {
            while !is_blocked(&wal) {
                index += 1;
                last_seq = submit_entry(&wal, 1, index);
                run_until_idle(&wal);
            }
            wal.compact(1, index - 1);
            run_until_idle(&wal);
            assert_eq!(wal.durable_seq(), last_seq);
        }
    }
}

/// A queued write replaces the end of the idle group's log. The WAL cannot copy that log forward
/// until this write is durable, so the write may use the space that is reserved for rewrites.
#[test]
fn a_queued_suffix_replacement_does_not_keep_the_disk_full() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(2, 1..=3, 1)).unwrap();
    run_until_idle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !is_blocked(&wal) {
        index += 1;
        submit_entry(&wal, 1, index);
        run_until_idle(&wal);
    }
    let last_seq = wal.submit(entries(2, 2..=2, 2)).unwrap();
    wal.compact(1, index - 1);
    run_until_idle(&wal);
    assert_eq!(wal.durable_seq(), last_seq);
}

/// Callers stop writing while the disk is reported as full, so no new write will trigger the
/// cleanup.
#[test]
fn space_is_freed_even_if_no_write_is_queued() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    submit_entry(&wal, 2, 1);
    run_until_idle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !wal.status().disk_full {
        index += 1;
        submit_entry(&wal, 1, index);
        run_until_idle(&wal);
    }
    assert_eq!(wal.status().queued_bytes, 0);
    // The WAL has no work left.
    assert!(!wal.step());
    wal.compact(1, index);
    run_until_idle(&wal);
    assert!(!wal.status().disk_full);
    assert!(wal.status().segments <= 2, "{:?}", wal.status());
}

/// The oldest segment has too many live records to be freed. Trying to rewrite them must not use
/// the space that is reserved for votes.
#[test]
fn a_rewrite_does_not_use_the_space_reserved_for_votes() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let seq = wal.submit(entries(2, 1..=48, 1)).unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    for index in 1..=150 {
        let seq = submit_entry(&wal, 1, index);
        step_until_durable(&wal, seq);
    }
    run_until_idle(&wal);
    fs.set_capacity(Some(fs.used_bytes()));
    wal.compact(1, 149);
    let mut index = 150;
    while !is_blocked(&wal) {
        index += 1;
        submit_entry(&wal, 1, index);
        run_until_idle(&wal);
    }
    for term in 2..=6 {
        let vote = wal.submit(hard_state(1, term, 1, 0)).unwrap();
        run_until_idle(&wal);
        assert!(wal.durable_votes_seq() >= vote, "in term {term}");
    }
}

#[test]
fn rewrites_on_a_full_disk_survive_a_power_loss_at_any_operation() {
    let append = |group| Action::Append {
        group,
        count: 5,
        bytes: 100,
    };
    // Fills the disk and compacts the log three times. Returns how often that unblocked the WAL.
    let run = |driver: &mut WalDriver| -> Result<usize, WalError> {
        driver.open()?;
        driver.perform(&append(2))?;
        driver.perform(&Action::RunUntilIdle)?;
        driver.fs.set_capacity(Some(4 * SEGMENT_BYTES));
        let mut unblocked_count = 0;
        for _ in 0..3 {
            while !is_blocked(driver.wal.as_ref().unwrap()) {
                driver.perform(&append(1))?;
                driver.perform(&Action::RunUntilIdle)?;
            }
            // Compacts group 1's log up to one entry before its last durable one.
            driver.perform(&Action::Compact { group: 1, back: 1 })?;
            driver.perform(&Action::RunUntilIdle)?;
            unblocked_count += usize::from(!is_blocked(driver.wal.as_ref().unwrap()));
        }
        Ok(unblocked_count)
    };
    let fault_free = MemoryFileSystem::new();
    assert_eq!(run(&mut WalDriver::new(fault_free.clone())), Ok(3));
    power_loss_at_every_operation(fault_free.operation_count(), |driver, operation| {
        _ = run(driver);
        driver.restart(driver.fs.crash(operation)).unwrap();
        driver.fs.set_capacity(None);
        driver.perform(&append(1)).unwrap();
        driver.perform(&append(2)).unwrap();
        driver.perform(&Action::RunUntilIdle).unwrap();
        driver
            .perform(&Action::PowerLoss { seed: operation })
            .unwrap();
    });
}
