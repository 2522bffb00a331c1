//! When a Raft group installs a snapshot, the WAL *rebases* its log: the log then starts after the
//! last entry that the snapshot covers. Tests which entries are kept, also after crashes and
//! corruption.
//!
//! Entries have term 1 by default, and a segment holds fewer than 50 of them.

use eraft_core::sys::{Fault, MemoryFileSystem};
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::*;
use crate::support::wal_history::RecordingWal;
use crate::support::wals::*;

/// Queues a rebase onto the single entry `base`, and returns the write's sequence number.
fn rebase_onto(wal: &TestWal, base: Entries) -> Result<u64, WalError> {
    let no_configuration = None;
    wal.rebase(base.group, base.last_position(), no_configuration)
}

#[test]
fn a_rebase_keeps_its_order_among_queued_entries() {
    let wal = TestWal::new();
    let base = entry(GROUP_1, 9).term(3).last_position();
    let snapshot_conf = configuration(GROUP_1, b"conf").at_index(9);
    let later_entries = entries(GROUP_1, 10..=11).term(4);

    wal.submit(entries(GROUP_1, 1..=6));
    wal.submit(entries(GROUP_2, 1..=6));
    wal.submit(hard_state(GROUP_1).term(4).vote_for(3).commit(2));
    wal.rebase(GROUP_1, base, Some(&snapshot_conf)).unwrap();
    let discarded = wal.read_entries(GROUP_1, 6..=6);
    assert!(matches!(
        discarded,
        Err(WalError::Compacted {
            first_index: 10,
            ..
        })
    ));
    wal.submit(later_entries);
    // A snapshot covers only committed entries, so the WAL raises this commit index from 2 to 9.
    wal.submit(hard_state(GROUP_1).term(5).commit(2));
    wal.assert_contains(later_entries);
    wal.run_until_idle();

    let durable = wal.durable_group(GROUP_1).unwrap();
    assert_eq!((durable.first_index, durable.last_index), (10, 11));
    assert_eq!(durable.last_term, 4);
    for wal in [wal.open_copy_after_power_loss(), wal.kill_and_reopen()] {
        let log = wal.recovered(GROUP_1);
        assert_eq!(
            (log.compacted_index, log.compacted_term),
            (base.index, base.term)
        );
        // All remaining entries have term 4.
        assert_eq!(log.term_runs, [term(4).starting_at_index(10)]);
        assert_eq!(log.conf, Some(snapshot_conf.index_and_bytes()));
        wal.assert_recovered_hard_state(hard_state(GROUP_1).term(5).commit(base.index));
        wal.assert_contains(later_entries);
        wal.assert_contains(entries(GROUP_2, 1..=6));
    }
}

#[test]
fn a_rebase_keeps_the_suffix_only_if_the_log_contains_the_base() {
    let wal = TestWal::new();
    let log_entries = entries(GROUP_1, 1..=10).term(2);
    let log_conf = configuration(GROUP_1, b"from the log").at_index(8);
    let snapshot_conf =
        |base: Base| configuration(GROUP_1, b"from a snapshot").at_index(base.index);
    wal.submit(log_entries);
    wal.submit(log_conf.clone());

    let matching = entry(GROUP_1, 6).term(2).last_position();
    wal.rebase(GROUP_1, matching, Some(&snapshot_conf(matching)))
        .unwrap();
    wal.run_until_idle();

    let wal = wal.kill_and_reopen();
    let log = wal.recovered(GROUP_1);
    assert_eq!((log.compacted_index, log.last_index), (6, 10));
    assert_eq!(log.last_time, log_entries.last_position().time);
    // The configuration at index 8 is newer than the snapshot's.
    assert_eq!(log.conf, Some(log_conf.index_and_bytes()));
    assert_eq!(log.hard_state.commit, 6);

    // The log's entry 7 has term 2. The time and the revision are arbitrary.
    let conflicting = Base {
        index: 7,
        term: 3,
        time: 44,
        next_revision: 99,
    };
    wal.rebase(GROUP_1, conflicting, Some(&snapshot_conf(conflicting)))
        .unwrap();
    wal.run_until_idle();

    let wal = wal.kill_and_reopen();
    let log = wal.recovered(GROUP_1);
    assert_eq!((log.compacted_index, log.last_index), (7, 7));
    assert_eq!(log.compacted_term, 3);
    assert_eq!((log.last_time, log.next_revision), (44, 99));
    assert_eq!(log.conf, Some(snapshot_conf(conflicting).index_and_bytes()));
}

