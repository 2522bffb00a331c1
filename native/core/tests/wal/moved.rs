//! Live records in old segments are rewritten, so that those segments can be deleted without losing
//! any record.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::FrameKind;
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::damaged::{Lived, flip_every_byte, small};
use crate::support::driver::{Action, Driver, Random, power_loss_at_every_operation};
use crate::support::logs::*;
use crate::support::seeds;

fn moved_frames(fs: &MemoryFileSystem) -> usize {
    let frames = durable_frames(fs, Path::new(DIR)).unwrap();
    let moved = frames
        .iter()
        .filter(|frame| frame.header.kind == FrameKind::Moved);
    moved.count()
}

/// Returns a WAL in which groups 2 and 3 have a few entries and stay idle, while group 1 is written
/// and truncated continuously.
fn lived() -> Lived {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small(77, &[])).unwrap();
    let mut log = Lived {
        fs: fs.clone(),
        history: vec![Model::default()],
        wanted: BTreeMap::new(),
        moved: true,
    };
    log.submit(&wal, entries(2, 1..=5, 1));
    log.submit(&wal, entries(2, 4..=6, 2));
    log.submit(&wal, hard_state(2, 2, 1, 3));
    wal.truncate(2, 2);
    log.wanted.insert(2, 2);
    log.submit(&wal, entries(3, 1..=2, 1));
    log.submit(&wal, hard_state(3, 3, 2, 1));
    for index in 1..=130u64 {
        log.submit(&wal, entries(1, index..=index, 1 + index / 50));
        let cut = index.saturating_sub(4);
        wal.truncate(1, cut);
        log.wanted.insert(1, cut);
        if index == 95 {
            wal.truncate(2, 3);
            log.wanted.insert(2, 3);
        }
    }
    settle(&wal);
    log.submit(&wal, entries(2, 7..=7, 2));
    log.submit(&wal, entries(3, 2..=2, 4));
    settle(&wal);
    wal.close().unwrap();
    log
}

#[test]
fn groups_that_rest_keep_no_segments() {
    let log = lived();
    assert!(moved_frames(&log.fs) > 0);
    let (wal, states) = open_with(&log.fs, small(78, &[])).unwrap();
    log.now().matches(&wal, &states).unwrap();
    let begins: Vec<u64> = states.iter().map(|state| state.compacted_index).collect();
    assert!(begins[0] > 100 && begins[1..] == [3, 0], "{begins:?}");
    assert!(wal.status().segments <= 5, "{:?}", wal.status());
}

/// A record above the frame size limit gets a frame of its own, as it did when it was first
/// written.
#[test]
fn a_large_record_moves_as_well() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    let mut records = entry(2, 1, 1, 100);
    records.extend(entry(2, 2, 1, 1100));
    records.extend(entry(2, 3, 1, SEGMENT_BYTES as usize / 2 - 56));
    records.extend(entry(3, 1, 1, 100));
    let batch = Batch {
        records: records.clone(),
        ..Batch::default()
    };
    let ticket = wal.submit(batch).unwrap();
    step_until_durable(&wal, ticket);
    for index in 1..=1000 {
        let ticket = wal.submit(entries(1, index..=index, 1)).unwrap();
        step_until_durable(&wal, ticket);
        wal.truncate(1, index.saturating_sub(4));
        settle(&wal);
        assert!(wal.status().segments <= 8, "{:?}", wal.status());
    }
    let read = |group| wal.read(group, 1, u64::MAX, usize::MAX).unwrap();
    assert!([read(2), read(3)].concat() == records);
}

/// Segments that are mostly live, or that truncation will free anyway, are not rewritten.
#[test]
fn what_one_group_writes_does_not_move() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open(&fs, 1).unwrap();
    for index in 1..=400u64 {
        let ticket = wal.submit(entries(1, index..=index, 1)).unwrap();
        step_until_durable(&wal, ticket);
        wal.truncate(1, index.saturating_sub(100));
    }
    settle(&wal);
    wal.close().unwrap();
    assert_eq!(moved_frames(&fs), 0);
}

