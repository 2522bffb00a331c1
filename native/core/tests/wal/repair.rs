//! Opening a corrupted WAL in repair mode, which keeps the data before the corruption and sets
//! `damage` in the state of each Raft group.
//!
//! `check_repair` opens a corrupted disk. It asserts that the recovered state is one that the WAL
//! once had, that losses are reported, and that no segment file is destroyed.
//!
//! Batches are built by `entries(group, indexes, term)` and `hard_state(group, term, vote,
//! commit)`.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem, OpenMode, read_file};
use eraft_core::wal::*;

use crate::support::wal_corruption::*;
use crate::support::wals::*;

// The results of `check_repair`: `None` without a loss, or else whether its extent is known.
const NO_LOSS: Option<bool> = None;
/// Data was lost, but intact later writes show how far each log and each vote had advanced.
const KNOWN_LOSS: Option<bool> = Some(true);
/// Data was lost, and recovery cannot tell how much.
const UNKNOWN_LOSS: Option<bool> = Some(false);

/// Options that make a corrupted WAL fail to open. The WAL stamps `salt` on its writes, to tell
/// them from stale bytes in a reused segment file, so each open of a disk needs a new salt.
fn normal_mode(salt: u64) -> WalOptions {
    small_options(salt, /* groups to repair */ &[])
}

/// Options that repair all three groups of a corrupted WAL.
fn repair_mode(salt: u64) -> WalOptions {
    small_options(salt, /* groups to repair */ &GROUPS)
}

/// Returns a cleanly closed WAL with three groups in several segment files, and a model of every
/// state that it went through.
fn wal_with_history() -> RecordedWal {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, normal_mode(/* salt */ 77)).unwrap();
    let mut recorded = RecordedWal {
        fs: fs.clone(),
        history: vec![Model::default()],
        // The index up to which each group's log is compacted.
        compacted: BTreeMap::new(),
        // A rewrite copies entries out of an old segment to free it. This workload causes none.
        has_rewrites: false,
    };
    for index in 1..=30u64 {
        let term = 1 + index / 8;
        let mut batch = entries(1, index..=index, term);
        // Once in each term, the batch also has a vote and a commit index.
        if index % 8 == 3 {
            batch.hard_states = hard_state(1, term, 2, index - 1).hard_states;
        }
        // Writes the batch durably, and adds the resulting states to `history`.
        recorded.submit(&wal, batch);
        // Keeps 14 entries, so that old segment files are freed and reused.
        wal.compact(1, index.saturating_sub(14));
        recorded.compacted.insert(1, index.saturating_sub(14));
    }
    recorded.submit(&wal, entries(2, 1..=4, 3));
    recorded.submit(&wal, entries(2, 3..=5, 4));
    recorded.submit(&wal, hard_state(2, 5, 2, 4));
    // The group, the log index and the encoded Raft membership configuration.
    let conf = (1, 9, b"configuration".to_vec());
    recorded.submit(
        &wal,
        Batch {
            confs: vec![conf],
            ..Batch::default()
        },
    );
    recorded.submit(&wal, entries(3, 1..=6, 1));
    // Group 3 installs a snapshot: `rebase` makes its log start after `base`, the snapshot's last
    // entry. The entry's timestamp and key-value revision are arbitrary here.
    let base = Base {
        index: 8,
        term: 2,
        time: 5,
        next_revision: 90,
    };
    let mut model = recorded.latest().clone();
    model.rebase(3, base, /* Raft configuration */ None);
    recorded.history.push(model);
    let Base {
        index,
        term,
        time,
        next_revision,
    } = base;
    let seq = wal.rebase(
        3,
        index,
        term,
        time,
        next_revision,
        /* Raft configuration */ None,
    );
    // This WAL has no threads, so the test runs its work.
    step_until_durable(&wal, seq.unwrap());
    recorded.submit(&wal, entries(1, 31..=33, 9));
    recorded.submit(&wal, hard_state(1, 11, 3, 31));
    recorded.submit(&wal, entries(1, 33..=34, 11));
    run_until_idle(&wal);
    let status = wal.status();
    assert!(status.segments >= 3 && status.groups[0].first_index > 1);
    wal.close().unwrap();
    recorded
}

