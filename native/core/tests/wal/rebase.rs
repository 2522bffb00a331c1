//! Rebasing a group's log onto a snapshot: which entries are kept, also after crashes and
//! corruption. A rebase makes the log start after the *base*, the last entry that the snapshot
//! covers.
//!
//! Besides its index and term, a base has a timestamp (`time`), the next key-value revision, and a
//! Raft configuration (`conf`) with its log index.

use std::io::IoSlice;
use std::path::Path;

use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem, OpenMode};
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_driver::{Action, Prng, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

/// Returns actions for a `WalDriver`, which performs them on a WAL and checks it against a model.
fn random_actions(seed: u64, length: usize) -> Vec<Action> {
    let mut prng = Prng(seed);
    (0..length).map(|_| prng.action_or_rebase()).collect()
}

fn state_of(states: &[GroupState], group: u32) -> &GroupState {
    let found = states.iter().find(|state| state.group == group);
    found.expect("the group was recovered")
}

#[test]
fn rebases_survive_a_power_loss_at_any_operation() {
    let actions = random_actions(/* seed */ 5, /* action count */ 160);
    let fault_free = MemoryFileSystem::new();
    WalDriver::new(fault_free.clone()).run(&actions);
    let operations = fault_free.operation_count();
    assert!(operations > 400, "{operations}");
    power_loss_at_every_operation(operations, |driver, operation| {
        driver.run(&actions);
        // Cuts the power, cuts it again during recovery, and then recovers. `operation` is reused
        // as a random seed.
        driver.crash_while_recovering(operation);
        for action in random_actions(operation, 8) {
            driver.perform(&action).unwrap();
        }
        driver
            .perform(&Action::PowerLoss { seed: operation })
            .unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    // `offset` places the base relative to the last index. With `keep`, the base matches the log's
    // entry there, if there is one.
    let rebase = (1u32..4, -20i64..20, any::<bool>());
    prop_oneof![
        8 => any::<u64>().prop_map(|seed| Prng(seed).action()),
        3 => rebase.prop_map(|(group, offset, keep)| Action::Rebase { group, offset, keep }),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        // `Kill` is a process crash without power loss, and `Reopen` follows a clean close.
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(300))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn random_actions_with_rebases_match_the_model(actions in prop::collection::vec(any_action(), 1..60)) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.perform(action).unwrap();
        }
        driver.perform(&Action::Reopen).unwrap();
        // A second recovery gives the same result.
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }
}

/// Returns the disk and the expected contents of a WAL with three groups. Group 1 is rebased twice,
/// the first time keeping the entries after the base. The WAL was closed cleanly, which marks all
/// its data as synced, so damage at its end is not taken for a torn write.
fn small_log() -> (MemoryFileSystem, Model) {
    let fs = MemoryFileSystem::new();
    let mut model = Model::default();
    let options = WalOptions {
        segment_bytes: 4096,
        ..options(/* salt */ 77)
    };
    // Each open takes a new salt, which tells its writes from stale ones in a reused file.
    let (wal, _) = open_with(&fs, options).unwrap();
    let submit = |model: &mut Model, batch: Batch| {
        model.apply(&batch);
        let seq = wal.submit(batch).unwrap();
        step_until_durable(&wal, seq);
    };
    let rebase = |model: &mut Model, group: u32, index: u64, term: u64| {
        // The values that `entries` would give an entry with this index and term.
        let (time, next_revision) = (term * 1000 + index, index * 2 + 2);
        let base = Base {
            index,
            term,
            time,
            next_revision,
        };
        let conf = Some((index, b"conf".to_vec()));
        model.rebase(group, base, conf.clone());
        let seq = wal
            .rebase(group, index, term, time, next_revision, conf)
            .unwrap();
        step_until_durable(&wal, seq);
    };
    for index in 1..=12 {
        submit(
            &mut model,
            entries(/* group */ 1, index..=index, /* term */ 1),
        );
        submit(&mut model, entries(2, index..=index, 2));
    }
    submit(
        &mut model,
        hard_state(
            /* group */ 1, /* term */ 5, /* vote */ 2, /* commit */ 4,
        ),
    );
    rebase(
        &mut model, /* group */ 1, /* index */ 8, /* term */ 1,
    );
    submit(&mut model, entries(1, 13..=14, 5));
    rebase(&mut model, 1, 20, 5);
    rebase(&mut model, 3, 7, 4);
    submit(&mut model, entries(1, 21..=23, 5));
    submit(&mut model, entries(2, 13..=15, 2));
    run_until_idle(&wal);
    wal.close().unwrap();
    (fs, model)
}

#[test]
fn a_flipped_bit_in_any_byte_is_detected_or_harmless() {
    let (fs, model) = small_log();
    let (mut intact, mut rejected) = (0, 0);
    for (name, bytes) in files(&fs).iter().filter(|(name, _)| name.ends_with(".log")) {
        let path = Path::new(DIR).join(name);
        for position in 0..bytes.len() {
            // `clean_copy` copies the disk, with all writes durable.
            let corrupted = fs.clean_copy();
            corrupted.flip_bits(&path, position as u64, 1 << (position % 8));
            let options = WalOptions {
                segment_bytes: 4096,
                ..options(78)
            };
            match open_with(&corrupted, options) {
                Ok((wal, groups)) => {
                    model.matches(&wal, &groups).unwrap();
                    assert!(model.votes_match(&groups), "{name} {position}");
                    intact += 1;
                }
                Err(WalError::Corrupted { .. }) => rejected += 1,
                Err(error) => panic!("{name} {position}: {error}"),
            }
        }
    }
    assert!(
        rejected > 2000 && intact > 100,
        "{rejected} flips detected, {intact} harmless"
    );
}

/// Entries, a rebase that discards them, and later entries are all queued before the first write.
#[test]
fn a_rebase_keeps_its_order_among_queued_entries() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    wal.submit(entries(1, 1..=6, 1)).unwrap();
    wal.submit(entries(2, 1..=6, 1)).unwrap();
    wal.submit(hard_state(1, 4, 3, 2)).unwrap();
    wal.rebase(
        /* group */ 1,
        /* index */ 9,
        /* term */ 3,
        /* time */ 500,
        /* next_revision */ 70,
        Some((9, b"conf".to_vec())),
    )
    .unwrap();
    assert!(matches!(
        wal.read(
            /* group */ 1, /* from */ 6, /* to */ 6, /* bytes_max */ 1000
        ),
        Err(WalError::Compacted {
            first_index: 10,
            ..
        })
    ));
    wal.submit(entries(1, 10..=11, 4)).unwrap();
    // Raft may not know about the rebase yet, and so submit a commit index below the base.
    wal.submit(hard_state(1, 5, 0, 2)).unwrap();
    assert_eq!(
        wal.read(1, 10, 11, 1000).unwrap(),
        entries(1, 10..=11, 4).records
    );
    run_until_idle(&wal);
    // The bounds of the part of group 1's log that is on disk.
    let durable = wal.durable_group(1).unwrap();
    assert_eq!(
        (durable.first_index, durable.last_index, durable.last_term),
        (10, 11, 4)
    );
    // Recovers after a process crash, and after a power loss.
    for fs in [fs.clone(), fs.crash(/* seed */ 1)] {
        let (wal, states) = open(&fs, 2).unwrap();
        let group = state_of(&states, 1);
        assert_eq!((group.compacted_index, group.compacted_term), (9, 3));
        // One run of entries with the same term, as (first index, term).
        assert_eq!(group.term_runs, [(10, 4)]);
        assert_eq!(
            group.hard_state,
            HardState {
                term: 5,
                vote: 0,
                commit: 9
            }
        );
        assert_eq!(group.conf, Some((9, b"conf".to_vec())));
        // `sizes` has one element per retained entry.
        assert_eq!(state_of(&states, 2).sizes.len(), 6);
        assert_eq!(
            wal.read(1, 10, 11, 1000).unwrap(),
            entries(1, 10..=11, 4).records
        );
    }
}

