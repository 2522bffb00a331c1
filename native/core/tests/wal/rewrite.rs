//! Tests rewrites, without which the uncompacted entries of an idle group could keep an old segment
//! from being deleted.
//!
//! An entry takes 160 bytes by default. `TestWal::new` and `WalDriver` use segments of 8 KiB
//! (`SEGMENT_BYTES`). The other WALs here use 4 KiB.

use std::path::Path;

use eraft_core::record::RECORD_HEADER_BYTES;
use eraft_core::sys::MemoryFileSystem;
use eraft_core::wal::layout::{FRAME_HEADER_BYTES, FrameKind};
use eraft_core::wal::*;
use proptest::prelude::*;

use crate::support::seeds;
use crate::support::wal_corruption::*;
use crate::support::wal_driver::*;
use crate::support::wal_history::{RecordingWal, WalHistory};
use crate::support::wals::*;

fn frames_on(disk: &MemoryFileSystem) -> Vec<FrameLocation> {
    durable_frames(disk, Path::new(WAL_DIR)).unwrap()
}

fn is_rewrite(frame: &FrameLocation) -> bool {
    frame.header.kind == FrameKind::Rewrite
}

/// Appends an entry to group 1, and compacts all but its last 4 entries.
fn append_and_compact(wal: &TestWal, index: u64) {
    wal.write_durably(entry(GROUP_1, index));
    wal.compact_through(GROUP_1, index.saturating_sub(4));
}

/// Returns the disk and the past states of a WAL. Groups 2 and 3 are mostly idle, while group 1 is
/// written and compacted continuously.
fn history_with_idle_groups() -> WalHistory {
    let keep_group_1_busy = |recorder: &mut RecordingWal,
                             indexes: std::ops::RangeInclusive<u64>| {
        for index in indexes {
            recorder.write(entry(GROUP_1, index).term(1 + index / 50));
            recorder.compact_through(GROUP_1, index.saturating_sub(4));
        }
    };
    let mut recorder = RecordingWal::new();
    recorder.write(entries(GROUP_2, 1..=5).term(1));
    recorder.write(entries(GROUP_2, 4..=6).term(2));
    recorder.write(hard_state(GROUP_2).term(2).vote_for(1).commit(3));
    recorder.compact_through(GROUP_2, 2);
    recorder.write(entries(GROUP_3, 1..=2).term(1));
    recorder.write(hard_state(GROUP_3).term(3).vote_for(2).commit(1));
    keep_group_1_busy(&mut recorder, 1..=95);
    // The idle logs also change after a rewrite: by a compaction, an append and a replacement.
    recorder.compact_through(GROUP_2, 3);
    keep_group_1_busy(&mut recorder, 96..=130);
    recorder.wal.run_until_idle();
    recorder.write(entry(GROUP_2, 7).term(2));
    recorder.write(entry(GROUP_3, 2).term(4));
    recorder.wal.run_until_idle();
    WalHistory {
        // Tells `assert_each_bit_flip_is_salvageable` that corruption in a new segment may also lose
        // old entries, because their only copies are there.
        has_rewritten_entries: true,
        ..recorder.close()
    }
}

#[test]
fn idle_groups_do_not_prevent_segment_deletion() {
    let history = history_with_idle_groups();
    assert!(frames_on(&history.disk).iter().any(is_rewrite));

    let wal = TestWal::open(&history.disk, normal_mode()).unwrap();

    wal.compare_recovered_state_with(history.latest()).unwrap();
    // Compaction discards whole segments, so it may lag behind the requested index, 126.
    assert!(wal.recovered(GROUP_1).compacted_index > 100);
    assert_eq!(wal.recovered(GROUP_2).compacted_index, 3);
    assert_eq!(wal.recovered(GROUP_3).compacted_index, 0);
    // Without rewrites, the 130 entries of group 1 would have left more segments than this.
    assert!(wal.status().segments <= 5, "{:?}", wal.status());
}

