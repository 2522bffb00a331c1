//! All Raft groups of a node share the WAL's segment files, so a few live (not yet compacted)
//! entries of an idle group can keep an old segment from being freed. The WAL therefore *rewrites*
//! them: it copies them to the newest segment. This must also work on a full disk, so the WAL
//! reserves space for rewrites, and for votes.
//!
//! Batches are built by `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`. The WAL has no threads here: `step_until_durable` and `run_until_idle` do its work.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::wal_driver::{Action, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

const BUSY_GROUP: u32 = 1;
const IDLE_GROUP: u32 = 2;

fn new_wal(fs: &MemoryFileSystem) -> Wal {
    // The WAL stamps the salt on its writes, to tell them from those of an earlier open.
    let (wal, _recovered_groups) = open(fs, /* salt */ 1).unwrap();
    wal
}

/// Submits one entry of term 1, and returns the WAL sequence number of the write.
fn submit_entry(wal: &Wal, group: u32, index: u64) -> u64 {
    wal.submit(entries(group, index..=index, 1)).unwrap()
}

/// Returns true if a submitted entry is waiting for disk space.
fn is_blocked(wal: &Wal) -> bool {
    wal.status().disk_full && wal.status().queued_bytes > 0
}

#[test]
fn an_idle_group_does_not_keep_the_disk_full() {
    for idle_entries in [1, 5] {
        let fs = MemoryFileSystem::new();
        let wal = new_wal(&fs);
        let batch = entries(IDLE_GROUP, 1..=idle_entries, 1);
        let seq = wal.submit(batch).unwrap();
        step_until_durable(&wal, seq);
        run_until_idle(&wal);
        fs.set_capacity(Some(10 * SEGMENT_BYTES));
        let (mut index, mut last_seq) = (0, 0);
        // Each round fills the disk. Compacting the busy group must then unblock the last write.
        for _ in 0..5 {
            while !is_blocked(&wal) {
                index += 1;
                last_seq = submit_entry(&wal, BUSY_GROUP, index);
                run_until_idle(&wal);
            }
            // Discards the entries before the blocked one.
            wal.compact(BUSY_GROUP, index - 1);
            run_until_idle(&wal);
            assert_eq!(wal.durable_seq(), last_seq);
        }
    }
}

/// A queued write overwrites the end of the idle group's log, as a new leader would. The rewrite of
/// that log has to wait for this write, which is itself waiting for space. To avoid a deadlock, the
/// write may use the space that is reserved for rewrites.
#[test]
fn a_queued_suffix_replacement_does_not_keep_the_disk_full() {
    let fs = MemoryFileSystem::new();
    let wal = new_wal(&fs);
    wal.submit(entries(IDLE_GROUP, 1..=3, 1)).unwrap();
    run_until_idle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !is_blocked(&wal) {
        index += 1;
        submit_entry(&wal, BUSY_GROUP, index);
        run_until_idle(&wal);
    }
    let last_seq = wal.submit(entries(IDLE_GROUP, 2..=2, 2)).unwrap();
    wal.compact(BUSY_GROUP, index - 1);
    run_until_idle(&wal);
    assert_eq!(wal.durable_seq(), last_seq);
}

/// Callers stop writing while the disk is reported as full, so no new write will trigger the
/// cleanup.
#[test]
fn space_is_freed_even_if_no_write_is_queued() {
    let fs = MemoryFileSystem::new();
    let wal = new_wal(&fs);
    submit_entry(&wal, IDLE_GROUP, 1);
    run_until_idle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !wal.status().disk_full {
        index += 1;
        submit_entry(&wal, BUSY_GROUP, index);
        run_until_idle(&wal);
    }
    assert_eq!(wal.status().queued_bytes, 0);
    // `step` returns false if the WAL has no work to do.
    assert!(!wal.step());
    wal.compact(BUSY_GROUP, index);
    run_until_idle(&wal);
    assert!(!wal.status().disk_full);
    assert!(wal.status().segments <= 2, "{:?}", wal.status());
}

/// The idle group has so many live entries that the full disk has no space for their copies. An
/// attempt to rewrite them must not use the space that is reserved for votes.
#[test]
fn a_rewrite_does_not_use_the_space_reserved_for_votes() {
    let fs = MemoryFileSystem::new();
    let wal = new_wal(&fs);
    let seq = wal.submit(entries(IDLE_GROUP, 1..=48, 1)).unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    for index in 1..=150 {
        let seq = submit_entry(&wal, BUSY_GROUP, index);
        step_until_durable(&wal, seq);
    }
    run_until_idle(&wal);
    // The disk is now full. Only the space inside the existing segment files is left.
    fs.set_capacity(Some(fs.used_bytes()));
    wal.compact(BUSY_GROUP, 149);
    let mut index = 150;
    while !is_blocked(&wal) {
        index += 1;
        submit_entry(&wal, BUSY_GROUP, index);
        run_until_idle(&wal);
    }
    for term in 2..=6 {
        let vote_seq = wal.submit(hard_state(BUSY_GROUP, term, 1, 0)).unwrap();
        run_until_idle(&wal);
        // The vote is durable, although the entry that was submitted before it is blocked.
        assert!(wal.durable_votes_seq() >= vote_seq, "in term {term}");
    }
}

#[test]
fn rewrites_on_a_full_disk_survive_a_power_loss_at_any_operation() {
    // Appends 5 entries, each with a payload of 100 bytes.
    let append = |group| Action::Append {
        group,
        count: 5,
        bytes: 100,
    };
    // Fills the disk and compacts the log three times. Returns how often that unblocked the WAL.
    // The driver performs actions on a WAL, and checks it against a model after each restart.
    let run = |driver: &mut WalDriver| -> Result<usize, WalError> {
        driver.open()?;
        driver.perform(&append(IDLE_GROUP))?;
        driver.perform(&Action::RunUntilIdle)?;
        driver.fs.set_capacity(Some(4 * SEGMENT_BYTES));
        let mut unblocked_count = 0;
        for _ in 0..3 {
            while !is_blocked(driver.wal.as_ref().unwrap()) {
                driver.perform(&append(BUSY_GROUP))?;
                driver.perform(&Action::RunUntilIdle)?;
            }
            // Compacts the log, and keeps only its last durable entry.
            driver.perform(&Action::Compact {
                group: BUSY_GROUP,
                back: 1,
            })?;
            driver.perform(&Action::RunUntilIdle)?;
            unblocked_count += usize::from(!is_blocked(driver.wal.as_ref().unwrap()));
        }
        Ok(unblocked_count)
    };
    let fault_free = MemoryFileSystem::new();
    assert_eq!(run(&mut WalDriver::new(fault_free.clone())), Ok(3));
    // Runs the closure once per file system call, on a new disk that loses power at that call.
    power_loss_at_every_operation(fault_free.operation_count(), |driver, operation| {
        // The power fails at file system call number `operation`, so an error is expected.
        _ = run(driver);
        // `crash` returns the disk after the power loss. The seed picks the writes that survive.
        let seed = operation;
        driver.restart(driver.fs.crash(seed)).unwrap();
        driver.fs.set_capacity(None);
        driver.perform(&append(BUSY_GROUP)).unwrap();
        driver.perform(&append(IDLE_GROUP)).unwrap();
        driver.perform(&Action::RunUntilIdle).unwrap();
        driver.perform(&Action::PowerLoss { seed }).unwrap();
    });
}
