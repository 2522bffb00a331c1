//! The WAL copies live (not yet truncated) records from old segments to the newest one, so that the
//! old segments can be deleted. This is called a rewrite.
//!
//! The helpers take these arguments: `entries(group, indexes, term)`, `entry(group, index, term,
//! payload_bytes)`, `hard_state(group, term, vote, commit)`, `open(fs, salt)` and
//! `small_options(salt, groups_to_repair)`. The salt is an arbitrary number that differs for each
//! start. `wal.compact(group, index)` truncates a group's log up to `index`.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::FrameKind;
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_corruption::{RecordedWal, flip_every_byte, small_options};
use crate::support::wal_driver::{Action, Prng, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

fn count_rewrite_frames(fs: &MemoryFileSystem) -> usize {
    let frames = durable_frames(fs, Path::new(DIR)).unwrap();
    let rewrites = frames
        .iter()
        .filter(|frame| frame.header.kind == FrameKind::Rewrite);
    rewrites.count()
}

/// Returns a WAL in which groups 2 and 3 have a few entries and stay idle, while group 1 is written
/// and truncated continuously.
fn wal_with_idle_groups() -> RecordedWal {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small_options(77, &[])).unwrap();
    let mut recorded = RecordedWal {
        fs: fs.clone(),
        history: vec![Model::default()],
        compacted: BTreeMap::new(),
        has_rewrites: true,
    };
    recorded.submit(&wal, entries(2, 1..=5, 1));
    recorded.submit(&wal, entries(2, 4..=6, 2));
    recorded.submit(&wal, hard_state(2, 2, 1, 3));
    wal.compact(2, 2);
    recorded.compacted.insert(2, 2);
    recorded.submit(&wal, entries(3, 1..=2, 1));
    recorded.submit(&wal, hard_state(3, 3, 2, 1));
    for index in 1..=130u64 {
        recorded.submit(&wal, entries(1, index..=index, 1 + index / 50));
        let truncate_index = index.saturating_sub(4);
        wal.compact(1, truncate_index);
        recorded.compacted.insert(1, truncate_index);
        if index == 95 {
            wal.compact(2, 3);
            recorded.compacted.insert(2, 3);
        }
    }
    run_until_idle(&wal);
    recorded.submit(&wal, entries(2, 7..=7, 2));
    recorded.submit(&wal, entries(3, 2..=2, 4));
    run_until_idle(&wal);
    wal.close().unwrap();
    recorded
}

#[test]
fn idle_groups_do_not_prevent_segment_deletion() {
    let recorded = wal_with_idle_groups();
    assert!(count_rewrite_frames(&recorded.fs) > 0);
    let (wal, states) = open_with(&recorded.fs, small_options(78, &[])).unwrap();
    // The recovered `states`, of groups 1 to 3, must equal an in-memory model of what was written.
    recorded.latest().matches(&wal, &states).unwrap();
    let compacted_indexes: Vec<u64> = states.iter().map(|state| state.compacted_index).collect();
    assert!(
        compacted_indexes[0] > 100 && compacted_indexes[1..] == [3, 0],
        "{compacted_indexes:?}"
    );
    assert!(wal.status().segments <= 5, "{:?}", wal.status());
}

/// A record above the size limit of a frame (the WAL's checksummed unit of writing, 1,024 bytes
/// here) gets a frame of its own, as it did when it was first written.
#[test]
fn a_record_larger_than_a_frame_is_rewritten() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let mut records = entry(2, 1, 1, 100);
    records.extend(entry(2, 2, 1, 1100));
    // With its 56-byte header, this record is exactly half a segment.
    records.extend(entry(2, 3, 1, SEGMENT_BYTES as usize / 2 - 56));
    records.extend(entry(3, 1, 1, 100));
    let batch = Batch {
        records: records.clone(),
        ..Batch::default()
    };
    let seq = wal.submit(batch).unwrap();
    step_until_durable(&wal, seq);
    for index in 1..=1000 {
        let seq = wal.submit(entries(1, index..=index, 1)).unwrap();
        step_until_durable(&wal, seq);
        wal.compact(1, index.saturating_sub(4));
        run_until_idle(&wal);
        assert!(wal.status().segments <= 8, "{:?}", wal.status());
    }
    let read = |group| wal.read(group, 1, u64::MAX, usize::MAX).unwrap();
    assert!([read(2), read(3)].concat() == records);
}

/// Segments that are mostly live, or that compaction will free anyway, are not rewritten.
#[test]
fn the_records_of_a_single_active_group_are_not_rewritten() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    for index in 1..=400u64 {
        let seq = wal.submit(entries(1, index..=index, 1)).unwrap();
        step_until_durable(&wal, seq);
        wal.compact(1, index.saturating_sub(100));
    }
    run_until_idle(&wal);
    wal.close().unwrap();
    assert_eq!(count_rewrite_frames(&fs), 0);
}