#[test]
fn an_entry_over_the_frame_size_limit_is_rewritten() {
    let wal = TestWal::new();
    // An entry is never split between frames, so a large one makes its frame exceed the limit.
    let larger_than_a_frame = FRAME_BYTES_MAX + 1;
    // An encoded entry (a *record*) may fill at most half a segment.
    let largest_allowed_payload = SEGMENT_BYTES as usize / 2 - RECORD_HEADER_BYTES;
    let idle_entries = [
        entry(GROUP_2, 1),
        entry(GROUP_2, 2).payload_bytes(larger_than_a_frame),
        entry(GROUP_2, 3).payload_bytes(largest_allowed_payload),
        entry(GROUP_3, 1),
    ];
    wal.write_durably(batch_of_encoded_entries(
        idle_entries.map(Entries::encode).concat(),
    ));

    // Without rewrites, these entries would leave more than 20 segments.
    for index in 1..=1000 {
        append_and_compact(&wal, index);
        wal.run_until_idle();
        assert!(wal.status().segments <= 8, "{:?}", wal.status());
    }

    for idle_entry in idle_entries {
        wal.assert_contains(idle_entry);
    }
}

#[test]
fn the_entries_of_a_single_active_group_are_not_rewritten() {
    let wal = TestWal::new();
    for index in 1..=400 {
        wal.write_durably(entry(GROUP_1, index));
        wal.compact_through(GROUP_1, index.saturating_sub(100));
    }
    wal.run_until_idle();
    wal.close().unwrap();

    assert!(!frames_on(&wal.disk).iter().any(is_rewrite));
}

#[test]
fn corruption_in_a_later_frame_loses_no_rewritten_entry() {
    let wal = TestWal::with_options(normal_mode());
    wal.write_durably(entries(GROUP_2, 1..=8));
    (1..=200).for_each(|index| append_and_compact(&wal, index));
    wal.compact_through(GROUP_2, 3);
    (201..=240).for_each(|index| append_and_compact(&wal, index));
    wal.close().unwrap();
    let mut frames = frames_on(&wal.disk);
    let last_rewrite = frames.iter().rposition(is_rewrite).unwrap();
    let mut later_appends = frames.split_off(last_rewrite);
    let holds_submitted_batches = |frame: &FrameLocation| frame.header.kind == FrameKind::Batch;
    later_appends.retain(holds_submitted_batches);
    assert!(later_appends.len() > 2);

    for frame in later_appends {
        let corrupted = wal.disk.copy_with_all_writes_synced();
        let body_offset = frame.bytes.start as usize + FRAME_HEADER_BYTES;
        corrupted.flip_bit_in_byte(&frame.file, body_offset);

        let salvaged = TestWal::open(&corrupted, salvage_mode()).unwrap();

        let idle_log = salvaged.recovered(GROUP_2);
        assert_eq!(idle_log.last_index, 8, "{frame:?}");
        // The salvage may undo the compaction through index 3, but must not discard more than that.
        assert!(idle_log.compacted_index <= 3, "{frame:?}");
        salvaged.assert_contains(entries(GROUP_2, idle_log.compacted_index + 1..=8));
        // The salvage is durable.
        let reopened = TestWal::open(&corrupted.after_power_loss(), salvage_mode()).unwrap();
        assert_eq!(reopened.recovered_groups, salvaged.recovered_groups);
    }
}

/// *Salvageable* means that the WAL recovers one of its past states and reports any loss.
#[test]
fn a_wal_with_rewrites_is_salvageable_after_a_flipped_bit_in_any_byte() {
    let flip_counts = assert_each_bit_flip_is_salvageable(&history_with_idle_groups());
    // The loose bounds only show that many flips were harmless, and that many lost data.
    assert!(flip_counts.no_loss > 100, "{flip_counts:?}");
    assert!(flip_counts.loss > 3000, "{flip_counts:?}");
}

