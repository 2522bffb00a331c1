//! Opening a corrupted WAL in repair mode. The recovered state must be one that existed, losses
//! must be reported, and no segment may be destroyed. `check_repair` asserts all this. It returns
//! `None` if nothing was lost, and otherwise whether recovery knows exactly how much was lost.
//!
//! The arguments of `small_options` are an arbitrary salt, which tells new frames from stale ones
//! in a reused file, and the groups to open in repair mode. Batches are built by `entries(group,
//! indexes, term)` and `hard_state(group, term, vote, commit)`.

use std::collections::BTreeMap;
use std::path::Path;

use eraft_core::sys::{Fault, FileSystem, MemoryFileSystem, OpenMode, read_file};
use eraft_core::wal::*;

use crate::support::wal_corruption::*;
use crate::support::wals::*;

/// Returns a WAL with three groups in several segments, some of them in reused files. The log of
/// group 3 is rebased: it starts after a snapshot. The WAL was closed cleanly, so a final empty
/// frame proves that all earlier frames were durable.
fn wal_with_history() -> RecordedWal {
    let fs = MemoryFileSystem::new();
    let (wal, _) = open_with(&fs, small_options(77, &[])).unwrap();
    let mut recorded = RecordedWal {
        fs: fs.clone(),
        history: vec![Model::default()],
        compacted: BTreeMap::new(),
        // No record is copied to a later segment to free its old one.
        has_rewrites: false,
    };
    for index in 1..=30u64 {
        let mut batch = entries(1, index..=index, 1 + index / 8);
        if index % 8 == 3 {
            batch.hard_states = hard_state(1, 1 + index / 8, 2, index - 1).hard_states;
        }
        recorded.submit(&wal, batch);
        wal.compact(1, index.saturating_sub(14));
        recorded.compacted.insert(1, index.saturating_sub(14));
    }
    recorded.submit(&wal, entries(2, 1..=4, 3));
    recorded.submit(&wal, entries(2, 3..=5, 4));
    recorded.submit(&wal, hard_state(2, 5, 2, 4));
    // The group, the log index and the encoded configuration.
    let conf = (1, 9, b"configuration".to_vec());
    recorded.submit(
        &wal,
        Batch {
            confs: vec![conf],
            ..Batch::default()
        },
    );
    recorded.submit(&wal, entries(3, 1..=6, 1));
    let base = Base {
        index: 8,
        term: 2,
        time: 5,
        next_revision: 90,
    };
    let mut model = recorded.latest().clone();
    model.rebase(3, base, None);
    recorded.history.push(model);
    // Group 3, the four fields of `base`, and no configuration.
    let seq = wal.rebase(3, 8, 2, 5, 90, None).unwrap();
    step_until_durable(&wal, seq);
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
    let counts = flip_every_byte(&recorded);
    let count = |outcome| counts.get(&outcome).copied().unwrap_or(0);
    // The keys are the results of `check_repair`: `None` for no loss, `Some(true)` for a loss of
    // known extent, and `Some(false)` for one of unknown extent. The bounds only show that the
    // first two are common.
    println!("{counts:?}");
    assert!(count(None) > 100 && count(Some(true)) > 3000, "{counts:?}");
    assert!(count(Some(false)) < count(Some(true)), "{counts:?}");
}