#[test]
fn a_rebase_keeps_the_suffix_only_if_the_log_contains_the_base() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=10, 2)).unwrap();
    wal.submit(Batch {
        confs: vec![(1, 8, b"later".to_vec())],
        ..Batch::default()
    })
    .unwrap();
    // Rebases group 1 onto index 6 with term 2, an entry that is in the log. The base's time and
    // next revision (both 0) do not matter here.
    wal.rebase(1, 6, 2, 0, 0, Some((6, b"older".to_vec())))
        .unwrap();
    run_until_idle(&wal);
    let (_, states) = open(&fs, 2).unwrap();
    let group = state_of(&states, 1);
    // Entry 10 is kept, with the time that `entries` gave it: `term * 1000 + index`.
    assert_eq!(
        (group.compacted_index, group.last_index, group.last_time),
        (6, 10, 2010)
    );
    assert_eq!(
        group.conf,
        Some((8, b"later".to_vec())),
        "the configuration of the kept entries wins"
    );
    assert_eq!(group.hard_state.commit, 6);

    // With a different term at the base index, the whole log is discarded.
    let (wal, _) = open(&fs, 3).unwrap();
    wal.rebase(1, 7, 3, 44, 99, Some((7, b"newer".to_vec())))
        .unwrap();
    run_until_idle(&wal);
    let (_, states) = open(&fs, 4).unwrap();
    let group = state_of(&states, 1);
    assert_eq!(
        (
            group.compacted_index,
            group.compacted_term,
            group.last_index
        ),
        (7, 3, 7)
    );
    assert_eq!((group.last_time, group.next_revision), (44, 99));
    assert_eq!(group.conf, Some((7, b"newer".to_vec())));
}

