//! All Raft groups of a node share the WAL's segment files. The WAL copies live (not yet compacted)
//! entries from old segments to the newest one, so that the old segments can be deleted. This is
//! called a *rewrite*. A *record* is an encoded entry, and a *frame* is one checksummed write.
//!
//! Batches are built by `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`. `entry(group, index, term, payload_bytes)` builds one record. The WAL has no threads
//! here: `step_until_durable` and `run_until_idle` do its work.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::{FRAME_HEADER_BYTES, FrameKind};
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_corruption::{RecordedWal, flip_every_byte, small_options};
use crate::support::wal_driver::{Action, Prng, WalDriver, power_loss_at_every_operation};
use crate::support::wals::*;

const NO_BYTE_LIMIT: usize = usize::MAX;

/// Options with small segments. `salt` must differ for each open of a disk, so that stale bytes in
/// a reused segment file are not taken for new data.
fn normal_mode(salt: u64) -> WalOptions {
    small_options(salt, /* groups to repair */ &[])
}

/// Options that open a corrupted WAL instead of failing, and keep the data before the corruption.
fn repair_mode(salt: u64) -> WalOptions {
    small_options(salt, /* groups to repair */ &[1, 2, 3])
}

fn count_rewrite_frames(fs: &MemoryFileSystem) -> usize {
    // Parses the segment files, and lists the frames that are known to have been synced.
    let frames = durable_frames(fs, Path::new(DIR)).unwrap();
    let rewrites = frames
        .iter()
        .filter(|frame| frame.header.kind == FrameKind::Rewrite);
    rewrites.count()
}

/// Returns a WAL, with a model of every state that it went through. Groups 2 and 3 have a few
/// entries and are mostly idle, while group 1 is written and compacted continuously.
fn wal_with_idle_groups() -> RecordedWal {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, normal_mode(/* salt */ 77)).unwrap();
    let mut recorded = RecordedWal {
        fs: fs.clone(),
        history: vec![Model::default()],
        compacted: BTreeMap::new(),
        has_rewrites: true,
    };
    // `submit` writes a batch durably, and adds the resulting states to `history`.
    recorded.submit(&wal, entries(2, 1..=5, 1));
    recorded.submit(&wal, entries(2, 4..=6, 2));
    recorded.submit(&wal, hard_state(2, 2, 1, 3));
    // Discards group 2's log up to index 2, and tells the model so.
    wal.compact(2, 2);
    recorded.compacted.insert(2, 2);
    recorded.submit(&wal, entries(3, 1..=2, 1));
    recorded.submit(&wal, hard_state(3, 3, 2, 1));
    for index in 1..=130u64 {
        recorded.submit(&wal, entries(1, index..=index, 1 + index / 50));
        let compacted_index = index.saturating_sub(4);
        wal.compact(1, compacted_index);
        recorded.compacted.insert(1, compacted_index);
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
    let (wal, states) = open_with(&recorded.fs, normal_mode(/* salt */ 78)).unwrap();
    // The recovered `states`, of groups 1 to 3, must equal an in-memory model of what was written.
    recorded.latest().matches(&wal, &states).unwrap();
    let compacted_indexes: Vec<u64> = states.iter().map(|state| state.compacted_index).collect();
    assert!(
        compacted_indexes[0] > 100 && compacted_indexes[1..] == [3, 0],
        "{compacted_indexes:?}"
    );
    assert!(wal.status().segments <= 5, "{:?}", wal.status());
}

/// Frames are limited to 1,024 bytes here. A larger record gets a frame of its own, as it did when
/// it was first written.
#[test]
fn a_record_larger_than_a_frame_is_rewritten() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    let mut records = entry(2, 1, 1, 100);
    records.extend(entry(2, 2, 1, 1100));
    // With its 56-byte header, this record is half a segment, the largest size allowed.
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
    // Reads a group's whole log, from index 1.
    let read = |group| wal.read(group, 1, u64::MAX, NO_BYTE_LIMIT).unwrap();
    assert!([read(2), read(3)].concat() == records);
}

/// Segments that are mostly live, or that compaction will free anyway, are not rewritten.
#[test]
fn the_records_of_a_single_active_group_are_not_rewritten() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, /* salt */ 1).unwrap();
    for index in 1..=400u64 {
        let seq = wal.submit(entries(1, index..=index, 1)).unwrap();
        step_until_durable(&wal, seq);
        wal.compact(1, index.saturating_sub(100));
    }
    run_until_idle(&wal);
    wal.close().unwrap();
    assert_eq!(count_rewrite_frames(&fs), 0);
}

/// Corrupts, in turn, each ordinary (`Batch`) frame that follows the last rewrite. The rewritten
/// records of idle group 2 are still recovered, although its entries 1 to 3 were compacted.
#[test]
fn corruption_after_a_rewrite_loses_no_rewritten_record() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, normal_mode(/* salt */ 77)).unwrap();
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
        // Copies the disk as a clean shutdown would leave it, and flips one bit of the copy.
        let corrupted = fs.clean_copy();
        let body_start = frame.bytes.start + FRAME_HEADER_BYTES as u64;
        corrupted.flip_bits(&frame.file, body_start + 10, /* XOR mask */ 4);
        let (wal, states) = open_with(&corrupted, repair_mode(/* salt */ 79)).unwrap();
        assert_eq!((states[1].group, states[1].last_index), (2, 8), "{frame:?}");
        let first_index = states[1].compacted_index + 1;
        assert!(first_index <= 4);
        let expected = entries(2, first_index..=8, 1).records;
        assert!(wal.read(2, first_index, 8, NO_BYTE_LIMIT) == Ok(expected));
        drop(wal);
        // The repair is durable: a normal open after a power loss finds the same state.
        let after_power_loss = corrupted.crash(/* seed */ 1);
        let (_, reopened) = open_with(&after_power_loss, normal_mode(/* salt */ 80)).unwrap();
        assert_eq!(reopened, states, "{frame:?}");
    }
}

