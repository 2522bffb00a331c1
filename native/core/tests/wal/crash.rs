//! Crashes the WAL at every file system operation and at random points. Everything acknowledged
//! must be recovered.
//!
//! An *action* is a step of the test, such as an append. An *operation* is a numbered call to the
//! file system. `WalDriver` performs actions, and checks the recovered state whenever it opens the
//! WAL. `fs.crash(seed)` returns the disk as a power loss would leave it.

use eraft_core::sys::{Fault, MemoryFileSystem};
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::{Action, Prng, WalDriver, power_loss_at_every_operation};
use crate::support::wals;

/// Returns actions for three groups that cover rotation, truncation, segment recycling, votes,
/// commits, configurations and replaced suffixes.
fn random_actions(seed: u64, length: usize) -> Vec<Action> {
    let mut prng = Prng(seed);
    (0..length).map(|_| prng.action()).collect()
}

#[test]
fn a_power_loss_at_any_operation_loses_nothing_acknowledged() {
    let actions = random_actions(/* seed */ 7, /* action count */ 200);
    let fault_free = MemoryFileSystem::new();
    let mut driver = WalDriver::new(fault_free.clone());
    driver.run(&actions);
    let operations = fault_free.operation_count();
    // Check that the workload is long enough, and has compacted the log of every group.
    let status = driver.wal.as_ref().unwrap().status();
    assert!(
        operations > 500 && status.groups.iter().all(|group| group.first_index > 1),
        "{status:?}"
    );
    // Two passes, in which different unsynced writes survive each power loss.
    for pass in 0..2 {
        power_loss_at_every_operation(operations, |driver, operation| {
            let seed = operation * 31 + pass;
            driver.run(&actions);
            // Cuts the power, cuts it again during recovery, and then recovers.
            driver.crash_while_recovering(seed);
            for action in random_actions(seed, 8) {
                driver.perform(&action).expect("the disk works again");
            }
            driver.perform(&Action::PowerLoss { seed }).unwrap();
        });
    }
}

#[test]
fn an_io_error_at_any_operation_stops_the_wal_and_is_recoverable() {
    let actions = random_actions(/* seed */ 11, 80);
    let fault_free = MemoryFileSystem::new();
    WalDriver::new(fault_free.clone()).run(&actions);
    for operation in 1..=fault_free.operation_count() {
        // An I/O error, and a write that accepts only some of its bytes.
        for fault in [Fault::Error, Fault::Short] {
            let fs = MemoryFileSystem::new();
            fs.fail_at(operation, fault);
            let mut driver = WalDriver::new(fs.clone());
            driver.run(&actions);
            if let Some(wal) = &driver.wal
                && let Some(failure) = wal.failure()
            {
                assert_eq!(
                    fault,
                    Fault::Error,
                    "a short write is continued, not reported as a failure"
                );
                let operations_before = fs.operation_count();
                assert!(!wal.step(), "a failed WAL does not retry");
                let batch = wals::entries(/* group */ 1, 1..=1, /* term */ 1);
                assert_eq!(wal.submit(batch), Err(failure.clone()));
                assert_eq!(wal.close(), Err(failure));
                assert_eq!(
                    fs.operation_count(),
                    operations_before,
                    "nothing is written after a failure"
                );
            }
            // Restart the process, cut the power, and check that the WAL still accepts writes.
            // The restart uses a copy of the disk on which all unsynced writes are durable.
            driver
                .restart(fs.clean_copy())
                .unwrap_or_else(|error| panic!("{operation}: {error}"));
            driver
                .perform(&Action::PowerLoss { seed: operation })
                .unwrap();
            // Submits records, hard states and a configuration in one batch.
            driver.perform(&Action::Mixed { bytes: 10 }).unwrap();
        }
    }
}

/// The bytes of a failed sync may never reach the disk, although they are still readable from the
/// page cache and a later sync succeeds.
#[test]
fn data_from_a_failed_sync_is_not_trusted_after_a_restart() {
    let actions = random_actions(/* seed */ 13, 60);
    let fault_free = MemoryFileSystem::new();
    WalDriver::new(fault_free.clone()).run(&actions);
    for operation in 1..=fault_free.operation_count() {
        let run_until_failure = || {
            let fs = MemoryFileSystem::new();
            fs.fail_at(operation, Fault::Error);
            let mut driver = WalDriver::new(fs.clone());
            driver.run(&actions);
            (driver, fs)
        };
        let fail_test = |error| panic!("operation {operation}: {error}");
        // Cuts the power in three ways: immediately, after a process restart, and during that
        // restart.
        let (mut driver, fs) = run_until_failure();
        driver
            .restart(fs.crash(operation))
            .unwrap_or_else(fail_test);
        let (mut driver, fs) = run_until_failure();
        driver.restart(fs.clone()).unwrap_or_else(fail_test);
        driver
            .restart(fs.crash(operation))
            .unwrap_or_else(fail_test);
        // To save time, try only every fifth of the restart's first 30 operations.
        for restart_operation in (1 + operation % 5..30).step_by(5) {
            let (mut driver, fs) = run_until_failure();
            // Drops the WAL without closing it, as if the process was killed.
            driver.wal = None;
            fs.fail_at(fs.operation_count() + restart_operation, Fault::PowerLoss);
            // This open is the restart that the power loss interrupts, so it may fail. Each open
            // marks its writes with a unique salt, and `1 << 40` differs from the driver's salts.
            let _ = wals::open(&fs, /* salt */ 1 << 40);
            driver
                .restart(fs.crash(restart_operation))
                .unwrap_or_else(fail_test);
        }
    }
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => any::<u64>().prop_map(|seed| Prng(seed).action()),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        // Restarts without closing the WAL. Unsynced writes stay in the page cache.
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(300))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn random_actions_with_crashes_match_the_model(actions in prop::collection::vec(any_action(), 1..60)) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.perform(action).unwrap();
        }
        driver.perform(&Action::Reopen).unwrap();
    }
}