/// Corrupts each batch frame that follows the last rewrite. The rewritten records are still
/// recovered, even if earlier entries were compacted in the meantime.
#[test]
fn corruption_after_a_rewrite_loses_no_rewritten_record() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small_options(77, &[])).unwrap();
    let submit_durably = |batch| step_until_durable(&wal, wal.submit(batch).unwrap());
    submit_durably(entries(2, 1..=8, 1));
    for index in 1..=240u64 {
        submit_durably(entries(1, index..=index, 1));
        wal.compact(1, index.saturating_sub(4));
        if index == 200 {
            wal.compact(2, 3);
        }
    }
    wal.close().unwrap();
    let frames = durable_frames(&fs, Path::new(DIR)).unwrap();
    let is_rewrite = |frame: &FrameLocation| frame.header.kind == FrameKind::Rewrite;
    let last_rewrite = frames.iter().rposition(is_rewrite).unwrap();
    let later_frames = frames[last_rewrite..].iter();
    let batches = later_frames.filter(|frame| frame.header.kind == FrameKind::Batch);
    assert!(batches.clone().count() > 2);
    for frame in batches {
        let corrupted = fs.clean_copy();
        // Flips one bit, with mask 4, in the frame's body. The body starts at byte 80.
        corrupted.flip_bits(&frame.file, frame.bytes.start + 90, 4);
        let (wal, states) = open_with(&corrupted, small_options(79, &[1, 2, 3])).unwrap();
        assert_eq!((states[1].group, states[1].last_index), (2, 8), "{frame:?}");
        let first_index = states[1].compacted_index + 1;
        assert!(first_index <= 4);
        assert!(
            wal.read(2, first_index, 8, usize::MAX) == Ok(entries(2, first_index..=8, 1).records)
        );
        drop(wal);
        // `crash(seed)` returns the disk as it would be after a power loss.
        let (_, reopened) = open_with(&corrupted.crash(1), small_options(80, &[])).unwrap();
        assert_eq!(reopened, states, "{frame:?}");
    }
}

#[test]
fn a_wal_with_rewrites_is_repairable_after_a_flipped_bit_in_any_byte() {
    let counts = flip_every_byte(&wal_with_idle_groups());
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    println!("{counts:?}");
    // The outcome is `None` if a flip lost nothing. It is `Some(true)` if recovery knew exactly how
    // much was lost.
    assert!(count(None) > 100 && count(Some(true)) > 3000, "{counts:?}");
}

/// Returns a random action. Groups 1 and 2 are written and compacted often, and group 3 rarely.
/// `Truncate` compacts the start of a log. `back` is a distance from the end of the log.
fn skewed_action(seed: u64) -> Action {
    let mut prng = Prng(seed);
    let group = match prng.below(24) {
        0 => 3,
        n => 1 + n as u32 % 2,
    };
    match prng.below(16) {
        0..=6 => Action::Append {
            group,
            count: 1 + prng.below(6),
            bytes: prng.below(300) as usize,
        },
        7 => Action::Replace {
            group,
            back: prng.below(4),
            count: 1 + prng.below(3),
        },
        8..=12 => Action::Compact {
            group: 1 + group % 2,
            back: prng.below(4),
        },
        13 => Action::RunUntilIdle,
        _ => prng.action(),
    }
}

#[test]
fn rewrites_survive_a_power_loss_at_any_operation() {
    let actions: Vec<Action> = (0..260).map(skewed_action).collect();
    let fault_free = MemoryFileSystem::new();
    WalDriver::new(fault_free.clone()).run(&actions);
    assert!(count_rewrite_frames(&fault_free) > 0);
    power_loss_at_every_operation(fault_free.operation_count(), |driver, operation| {
        driver.run(&actions);
        driver.restart(driver.fs.crash(operation)).unwrap();
        for seed in 0..8 {
            driver.perform(&skewed_action(operation + seed)).unwrap();
        }
        driver
            .perform(&Action::PowerLoss { seed: operation })
            .unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    // A rebase moves the start of a log to its last index plus `offset`. With `keep`, any entries
    // after that index are kept.
    let rebase = (1u32..4, -20i64..20, any::<bool>());
    prop_oneof![
        40 => any::<u64>().prop_map(skewed_action),
        1 => rebase.prop_map(|(group, offset, keep)| Action::Rebase { group, offset, keep }),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(200))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn random_actions_with_rewrites_match_the_model(actions in prop::collection::vec(any_action(), 50..400)) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.perform(action).unwrap();
        }
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }

    /// Each action comes with a random number. 0 to 3 limit the disk to its current usage plus that
    /// many segments, 4 lifts the limit, and the others change nothing.
    #[test]
    fn random_actions_on_a_full_disk_match_the_model(
        actions in prop::collection::vec((any_action(), 0u64..60), 50..400),
    ) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for (action, free_segments) in &actions {
            match free_segments {
                0..4 => driver.fs.set_capacity(Some(driver.fs.used_bytes() + free_segments * SEGMENT_BYTES)),
                4 => driver.fs.set_capacity(None),
                _ => {}
            }
            if !matches!(action, Action::Reopen) {
                // `Reopen` is skipped, because closing fails while the disk is full.
                driver.perform(action).unwrap();
            }
        }
        driver.fs.set_capacity(None);
        driver.perform(&Action::RunUntilIdle).unwrap();
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }
}