#[test]
fn a_wal_with_rewrites_is_repairable_after_a_flipped_bit_in_any_byte() {
    // Asserts that each flip is repairable, and counts the flips by their outcome.
    let counts = flip_every_byte(&wal_with_idle_groups());
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    println!("{counts:?}");
    // An outcome is `None` if no data was lost, or else whether recovery knows how much was lost.
    let harmless_flips = count(None);
    let flips_with_loss_of_known_extent = count(Some(true));
    // The bounds only show that both outcomes are common.
    assert!(harmless_flips > 100, "{counts:?}");
    assert!(flips_with_loss_of_known_extent > 3000, "{counts:?}");
}

/// Returns a random action. Groups 1 and 2 are written and compacted often, and group 3 rarely, so
/// that its records need rewrites.
fn skewed_action(seed: u64) -> Action {
    let mut prng = Prng(seed);
    let group = match prng.below(24) {
        0 => 3,
        n => 1 + n as u32 % 2,
    };
    // The width of each range sets how likely the action is.
    match prng.below(16) {
        0..=6 => Action::Append {
            group,
            count: 1 + prng.below(6),
            bytes: prng.below(300) as usize,
        },
        // Overwrites the last `back` entries, as a new leader would.
        7 => Action::Replace {
            group,
            back: prng.below(4),
            count: 1 + prng.below(3),
        },
        // Compacts group 1 or 2, and keeps its last `back` durable entries.
        8..=12 => Action::Compact {
            group: 1 + group % 2,
            back: prng.below(4),
        },
        13 => Action::RunUntilIdle,
        // Any action that does not restart the WAL.
        _ => prng.action(),
    }
}

#[test]
fn rewrites_survive_a_power_loss_at_any_operation() {
    let actions: Vec<Action> = (0..260).map(skewed_action).collect();
    let fault_free = MemoryFileSystem::new();
    // `WalDriver` performs actions on a WAL. After each restart, it checks the WAL against an
    // in-memory model of what was written.
    WalDriver::new(fault_free.clone()).run(&actions);
    assert!(count_rewrite_frames(&fault_free) > 0);
    // Runs the closure once per file system call, on a new disk that loses power at that call.
    power_loss_at_every_operation(fault_free.operation_count(), |driver, operation| {
        driver.run(&actions);
        // `crash` returns the disk after the power loss. The seed picks the writes that survive.
        let seed = operation;
        driver.restart(driver.fs.crash(seed)).unwrap();
        for i in 0..8 {
            driver.perform(&skewed_action(seed + i)).unwrap();
        }
        driver.perform(&Action::PowerLoss { seed }).unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    // `Rebase` installs a snapshot at the group's last index plus `offset`. If `keep` is set and
    // the log has an entry there, the entries after it are kept. Otherwise the log is discarded.
    let rebase = (1u32..4, -20i64..20, any::<bool>());
    prop_oneof![
        40 => any::<u64>().prop_map(skewed_action),
        1 => rebase.prop_map(|(group, offset, keep)| Action::Rebase { group, offset, keep }),
        1 => any::<u64>().prop_map(|seed| Action::PowerLoss { seed }),
        // A process crash. Unlike in a power loss, unsynced writes survive.
        1 => Just(Action::Kill),
        1 => Just(Action::Reopen),
    ]
}

proptest! {
    #![proptest_config(seeds::config(/* test cases to generate */ 200))]

    /// Proptest prints the smallest failing list of actions.
    #[test]
    fn random_actions_with_rewrites_match_the_model(actions in prop::collection::vec(any_action(), 50..400)) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.perform(action).unwrap();
        }
        // Checks against the model after a clean restart, and again after a process crash.
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }

    /// Each action comes with a `dice_roll`. A roll of 0 to 3 first limits the disk's free space to
    /// that many segments, and a roll of 4 lifts the limit.
    #[test]
    fn random_actions_on_a_full_disk_match_the_model(
        actions in prop::collection::vec((any_action(), 0u64..60), 50..400),
    ) {
        let mut driver = WalDriver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for (action, dice_roll) in &actions {
            match *dice_roll {
                free_segments @ 0..4 => {
                    let free_bytes = free_segments * SEGMENT_BYTES;
                    driver.fs.set_capacity(Some(driver.fs.used_bytes() + free_bytes));
                }
                4 => driver.fs.set_capacity(None),
                _ => {}
            }
            // `Reopen` is skipped, because closing fails while the disk is full.
            if !matches!(action, Action::Reopen) {
                driver.perform(action).unwrap();
            }
        }
        driver.fs.set_capacity(None);
        driver.perform(&Action::RunUntilIdle).unwrap();
        driver.perform(&Action::Reopen).unwrap();
        driver.perform(&Action::Kill).unwrap();
    }
}