/// Records rewritten before the corruption are recovered, even if earlier entries were truncated in
/// the meantime.
#[test]
fn damage_behind_what_moved_takes_none_of_it() {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small(77, &[])).unwrap();
    let go = |batch| step_until_durable(&wal, wal.submit(batch).unwrap());
    go(entries(2, 1..=8, 1));
    for index in 1..=240u64 {
        go(entries(1, index..=index, 1));
        wal.truncate(1, index.saturating_sub(4));
        if index == 200 {
            wal.truncate(2, 3);
        }
    }
    wal.close().unwrap();
    let frames = durable_frames(&fs, Path::new(DIR)).unwrap();
    let is_moved = |frame: &FramePlace| frame.header.kind == FrameKind::Moved;
    let last_moved = frames.iter().rposition(is_moved).unwrap();
    let behind = frames[last_moved..].iter();
    let batches = behind.filter(|frame| frame.header.kind == FrameKind::Batch);
    assert!(batches.clone().count() > 2);
    for frame in batches {
        let damaged = fs.copy();
        damaged.rot(&frame.file, frame.bytes.start + 90, 4);
        let (wal, states) = open_with(&damaged, small(79, &[1, 2, 3])).unwrap();
        assert_eq!((states[1].group, states[1].last_index), (2, 8), "{frame:?}");
        let left = states[1].compacted_index + 1;
        assert!(left <= 4);
        assert!(wal.read(2, left, 8, usize::MAX) == Ok(entries(2, left..=8, 1).records));
        drop(wal);
        let (_, again) = open_with(&damaged.crash(1), small(80, &[])).unwrap();
        assert_eq!(again, states, "{frame:?}");
    }
}

#[test]
fn a_flipped_bit_in_every_byte() {
    let counts = flip_every_byte(&lived());
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    println!("{counts:?}");
    assert!(count(None) > 100 && count(Some(true)) > 3000, "{counts:?}");
}

/// Returns a random action. Group 3 is rarely written or truncated, and the other groups often.
fn uneven(seed: u64) -> Action {
    let mut random = Random(seed);
    let group = match random.below(24) {
        0 => 3,
        n => 1 + n as u32 % 2,
    };
    match random.below(16) {
        0..=6 => Action::Append {
            group,
            count: 1 + random.below(6),
            bytes: random.below(300) as usize,
        },
        7 => Action::Replace {
            group,
            back: random.below(4),
            count: 1 + random.below(3),
        },
        8..=12 => Action::Truncate {
            group: 1 + group % 2,
            back: random.below(4),
        },
        13 => Action::Settle,
        _ => random.action(),
    }
}

#[test]
fn a_crash_at_every_operation() {
    let actions: Vec<Action> = (0..260).map(uneven).collect();
    let undisturbed = MemoryFileSystem::new();
    Driver::new(undisturbed.clone()).run(&actions);
    assert!(moved_frames(&undisturbed) > 0);
    power_loss_at_every_operation(undisturbed.operations(), |driver, operation| {
        driver.run(&actions);
        driver.restart(driver.fs.crash(operation)).unwrap();
        for seed in 0..8 {
            driver.act(&uneven(operation + seed)).unwrap();
        }
        driver.act(&Action::PowerLoss { seed: operation }).unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    let rebase = (1u32..4, -20i64..20, any::<bool>());
    prop_oneof![
        40 => any::<u64>().prop_map(uneven),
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
    fn any_history(actions in prop::collection::vec(any_action(), 50..400)) {
        let mut driver = Driver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for action in &actions {
            driver.act(action).unwrap();
        }
        driver.act(&Action::Reopen).unwrap();
        driver.act(&Action::Kill).unwrap();
    }

    /// Occasionally limits the disk to its current usage plus 0 to 3 segments, or lifts the limit.
    #[test]
    fn any_history_on_a_full_disk(
        actions in prop::collection::vec((any_action(), 0u64..60), 50..400),
    ) {
        let mut driver = Driver::new(MemoryFileSystem::new());
        driver.open().unwrap();
        for (action, room) in &actions {
            match room {
                0..4 => driver.fs.set_capacity(Some(driver.fs.used() + room * SEGMENT_BYTES)),
                4 => driver.fs.set_capacity(None),
                _ => {}
            }
            if !matches!(action, Action::Reopen) {
                // `Reopen` is skipped: closing fails while writes are blocked.
                driver.act(action).unwrap();
            }
        }
        driver.fs.set_capacity(None);
        driver.act(&Action::Settle).unwrap();
        driver.act(&Action::Reopen).unwrap();
        driver.act(&Action::Kill).unwrap();
    }
}