#[test]
fn a_flipped_bit_in_any_byte_is_repairable() {
    let recorded = wal_with_history();
    // Runs `check_repair` with one bit flipped in each byte in turn, and counts the results.
    let counts = flip_every_byte(&recorded);
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    println!("{counts:?}");
    // The bounds only show that these outcomes are common.
    assert!(count(NO_LOSS) > 100, "{counts:?}");
    assert!(count(KNOWN_LOSS) > 3000, "{counts:?}");
    assert!(count(UNKNOWN_LOSS) < count(KNOWN_LOSS), "{counts:?}");
}

#[test]
fn a_segment_truncated_at_any_byte_is_repairable() {
    let recorded = wal_with_history();
    for (name, length) in segment_files(&recorded.fs) {
        for new_length in 0..length {
            // Copies the disk, with all writes durable.
            let corrupted = recorded.fs.clean_copy();
            let file = corrupted
                .open(&Path::new(DIR).join(&name), OpenMode::Write)
                .unwrap();
            file.set_len(new_length as u64).unwrap();
            file.sync().unwrap();
            check_repair(
                &recorded,
                &corrupted,
                &format!("{name} truncated to {new_length} bytes"),
            );
        }
    }
}

#[test]
fn a_missing_or_swapped_segment_is_repairable() {
    let recorded = wal_with_history();
    let segments = segment_files(&recorded.fs);
    let path = |i: usize| {
        let (name, _length) = &segments[i];
        Path::new(DIR).join(name)
    };
    for missing in 0..segments.len() {
        let corrupted = recorded.fs.clean_copy();
        corrupted.remove(&path(missing)).unwrap();
        corrupted.sync_dir(Path::new(DIR)).unwrap();
        // The loss is known exactly only if a later segment survives.
        let is_last = missing + 1 == segments.len();
        let expected = if is_last { UNKNOWN_LOSS } else { KNOWN_LOSS };
        let context = format!("without segment {missing}");
        let outcome = check_repair(&recorded, &corrupted, &context);
        assert_eq!(outcome, expected, "{context}");
    }
    for other in 1..segments.len() {
        let corrupted = recorded.fs.clean_copy();
        let temporary = Path::new(DIR).join("aside");
        corrupted.rename(&path(0), &temporary).unwrap();
        corrupted.rename(&path(other), &path(0)).unwrap();
        corrupted.rename(&temporary, &path(other)).unwrap();
        corrupted.sync_dir(Path::new(DIR)).unwrap();
        check_repair(
            &recorded,
            &corrupted,
            &format!("segment {other} swapped with segment 0"),
        );
    }
}

/// The power fails during the open in repair mode, or during one of the `set_repaired` calls, which
/// durably clear a group's `damage` mark.
#[test]
fn a_repair_survives_a_power_loss_at_any_operation() {
    let recorded = wal_with_history();
    let segments = segment_files(&recorded.fs);
    let locations = segments.iter().flat_map(|(name, length)| {
        // A sample of the bytes after the 64-byte segment header.
        let positions = (70..*length as u64).step_by(411);
        positions.map(move |position| (Path::new(DIR).join(name), position))
    });
    for (path, position) in locations {
        let corrupted = recorded.fs.clean_copy();
        corrupted.flip_bits(&path, position, /* XOR mask */ 2);
        let repair = |fs: &MemoryFileSystem, salt| {
            let (wal, states) = open_with(fs, repair_mode(salt))?;
            let repaired = GROUPS.map(|group| wal.set_repaired(group));
            repaired.into_iter().collect::<Result<Vec<()>, _>>()?;
            Ok::<_, WalError>(states)
        };
        let fault_free = corrupted.clean_copy();
        let expected = repair(&fault_free, /* salt */ 79).unwrap();
        if expected.iter().all(|state| state.damage.is_none()) {
            continue; // The flip was harmless, so there is no repair to interrupt.
        }
        for operation in 1..=fault_free.operation_count() {
            let context = format!("{} byte {position}, operation {operation}", path.display());
            let fs = corrupted.clean_copy();
            fs.fail_at(operation, Fault::PowerLoss);
            let was_interrupted = repair(&fs, /* salt */ 80).is_err();
            let is_last_operation = operation == fault_free.operation_count();
            assert!(was_interrupted || is_last_operation, "{context}");
            // The disk after the power loss. The seed decides which unsynced writes survive.
            let fs = fs.crash(/* seed */ operation);
            let (wal, states) = open_with(&fs, repair_mode(/* salt */ 81))
                .unwrap_or_else(|e| panic!("{context}: {e}"));
            assert_eq!(
                with_damage_cleared(&states),
                with_damage_cleared(&expected),
                "{context}"
            );
            if states.iter().any(|state| state.damage.is_none()) {
                continue; // A `set_repaired` call became durable.
            }
            assert_eq!(states, expected, "{context}");
            // The recovered state must be one that the WAL once had. `readable_records` returns the
            // log entries that precede the corruption.
            check_recovery(
                &recorded,
                &readable_records(&corrupted),
                (&wal, &states),
                &context,
            );
            // Each segment file must be unchanged, although it may have been renamed.
            assert_segments_preserved(&files(&corrupted), &fs, &context);
        }
    }
}