#[test]
fn an_invalid_rebase_is_rejected_without_effect() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=10, 2)).unwrap();
    wal.submit(hard_state(1, 2, 0, 8)).unwrap();
    run_until_idle(&wal);
    wal.compact(/* group */ 1, /* up to index */ 5);
    let assert_rejected = |index, term| {
        let outcome = wal.rebase(1, index, term, 0, 0, None);
        assert!(
            matches!(outcome, Err(WalError::InvalidBatch { .. })),
            "{index}, {term}: {outcome:?}"
        );
    };
    assert_rejected(0, 0); // Index 0 is not an entry.
    assert_rejected(4, 2); // Below the compacted index.
    assert_rejected(5, 1); // At the compacted index, with a different term.
    assert_rejected(8, 3); // Conflicts with a committed entry.
    assert_eq!(wal.status().groups[0].last_index, 10);
    wal.rebase(1, 9, 2, 0, 0, None).unwrap();
    wal.rebase(1, 9, 2, 0, 0, None)
        .expect("repeating a rebase succeeds");
    assert_rejected(8, 2); // Below the new base.
    run_until_idle(&wal);
    assert_eq!(
        wal.durable_group(1).map(|group| group.first_index),
        Some(10)
    );
}

/// A rebase raises the commit index to the base. A later hard state must not lower it again.
#[test]
fn a_later_hard_state_keeps_the_commit_index_of_the_base() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=6, 1)).unwrap();
    wal.rebase(1, 9, 3, 0, 0, None).unwrap();
    run_until_idle(&wal);
    wal.submit(hard_state(1, 5, 2, 4)).unwrap();
    run_until_idle(&wal);
    let (_, states) = open(&fs, 2).unwrap();
    let expected = HardState {
        term: 5,
        vote: 2,
        commit: 9,
    };
    assert_eq!(states[0].hard_state, expected);
}

/// Compaction deletes old segments, and new ones are started, while a rebase waits in the write
/// queue behind some entries.
#[test]
fn truncation_with_a_queued_rebase_survives_a_power_loss_at_any_operation() {
    let run = |fs: &MemoryFileSystem| -> Option<()> {
        let (wal, _) = open(fs, 1).ok()?;
        let seq = wal.submit(entries(1, 1..=150, 1)).ok()?;
        // Runs the WAL until the entries are durable or the power fails.
        while wal.durable_seq() < seq && wal.step() {}
        wal.compact(1, 140);
        wal.submit(entries(1, 151..=300, 1)).ok()?;
        // The base is index 400 with term 2. Its time (7) and next revision (9) are arbitrary.
        wal.rebase(1, 400, 2, 7, 9, None).ok()?;
        run_until_idle(&wal);
        wal.failure().is_none().then_some(())
    };
    let fault_free = MemoryFileSystem::new();
    run(&fault_free).expect("the run without faults succeeds");
    for operation in 1..=fault_free.operation_count() {
        let fs = MemoryFileSystem::new();
        fs.fail_at(operation, Fault::PowerLoss);
        assert_eq!(run(&fs), None);
        let (_, states) = open(&fs.crash(operation), 2).unwrap();
        let Some(group) = states.first() else {
            continue;
        };
        match group.compacted_index {
            400 => assert_eq!((group.last_index, group.compacted_term), (400, 2)),
            compacted => assert!(compacted <= 140 && group.last_index <= 300, "{group:?}"),
        }
    }
}

/// The base conflicts with the log, so even the segments with entries after the base are deleted.
#[test]
fn entries_discarded_by_a_rebase_use_no_space() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let seq = wal.submit(entries(1, 1..=400, 1)).unwrap();
    step_until_durable(&wal, seq);
    let before = wal.status().segments;
    assert!(before > 5, "{before}");
    wal.rebase(1, 50, 2, 0, 0, None).unwrap();
    run_until_idle(&wal);
    let seq = wal.submit(entries(1, 51..=52, 2)).unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    assert!(wal.status().segments <= 2, "{}", wal.status().segments);
    let (_, states) = open(&fs.crash(3), 2).unwrap();
    assert_eq!((states[0].compacted_index, states[0].last_index), (50, 52));
}

#[test]
fn a_segment_of_format_version_1_opens() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    wal.submit(entries(1, 1..=3, 1)).unwrap();
    wal.close().unwrap();
    let path = Path::new(DIR).join("0000000000000001.log");
    let mut header = eraft_core::sys::read_file(&fs, &path).unwrap()[..64].to_vec();
    // The 64-byte segment header has its checksum at byte 0, and the format version at byte 8.
    header[8] = 1;
    let checksum = crc32c::crc32c(&header[4..]);
    header[..4].copy_from_slice(&checksum.to_le_bytes());
    let file = fs.open(&path, OpenMode::Write).unwrap();
    file.write_at(0, &[IoSlice::new(&header)]).unwrap();
    let (_, states) = open(&fs, 2).unwrap();
    assert_eq!(states[0].last_index, 3);
}