#[test]
fn an_invalid_rebase_is_rejected_without_effect() {
    let wal = TestWal::new();
    wal.submit(entries(GROUP_1, 1..=10).term(2));
    wal.submit_and_run_until_idle(hard_state(GROUP_1).term(2).commit(8));
    wal.compact_through(GROUP_1, 5);
    let assert_rejected = |case: &str, base| {
        let outcome = rebase_onto(&wal, base);
        assert!(
            matches!(outcome, Err(WalError::InvalidBatch { .. })),
            "{case}: {outcome:?}"
        );
    };

    assert_rejected("index 0", entry(GROUP_1, 0).term(0));
    assert_rejected("below the compacted index", entry(GROUP_1, 4).term(2));
    assert_rejected("conflict at the compacted index", entry(GROUP_1, 5).term(1));
    assert_rejected("conflict with a committed entry", entry(GROUP_1, 8).term(3));
    assert_eq!(wal.group(GROUP_1).unwrap().last_index, 10);

    // Entry 9 is in the log, with this term.
    let valid_base = entry(GROUP_1, 9).term(2);
    rebase_onto(&wal, valid_base).unwrap();
    rebase_onto(&wal, valid_base).expect("a rebase can be repeated");
    assert_rejected("below the previous base", entry(GROUP_1, 8).term(2));
    wal.run_until_idle();
    assert_eq!(wal.durable_group(GROUP_1).unwrap().first_index, 10);
}

#[test]
fn a_later_hard_state_cannot_lower_the_commit_index_below_the_base() {
    let wal = TestWal::new();
    wal.submit(entries(GROUP_1, 1..=6));
    rebase_onto(&wal, entry(GROUP_1, 9).term(3)).unwrap();
    wal.run_until_idle();

    let vote = hard_state(GROUP_1).term(5).vote_for(2);
    wal.submit_and_run_until_idle(vote.commit(4));

    wal.kill_and_reopen()
        .assert_recovered_hard_state(vote.commit(9));
}

#[test]
fn entries_discarded_by_a_rebase_use_no_space() {
    let wal = TestWal::new();
    wal.write_durably(entries(GROUP_1, 1..=400).term(1));
    assert!(wal.status().segments > 5, "{:?}", wal.status());

    let conflicting_base = entry(GROUP_1, 50).term(2);
    rebase_onto(&wal, conflicting_base).unwrap();
    wal.run_until_idle();
    wal.submit_and_run_until_idle(entries(GROUP_1, 51..=52).term(2));

    assert!(wal.status().segments <= 2, "{:?}", wal.status());
    let wal = wal.open_copy_after_power_loss();
    let log = wal.recovered(GROUP_1);
    assert_eq!((log.compacted_index, log.last_index), (50, 52));
}

/// Writes 150 entries. Then queues a compaction, several more segments of entries and a rebase,
/// without running the WAL in between. So the WAL deletes and creates segments while the rebase is
/// visible in memory but not yet on disk.
fn compact_then_append_then_rebase(disk: &MemoryFileSystem) -> Result<(), WalError> {
    let wal = TestWal::open(disk, default_options())?;
    let seq = wal.try_submit(entries(GROUP_1, 1..=150))?;
    while !wal.is_durable(seq) && wal.failure().is_none() {
        wal.step(); // Does one unit of work, such as one write and its sync.
    }
    wal.compact_through(GROUP_1, 140);
    wal.try_submit(entries(GROUP_1, 151..=300))?;
    rebase_onto(&wal, entry(GROUP_1, 400).term(2))?;
    wal.run_until_idle();
    wal.failure().map_or(Ok(()), Err)
}

