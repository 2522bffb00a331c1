//! Crashes the WAL at every file system call and at random points. Everything that it reported as
//! durable must be recovered.

use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::WalError;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::*;
use crate::support::wals::*;

/// A *basic* action submits a write, compacts a log, or lets the WAL do its queued work. It never
/// restarts the WAL.
fn random_actions(mut prng: Prng, count: usize) -> Vec<Action> {
    (0..count).map(|_| prng.basic_action()).collect()
}

fn run_with_fault_at(actions: &[Action], operation: u64, fault: Fault) -> WalDriver {
    let mut driver = WalDriver::new(&MemoryFileSystem::new());
    driver.disk.fail_at(operation, fault);
    let _may_fail = driver.open_and_perform(actions);
    driver
}

#[test]
fn a_power_loss_at_any_operation_loses_nothing_acknowledged() {
    let actions = random_actions(Prng::from_seed(7), /* count */ 200);
    let fault_free = WalDriver::after_performing(&actions);
    let operations = fault_free.disk.operation_count();
    assert!(operations > 500, "the workload is too short");
    for group_log in fault_free.wal().logs().into_values() {
        assert!(
            group_log.first_index > 1,
            "the workload must compact {group_log:?}"
        );
    }

    for repetition in [0, 1] {
        // Runs the closure once per operation, on a new disk that loses power at that operation.
        with_power_loss_at_each_operation(operations, |driver, seed| {
            // An arbitrary formula that makes the two repetitions lose different writes.
            let seed = seed * 31 + repetition;
            let _interrupted = driver.open_and_perform(&actions);
            // Cuts the power again during recovery, and then lets the WAL recover completely.
            driver.restart_with_power_loss_during_recovery(seed);
            // The recovered WAL must accept new writes, and recover those too.
            driver
                .perform_all(&random_actions(Prng::from_seed(seed), /* count */ 8))
                .unwrap();
            driver.restart_after_power_loss(seed).unwrap();
        });
    }
}

fn assert_stopped(wal: &TestWal, failure: WalError) {
    let operations = wal.disk.count_operations(|| {
        // A failed WAL does no background work, and rejects further calls.
        wal.assert_idle();
        assert_eq!(
            wal.try_submit(entry(GROUP_1, /* index */ 1)),
            Err(failure.clone())
        );
        assert_eq!(wal.close(), Err(failure));
    });
    assert_eq!(operations, 0, "a failed WAL must not access the disk");
}

#[test]
fn an_io_error_at_any_operation_stops_the_wal_and_is_recoverable() {
    let actions = random_actions(Prng::from_seed(11), /* count */ 80);
    for operation in 1..=WalDriver::after_performing(&actions).disk.operation_count() {
        // `Short` makes a write store only a part of its bytes, which is not an error.
        for fault in [Fault::Error, Fault::Short] {
            let context = format!("{fault:?} at operation {operation}");
            let mut driver = run_with_fault_at(&actions, operation, fault);
            // There is no stopped WAL to check if opening it failed, or the fault was not fatal.
            if driver.is_open()
                && let Some(failure) = driver.wal().failure()
            {
                assert_ne!(fault, Fault::Short, "a short write must be continued");
                assert_stopped(driver.wal(), failure);
            }

            let seed = operation;
            // The first restart loses no write. The state that it recovers must survive the second.
            driver.restart_with_all_writes_synced().expect(&context);
            driver.restart_after_power_loss(seed).expect(&context);
            // The recovered WAL must accept a write. Any kind would do.
            let new_write = Action::MultiGroupBatch { payload_bytes: 10 };
            driver.perform(&new_write).expect(&context);
        }
    }
}

/// The bytes of a failed sync may never reach the disk, although they are still readable from the
/// page cache and a later sync succeeds.
#[test]
fn data_from_a_failed_sync_is_not_trusted_after_a_restart() {
    let actions = random_actions(Prng::from_seed(13), /* count */ 60);
    for operation in 1..=WalDriver::after_performing(&actions).disk.operation_count() {
        let context = format!("operation {operation}");
        let run_until_io_error = || run_with_fault_at(&actions, operation, Fault::Error);
        let seed = operation;

        // The power fails before the restart.
        let mut driver = run_until_io_error();
        driver.restart_after_power_loss(seed).expect(&context);

        // The power fails after the restart.
        let mut driver = run_until_io_error();
        driver.perform(&Action::KillAndReopen).expect(&context);
        driver.restart_after_power_loss(seed).expect(&context);

        // The power fails during the restart. To save time, the test tries only every fifth of the
        // restart's first 29 operations, from a varying start.
        let first_tried = 1 + operation % 5;
        for restart_operation in (first_tried..30).step_by(5) {
            let mut driver = run_until_io_error();
            driver.kill();
            driver
                .disk
                .fail_nth_next_operation(restart_operation, Fault::PowerLoss);
            let _interrupted = TestWal::open(&driver.disk, default_options());
            let seed = restart_operation;
            driver.restart_after_power_loss(seed).expect(&context);
        }
    }
}

fn any_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        8 => any::<u64>().prop_map(|seed| Prng::from_seed(seed).basic_action()),
        3 => any_restart(),
    ];
    prop::collection::vec(action, 1..60)
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 300))]

    #[test]
    fn random_actions_with_crashes_match_the_model(actions in any_actions()) {
        let mut driver = WalDriver::after_performing(&actions);
        // This restart makes the driver check the final state.
        driver.perform(&Action::CloseAndReopen).unwrap();
    }
}
