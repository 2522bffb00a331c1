//! Crashes the WAL at every file system operation and at random points. Everything acknowledged
//! must be recovered.

use eraft_core::sys::{Fault, MemoryFileSystem};
use proptest::prelude::*;

use crate::support::driver::{Action, Driver, Random, power_loss_at_every_operation};
use crate::support::logs;
use crate::support::seeds;

/// Returns actions for three groups that cover rotation, truncation, segment recycling, votes,
/// commits, configurations and replaced suffixes.
fn script(seed: u64, length: usize) -> Vec<Action> {
    let mut random = Random(seed);
    (0..length).map(|_| random.action()).collect()
}

#[test]
fn a_crash_at_every_operation() {
    let actions = script(7, 200);
    let undisturbed = MemoryFileSystem::new();
    let mut driver = Driver::new(undisturbed.clone());
    driver.run(&actions);
    let operations = undisturbed.operations();
    let status = driver.wal.as_ref().unwrap().status();
    assert!(
        operations > 500 && status.groups.iter().all(|group| group.first_index > 1),
        "{status:?}"
    );
    for seed in 0..2 {
        power_loss_at_every_operation(operations, |driver, operation| {
            let seed = operation * 31 + seed;
            driver.run(&actions);
            driver.crash_while_recovering(seed);
            for action in script(seed, 8) {
                driver.act(&action).expect("the disk works again");
            }
            driver.act(&Action::PowerLoss { seed }).unwrap();
        });
    }
}

#[test]
fn a_failure_at_every_operation_is_latched_and_survived() {
    let actions = script(11, 80);
    let undisturbed = MemoryFileSystem::new();
    Driver::new(undisturbed.clone()).run(&actions);
    for operation in 1..=undisturbed.operations() {
        for fault in [Fault::Error, Fault::Short] {
            let fs = MemoryFileSystem::new();
            fs.fail_at(operation, fault);
            let mut driver = Driver::new(fs.clone());
            driver.run(&actions);
            if let Some(wal) = &driver.wal
                && let Some(failure) = wal.failure()
            {
                assert_eq!(fault, Fault::Error, "a short write is continued, not reported as a failure");
                let written = fs.operations();
                assert!(!wal.step(), "a failed WAL does not retry");
                assert_eq!(wal.submit(logs::entries(1, 1..=1, 1)), Err(failure.clone()));
                assert_eq!(wal.close(), Err(failure));
                assert_eq!(
                    fs.operations(),
                    written,
                    "nothing is written after a failure"
                );
            }
            // Restarts the process, and then cuts the power.
            driver
                .restart(fs.copy())
                .unwrap_or_else(|error| panic!("{operation}: {error}"));
            driver.act(&Action::PowerLoss { seed: operation }).unwrap();
            driver.act(&Action::Mixed { bytes: 10 }).unwrap();
        }
    }
}

/// After a failed sync, the bytes are still readable from the page cache and a later sync succeeds,
/// but they may not be on disk.
#[test]
fn a_failed_sync_is_not_believed_after_a_restart() {
    let actions = script(13, 60);
    let undisturbed = MemoryFileSystem::new();
    Driver::new(undisturbed.clone()).run(&actions);
    for operation in 1..=undisturbed.operations() {
        let failed = || {
            let fs = MemoryFileSystem::new();
            fs.fail_at(operation, Fault::Error);
            let mut driver = Driver::new(fs.clone());
            driver.run(&actions);
            (driver, fs)
        };
        let explain = |error| panic!("operation {operation}: {error}");
        // Cuts the power in three ways: immediately, after a process restart, and during that
        // restart.
        let (mut driver, fs) = failed();
        driver.restart(fs.crash(operation)).unwrap_or_else(explain);
        let (mut driver, fs) = failed();
        driver.restart(fs.clone()).unwrap_or_else(explain);
        driver.restart(fs.crash(operation)).unwrap_or_else(explain);
        for during in (1 + operation % 5..30).step_by(5) {
            let (mut driver, fs) = failed();
            driver.wal = None;
            fs.fail_at(fs.operations() + during, Fault::PowerLoss);
            let _ = logs::open(&fs, 1 << 40);
            driver.restart(fs.crash(during)).unwrap_or_else(explain);
        }
    }
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        8 => any::<u64>().prop_map(|seed| Random(seed).action()),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(300))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn any_history_with_kills(actions in prop::collection::vec(any_action(), 1..60)) {
        let mut driver = Driver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.act(action).unwrap();
        }
        driver.act(&Action::Reopen).unwrap();
    }
}