#[test]
fn compaction_with_a_queued_rebase_survives_a_power_loss_at_any_disk_operation() {
    let fault_free = MemoryFileSystem::new();
    compact_then_append_then_rebase(&fault_free).unwrap();
    for operation in 1..=fault_free.operation_count() {
        let disk = MemoryFileSystem::new();
        disk.fail_at(operation, Fault::PowerLoss);
        compact_then_append_then_rebase(&disk).unwrap_err();

        // The fault only stopped the disk. This discards some unsynced writes, chosen by the seed.
        let disk = disk.after_power_loss_with_seed(operation);
        let wal = TestWal::open(&disk, default_options()).unwrap();
        // The WAL has recovered group 1, or no group if the power failed early.
        for log in &wal.recovered_groups {
            let is_rebased = log.compacted_index == 400;
            if is_rebased {
                assert_eq!((log.last_index, log.compacted_term), (400, 2));
            } else {
                assert!(
                    log.compacted_index <= 140 && log.last_index <= 300,
                    "{log:?}"
                );
            }
        }
    }
}

/// A `RecordingWal` remembers what was written. A flipped bit is *harmless* if opening the WAL
/// recovers all of that, and *detected* if opening fails with a corruption error.
#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let snapshot_conf = |group, index| Some(configuration(group, b"conf").at_index(index));
    let mut recorder = RecordingWal::new();
    for index in 1..=12 {
        recorder.write(entry(GROUP_1, index).term(1));
        recorder.write(entry(GROUP_2, index).term(2));
    }
    recorder.write(hard_state(GROUP_1).term(5).vote_for(2).commit(4));
    // Three rebases: inside a log, beyond the end of a log, and for a group without a log.
    recorder.rebase_onto(entry(GROUP_1, 8).term(1), snapshot_conf(GROUP_1, 8));
    recorder.write(entries(GROUP_1, 13..=14).term(5));
    recorder.rebase_onto(entry(GROUP_1, 20).term(5), snapshot_conf(GROUP_1, 20));
    recorder.rebase_onto(entry(GROUP_3, 7).term(4), snapshot_conf(GROUP_3, 7));
    recorder.write(entries(GROUP_1, 21..=23).term(5));
    recorder.write(entries(GROUP_2, 13..=15).term(2));
    recorder.wal.run_until_idle();

    let files_and_expected_state = recorder.close();
    let flips = files_and_expected_state.assert_each_bit_flip_is_detected_or_harmless();

    // The loose bounds only show that both detected and harmless flips occurred.
    assert!(flips.detected > 2000 && flips.harmless > 100, "{flips:?}");
}

/// Returns actions for a `WalDriver`, which checks the WAL against a model at each restart.
fn random_actions(mut prng: Prng, count: usize) -> Vec<Action> {
    (0..count)
        .map(|_| prng.action_including_snapshots())
        .collect()
}

#[test]
fn rebases_survive_a_power_loss_at_any_disk_operation() {
    let actions = random_actions(Prng::from_seed(5), /* count */ 160);
    let operations = WalDriver::after_performing(&actions).disk.operation_count();
    assert!(operations > 400, "too few disk operations to interrupt");

    // The disk stops working in the middle of `actions`. `seed` decides which unsynced writes
    // survive, and selects the actions after the restart.
    with_power_loss_at_each_operation(operations, |driver, seed| {
        let _interrupted = driver.open_and_perform(&actions);
        // Interrupts the first recovery with another power loss, and then recovers completely.
        driver.restart_with_power_loss_during_recovery(seed);
        driver
            .perform_all(&random_actions(Prng::from_seed(seed), /* count */ 8))
            .unwrap();
        driver.restart_after_power_loss(seed).unwrap();
    });
}

fn any_actions() -> impl Strategy<Value = Vec<Action>> {
    let action = prop_oneof![
        // Appends, votes, compactions and the like.
        8 => any::<u64>().prop_map(|seed| Prng::from_seed(seed).basic_action()),
        3 => any_snapshot_install(),
        3 => any_restart(),
    ];
    prop::collection::vec(action, 1..60)
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 300))]

    #[test]
    fn random_actions_with_rebases_match_the_model(actions in any_actions()) {
        let mut driver = WalDriver::after_performing(&actions);
        // Each reopening compares the recovered WAL with the driver's model.
        driver.perform(&Action::CloseAndReopen).unwrap();
        // Further recoveries give the same result.
        driver.perform(&Action::CloseAndReopen).unwrap();
        driver.perform(&Action::KillAndReopen).unwrap();
    }
}