#[test]
fn a_second_corruption_during_a_repair_is_reported_together_with_the_first() {
    let recorded = wal_with_history();
    let (name, _length) = &segment_files(&recorded.fs)[1];
    let fs = recorded.fs.clean_copy();
    fs.flip_bits(&Path::new(DIR).join(name), 2000, /* XOR mask */ 1);
    let (wal, first_states) = open_with(&fs, repair_mode(/* salt */ 79)).unwrap();
    // Only group 3 finishes its repair. Groups 1 and 2 stay marked as damaged.
    wal.set_repaired(3).unwrap();
    drop(wal);
    // The `damage` marks are durable: even a normal open after a power loss reports them.
    let crashed_copy = fs.crash(/* seed */ 4);
    let (wal, states) = open_with(&crashed_copy, normal_mode(/* salt */ 82)).unwrap();
    let is_damaged: Vec<bool> = states.iter().map(|state| state.damage.is_some()).collect();
    assert_eq!(
        is_damaged,
        [true, true, false],
        "each group has its own repair state"
    );
    drop(wal);
    let (wal, _) = open_with(&fs, normal_mode(/* salt */ 83)).unwrap();
    let last = first_states[0].last_index;
    let seq = wal.submit(entries(1, last + 1..=last + 1, 20)).unwrap();
    step_until_durable(&wal, seq);
    let seq = wal.submit(hard_state(1, 21, 1, 0)).unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    wal.close().unwrap();
    let (newest, _length) = segment_files(&fs).pop().unwrap();
    let bytes = read_file(&fs, &Path::new(DIR).join(&newest)).unwrap();
    // The second corruption hits the entry that was just appended, 70 bytes into its encoding.
    let record = entry(1, last + 1, 20, /* payload_bytes */ 100);
    let record_offset = bytes
        .windows(record.len())
        .position(|window| window == record);
    fs.flip_bits(
        &Path::new(DIR).join(newest),
        record_offset.unwrap() as u64 + 70,
        /* XOR mask */ 1,
    );
    assert!(matches!(
        open_with(&fs, normal_mode(/* salt */ 80)),
        Err(WalError::Corrupted { .. })
    ));
    let (_, second_states) = open_with(&fs, repair_mode(/* salt */ 81)).unwrap();
    // The states of group 1 after the first and the second corruption.
    let (first, second) = (&first_states[0], &second_states[0]);
    assert_eq!(second.last_index, last);
    // The vote was written after the corrupted entry, and is recovered nevertheless.
    assert_eq!(term_and_vote(second.hard_state), (21, 1));
    let (before, after) = (
        first.damage.as_ref().unwrap(),
        second.damage.as_ref().unwrap(),
    );
    // The appended entry is lost, but recovery still reports that its index once existed.
    assert_eq!(after.highest_index, before.highest_index.max(last + 1));
    assert!(after.description.contains(&before.description), "{after:?}");
    // Repair keeps a corrupted segment by renaming it to `*.damaged`.
    let quarantined = files(&fs)
        .into_keys()
        .filter(|name| name.ends_with(".damaged"));
    assert!(quarantined.count() >= 2);
}
