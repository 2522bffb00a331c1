//! Removing a group's log and creating it again under the same id, with crashes and corruption.

use std::path::Path;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::driver::{Action, Driver, Random, power_loss_at_every_operation};
use crate::support::logs::*;
use crate::support::seeds;

fn script(seed: u64, length: usize) -> Vec<Action> {
    let mut random = Random(seed);
    (0..length).map(|_| random.action_or_end()).collect()
}

#[test]
fn a_crash_at_every_operation() {
    let actions = script(3, 160);
    let undisturbed = MemoryFileSystem::new();
    let mut driver = Driver::new(undisturbed.clone());
    driver.run(&actions);
    assert_eq!(driver.wal.as_ref().unwrap().failure(), None);
    let operations = undisturbed.operations();
    assert!(operations > 300, "{operations}");
    power_loss_at_every_operation(operations, |driver, operation| {
        driver.run(&actions);
        driver.restart(driver.fs.crash(operation)).unwrap();
        for action in script(operation, 8) {
            driver.act(&action).unwrap();
        }
        driver.act(&Action::PowerLoss { seed: operation }).unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        12 => any::<u64>().prop_map(|seed| Random(seed).action_or_base()),
        2 => (1u32..4).prop_map(|group| Action::Forget { group }),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(300))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn any_history_with_groups_that_go(actions in prop::collection::vec(any_action(), 1..60)) {
        let mut driver = Driver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.act(action).unwrap();
        }
        driver.act(&Action::Reopen).unwrap();
        driver.act(&Action::Kill).unwrap();
    }
}

fn small(salt: u64) -> WalOptions {
    WalOptions {
        segment_bytes: 4096,
        ..options(salt)
    }
}

#[test]
fn a_flipped_bit_in_every_byte_is_found_or_changes_nothing() {
    let fs = MemoryFileSystem::new();
    let mut model = Model::default();
    let (wal, _) = open_with(&fs, small(77)).unwrap();
    let submit = |model: &mut Model, batch: Batch| {
        model.apply(&batch);
        step_until_durable(&wal, wal.submit(batch).unwrap());
    };
    for index in 1..=12 {
        submit(&mut model, entries(1, index..=index, 1));
        submit(&mut model, entries(2, index..=index, 2));
    }
    submit(&mut model, hard_state(1, 5, 2, 4));
    step_until_durable(&wal, wal.forget(1).unwrap());
    model.groups.remove(&1);
    submit(&mut model, entries(2, 13..=15, 2));
    submit(&mut model, entries(1, 1..=2, 1));
    wal.close().unwrap();
    let (mut whole, mut refused) = (0, 0);
    for (name, bytes) in files(&fs).iter().filter(|(name, _)| name.ends_with(".log")) {
        for position in 0..bytes.len() {
            let damaged = fs.copy();
            damaged.rot(
                &Path::new(DIR).join(name),
                position as u64,
                1 << (position % 8),
            );
            match open_with(&damaged, small(78)) {
                Ok((wal, groups)) => {
                    model.matches(&wal, &groups).unwrap();
                    assert!(model.has_votes(&groups), "{name} {position}");
                    whole += 1;
                }
                Err(WalError::Damaged { .. }) => refused += 1,
                Err(error) => panic!("{name} {position}: {error}"),
            }
        }
    }
    assert!(refused > 2000 && whole > 100, "{refused} and {whole}");
}

/// A node runs for years while shards move, so removed groups must not accumulate.
#[test]
fn groups_that_have_gone_cost_nothing() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small(1)).unwrap();
    for group in 2..3000 {
        wal.submit(entries(group, 1..=3, 1)).unwrap();
        wal.submit(hard_state(group, 4, 1 << 50, 3)).unwrap();
        let refused = [wal.forget(group), wal.submit(entries(group, 4..=4, 5))];
        assert!(matches!(refused, [Ok(_), Err(WalError::Invalid { .. })]));
        settle(&wal);
    }
    wal.submit(entries(1, 1..=1, 1)).unwrap();
    settle(&wal);
    let status = wal.status();
    assert_eq!(
        (status.groups.len(), status.segments <= 3),
        (1, true),
        "{status:?}"
    );
    drop(wal);
    let (_, groups) = open_with(&fs, small(2)).unwrap();
    assert_eq!(groups.iter().map(|g| g.group).collect::<Vec<_>>(), [1]);
}
