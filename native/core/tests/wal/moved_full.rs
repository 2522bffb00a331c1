//! On a full disk, the records of idle groups are rewritten so that old segments can be freed.

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;

use crate::support::driver::{Action, Driver, power_loss_at_every_operation};
use crate::support::logs::*;

fn one(wal: &Wal, group: u32, index: u64) -> u64 {
    wal.submit(entries(group, index..=index, 1)).unwrap()
}

fn is_waiting(wal: &Wal) -> bool {
    wal.status().disk_full && wal.status().queued_bytes > 0
}

#[test]
fn a_group_that_rests_keeps_no_disk_full() {
    for resting in [1, 5] {
        let fs = MemoryFileSystem::new();
        let (wal, _) = open(&fs, 1).unwrap();
        let ticket = wal.submit(entries(2, 1..=resting, 1)).unwrap();
        step_until_durable(&wal, ticket);
        settle(&wal);
        fs.set_capacity(Some(10 * SEGMENT_BYTES));
        let (mut index, mut last) = (0, 0);
        for _ in 0..5 {
            while !is_waiting(&wal) {
                index += 1;
                last = one(&wal, 1, index);
                settle(&wal);
            }
            wal.truncate(1, index - 1);
            settle(&wal);
            assert_eq!(wal.durable(), last);
        }
    }
}

/// A queued write replaces some of the records that would be rewritten, so it must be written
/// first.
#[test]
fn a_replacement_that_waits_keeps_no_disk_full() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(2, 1..=3, 1)).unwrap();
    settle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !is_waiting(&wal) {
        index += 1;
        one(&wal, 1, index);
        settle(&wal);
    }
    let last = wal.submit(entries(2, 2..=2, 2)).unwrap();
    wal.truncate(1, index - 1);
    settle(&wal);
    assert_eq!(wal.durable(), last);
}

/// Callers stop writing while the disk is reported as full, so no new write will trigger the
/// cleanup.
#[test]
fn space_returns_though_nothing_waits() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    one(&wal, 2, 1);
    settle(&wal);
    fs.set_capacity(Some(10 * SEGMENT_BYTES));
    let mut index = 0;
    while !wal.status().disk_full {
        index += 1;
        one(&wal, 1, index);
        settle(&wal);
    }
    assert_eq!(wal.status().queued_bytes, 0);
    assert!(!wal.step());
    wal.truncate(1, index);
    settle(&wal);
    assert!(!wal.status().disk_full);
    assert!(wal.status().segments <= 2, "{:?}", wal.status());
}

/// The oldest segment has too many live records to be freed. The attempt must not use the space
/// that is reserved for votes.
#[test]
fn what_moves_leaves_room_for_votes() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let ticket = wal.submit(entries(2, 1..=48, 1)).unwrap();
    step_until_durable(&wal, ticket);
    settle(&wal);
    for index in 1..=150 {
        let ticket = one(&wal, 1, index);
        step_until_durable(&wal, ticket);
    }
    settle(&wal);
    fs.set_capacity(Some(fs.used()));
    wal.truncate(1, 149);
    let mut index = 150;
    while !is_waiting(&wal) {
        index += 1;
        one(&wal, 1, index);
        settle(&wal);
    }
    for term in 2..=6 {
        let vote = wal.submit(hard_state(1, term, 1, 0)).unwrap();
        settle(&wal);
        assert!(wal.durable_votes() >= vote, "in term {term}");
    }
}

#[test]
fn a_crash_at_every_operation_of_a_full_disk() {
    let append = |group| Action::Append {
        group,
        count: 5,
        bytes: 100,
    };
    let run = |driver: &mut Driver| -> Result<usize, WalError> {
        driver.open()?;
        driver.act(&append(2))?;
        driver.act(&Action::Settle)?;
        driver.fs.set_capacity(Some(4 * SEGMENT_BYTES));
        let mut freed = 0;
        for _ in 0..3 {
            while !is_waiting(driver.wal.as_ref().unwrap()) {
                driver.act(&append(1))?;
                driver.act(&Action::Settle)?;
            }
            driver.act(&Action::Truncate { group: 1, back: 1 })?;
            driver.act(&Action::Settle)?;
            freed += usize::from(!is_waiting(driver.wal.as_ref().unwrap()));
        }
        Ok(freed)
    };
    let undisturbed = MemoryFileSystem::new();
    assert_eq!(run(&mut Driver::new(undisturbed.clone())), Ok(3));
    power_loss_at_every_operation(undisturbed.operations(), |driver, operation| {
        _ = run(driver);
        driver.restart(driver.fs.crash(operation)).unwrap();
        driver.fs.set_capacity(None);
        driver.act(&append(1)).unwrap();
        driver.act(&append(2)).unwrap();
        driver.act(&Action::Settle).unwrap();
        driver.act(&Action::PowerLoss { seed: operation }).unwrap();
    });
}