#[test]
fn a_segment_truncated_at_any_byte_is_repairable() {
    let recorded = wal_with_history();
    for (name, length) in segment_files(&recorded.fs) {
        for new_length in 0..length {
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
    let path = |i: usize| Path::new(DIR).join(&segments[i].0);
    for missing in 0..segments.len() {
        let corrupted = recorded.fs.clean_copy();
        corrupted.remove(&path(missing)).unwrap();
        corrupted.sync_dir(Path::new(DIR)).unwrap();
        // The loss is known exactly only if a later segment survives.
        let is_loss_known =
            check_repair(&recorded, &corrupted, &format!("without segment {missing}"));
        assert_eq!(
            is_loss_known,
            Some(missing + 1 < segments.len()),
            "segment {missing}"
        );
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
        corrupted.flip_bits(&path, position, /* mask */ 2);
        let run = |fs: &MemoryFileSystem, salt| {
            let (wal, states) = open_with(fs, small_options(salt, &GROUPS))?;
            let repaired = GROUPS.map(|group| wal.set_repaired(group));
            repaired.into_iter().collect::<Result<Vec<()>, _>>()?;
            Ok::<_, WalError>(states)
        };
        let fault_free = corrupted.clean_copy();
        let expected = run(&fault_free, 79).unwrap();
        if expected.iter().all(|state| state.damage.is_none()) {
            continue;
        }
        for operation in 1..=fault_free.operation_count() {
            let context = format!("{} byte {position}, operation {operation}", path.display());
            let fs = corrupted.clean_copy();
            fs.fail_at(operation, Fault::PowerLoss);
            assert!(
                run(&fs, 80).is_err() || operation == fault_free.operation_count(),
                "{context}"
            );
            let fs = fs.crash(/* seed */ operation);
            let (wal, states) = open_with(&fs, small_options(81, &GROUPS))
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
            // The part of `check_repair` that compares the recovered state with the history.
            check_recovery(
                &recorded,
                &readable_records(&corrupted),
                (&wal, &states),
                &context,
            );
            assert_segments_preserved(&files(&corrupted), &fs, &context);
        }
    }
}

#[test]
fn a_second_corruption_during_a_repair_is_reported_together_with_the_first() {
    let recorded = wal_with_history();
    let name = &segment_files(&recorded.fs)[1].0;
    let fs = recorded.fs.clean_copy();
    fs.flip_bits(&Path::new(DIR).join(name), 2000, /* mask */ 1);
    let (wal, first) = open_with(&fs, small_options(79, &GROUPS)).unwrap();
    wal.set_repaired(3).unwrap();
    drop(wal);
    let (wal, states) = open_with(&fs.crash(/* seed */ 4), small_options(82, &[])).unwrap();
    let corrupted: Vec<bool> = states.iter().map(|state| state.damage.is_some()).collect();
    assert_eq!(
        corrupted,
        [true, true, false],
        "each group has its own repair state"
    );
    drop(wal);
    let (wal, _) = open_with(&fs, small_options(83, &[])).unwrap();
    let last = first[0].last_index;
    let seq = wal.submit(entries(1, last + 1..=last + 1, 20)).unwrap();
    step_until_durable(&wal, seq);
    let seq = wal.submit(hard_state(1, 21, 1, 0)).unwrap();
    step_until_durable(&wal, seq);
    run_until_idle(&wal);
    wal.close().unwrap();
    let newest = segment_files(&fs).pop().unwrap().0;
    let bytes = read_file(&fs, &Path::new(DIR).join(&newest)).unwrap();
    // The second corruption hits the entry that was just appended, 70 bytes into its record.
    let record = entry(1, last + 1, 20, /* payload_bytes */ 100);
    let record_offset = bytes
        .windows(record.len())
        .position(|window| window == record);
    fs.flip_bits(
        &Path::new(DIR).join(newest),
        record_offset.unwrap() as u64 + 70,
        /* mask */ 1,
    );
    assert!(matches!(
        open_with(&fs, small_options(80, &[])),
        Err(WalError::Corrupted { .. })
    ));
    let (_, second) = open_with(&fs, small_options(81, &GROUPS)).unwrap();
    let (first, second) = (&first[0], &second[0]);
    assert_eq!(second.last_index, last);
    assert_eq!(term_and_vote(second.hard_state), (21, 1));
    let (before, after) = (
        first.damage.as_ref().unwrap(),
        second.damage.as_ref().unwrap(),
    );
    // `highest_index` is the highest log index that recovery found, before or after the corruption.
    assert_eq!(after.highest_index, before.highest_index.max(last + 1));
    assert!(after.description.contains(&before.description), "{after:?}");
    // Repair keeps a corrupted segment by renaming it to `*.damaged`.
    let quarantined = files(&fs)
        .into_keys()
        .filter(|name| name.ends_with(".damaged"));
    assert!(quarantined.count() >= 2);
}