/// Returns an action for a `WalDriver`, which checks the WAL against a model at each restart. Group
/// 3 is rarely written or compacted, so that its entries need rewrites.
fn random_action(seed: u64) -> Action {
    let mut prng = Prng::from_seed(seed);
    let group = match prng.below(24) {
        0 => GROUP_3,
        n if n % 2 == 0 => GROUP_1,
        _ => GROUP_2,
    };
    // Either of the two busy groups, and never group 3.
    let group_to_compact = if group == GROUP_2 { GROUP_1 } else { GROUP_2 };
    match prng.below(16) {
        0..=6 => Action::Append {
            group,
            count: 1 + prng.below(6),
            payload_bytes: prng.below(300) as usize,
        },
        7 => Action::ReplaceSuffix {
            group,
            removed_count: prng.below(4),
            appended_count: 1 + prng.below(3),
        },
        8..=12 => Action::Compact {
            group: group_to_compact,
            durable_entries_kept: prng.below(4),
        },
        13 => Action::RunUntilIdle,
        // Any action on any group, except a snapshot install, a group removal or a restart.
        _ => prng.basic_action(),
    }
}

#[test]
fn rewrites_survive_a_power_loss_at_any_disk_operation() {
    let action_seeds = 0..260;
    let actions: Vec<Action> = action_seeds.map(random_action).collect();
    let fault_free_disk = WalDriver::after_performing(&actions).disk;
    assert!(frames_on(&fault_free_disk).iter().any(is_rewrite));

    // Runs the closure once per disk operation, on a new disk that stops working at that operation.
    // `seed` decides which unsynced writes survive, and selects 8 more actions for afterwards.
    with_power_loss_at_each_operation(fault_free_disk.operation_count(), |driver, seed| {
        let _error_from_power_loss = driver.open_and_perform(&actions);
        driver.restart_after_power_loss(seed).unwrap();
        for action in (seed..seed + 8).map(random_action) {
            driver.perform(&action).unwrap();
        }
        driver.restart_after_power_loss(seed).unwrap();
    });
}

fn any_action() -> impl Strategy<Value = Action> {
    prop_oneof![
        40 => any::<u64>().prop_map(random_action),
        1 => any_snapshot_install(),
        3 => any_restart(),
    ]
}

/// The disk's free space from the next action on.
#[derive(Clone, Debug)]
enum FreeSpace {
    Unchanged,
    Segments(u64),
    Unlimited,
}

fn any_free_space() -> impl Strategy<Value = FreeSpace> {
    prop_oneof![
        55 => Just(FreeSpace::Unchanged),
        4 => (0u64..4).prop_map(FreeSpace::Segments),
        1 => Just(FreeSpace::Unlimited),
    ]
}

proptest! {
    #![proptest_config(seeds::config(/* cases */ 200))]

    #[test]
    fn random_actions_with_rewrites_match_the_model(
        actions in prop::collection::vec(any_action(), 50..400),
    ) {
        let mut driver = WalDriver::after_performing(&actions);
        driver.perform(&Action::CloseAndReopen).unwrap();
        // Simulates killing the process: the WAL is not closed, but unsynced writes survive.
        driver.perform(&Action::KillAndReopen).unwrap();
    }

    #[test]
    fn random_actions_on_a_full_disk_match_the_model(
        steps in prop::collection::vec((any_free_space(), any_action()), 50..400),
    ) {
        let mut driver = WalDriver::new(&MemoryFileSystem::new());
        driver.open().unwrap();
        for (free_space, action) in steps {
            match free_space {
                FreeSpace::Unchanged => {}
                FreeSpace::Segments(count) => driver.disk.limit_free_bytes(count * SEGMENT_BYTES),
                FreeSpace::Unlimited => driver.disk.set_capacity(None),
            }
            // Closing would fail while the disk is full.
            if !matches!(action, Action::CloseAndReopen) {
                driver.perform(&action).unwrap();
            }
        }
        driver.disk.set_capacity(None);
        driver.perform(&Action::RunUntilIdle).unwrap();
        driver.perform(&Action::CloseAndReopen).unwrap();
        driver.perform(&Action::KillAndReopen).unwrap();
    }
}
